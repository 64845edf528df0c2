#!/usr/bin/env bash
# Prints the directory with the programs and packages of the latest release, for the tests of an upgrade. They are built from
# its commit on first use, with the filter and the package scripts of that commit.
set -euo pipefail
cd "$(dirname "$0")/.."

commit=aa51cc2
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
cache=$target/released/$commit
work=$cache.new

build() {
    git cat-file -e "$commit^{commit}" || {
        echo "released: this checkout lacks the commit $commit. Run git fetch --unshallow." && return 1
    }
    scripts/setup.sh packages
    rm -rf "$work" "$cache"
    mkdir -p "$work/source"
    git archive "$commit" | tar -x -C "$work/source"
    # With this checkout's profiles, the build shares its compiled dependencies. Cargo keeps the two versions of Farm's own
    # crates apart only because the path of a workspace wrapper is part of their file names.
    sed -n '/^\[profile/,$p' Cargo.toml >"$work/profiles.toml"
    install /dev/stdin "$work/rustc" <<<$'#!/bin/sh\nexec "$@"'
    env -C "$work/source" -u FARM_EBPF_OBJECT RUSTC_WORKSPACE_WRAPPER="$work/rustc" CARGO_BUILD_BUILD_DIR="$target" \
        CARGO_TARGET_DIR="$work/target" cargo build --locked --release --config "$work/profiles.toml"
    SOURCE_DATE_EPOCH=$(git log -1 --format=%ct "$commit") CARGO_TARGET_DIR=$work/target BUILT=$work/target/release \
        "$work/source/scripts/packages.sh"
    install "$work"/target/release/{farmd,farmctl} "$work/target/packages"
    mv -T "$work/target/packages" "$cache"
    rm -r "$work"
}

[ -x "$cache/farmctl" ] || build >&2
echo "$cache"
