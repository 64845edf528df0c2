#!/usr/bin/env bash
# Prints the directory with the farmd of the latest release, for the tests of a rolling upgrade. It is built from its commit on
# first use, with the filter of that commit.
#
#   released.sh [COMMIT]
set -euo pipefail
cd "$(dirname "$0")/.."

commit=${1:-aa51cc2}
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
cache=$target/released/$commit
work=$cache.new

build() {
    git cat-file -e "$commit^{commit}" || {
        echo "released: this checkout lacks the commit $commit. Run git fetch --unshallow, or set FARM_RELEASED." && return 1
    }
    rm -rf "$work"
    mkdir -p "$work/source"
    git archive "$commit" | tar -x -C "$work/source"
    # The build shares this checkout's compiled dependencies. Cargo keeps the two versions of Farm's own crates apart only
    # because the path of a workspace wrapper is part of their file names.
    install /dev/stdin "$work/rustc" <<<$'#!/bin/sh\nexec "$@"'
    # With a test, dependencies get the same features as in test.sh.
    env -C "$work/source" -u FARM_EBPF_OBJECT RUSTC_WORKSPACE_WRAPPER="$work/rustc" CARGO_INCREMENTAL=0 \
        CARGO_BUILD_BUILD_DIR="$target" CARGO_TARGET_DIR="$work/target" cargo build --locked --workspace --bin farmd --test memory
    install -D "$work/target/debug/farmd" "$work/programs/farmd"
    mv -T "$work/programs" "$cache"
    rm -r "$work"
}

[ -d "$cache" ] || build >&2
echo "$cache"
