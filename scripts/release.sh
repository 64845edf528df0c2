#!/usr/bin/env bash
# Puts together what a release consists of, in target/release-files: both packages, the programs, a software bill of
# materials of each program, and SHA256SUMS. The same commit gives the same files.
#
#   BUILT=DIR   a release build of this commit; without it, the programs are built
set -euo pipefail
cd "$(dirname "$0")/.."

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
out=$target/release-files
version=$(sed -n '/^\[workspace.package\]/,/^$/s/^version = "\(.*\)"/\1/p' Cargo.toml)

die() {
    printf 'release: %s\n' "$*" >&2
    exit 1
}

# The tool writes beside each Cargo.toml: into a copy.
materials() {
    local sources=$target/release-sources program
    rm -rf "$sources"
    mkdir -p "$sources"
    git archive HEAD | tar -x -C "$sources"
    (cd "$sources" && cargo cyclonedx --quiet --format json --spec-version 1.6 --target x86_64-unknown-linux-gnu --no-build-deps)
    for program in raft-node/farmd cli/farmctl; do
        # It names the directory of the sources.
        sed "s|$sources|farm|g" "$sources/$program.cdx.json" >"$out/${program#*/}-$version.cdx.json"
    done
    rm -r "$sources"
}

[ -z "$(git status --porcelain)" ] || die "these files are not committed: $(git status --porcelain | tr '\n' ' ')"
grep -q "^## $version\b" CHANGELOG.md || die "CHANGELOG.md has no heading \"## $version\""
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
export SOURCE_DATE_EPOCH
scripts/packages.sh
rm -rf "$out"
mkdir -p "$out"
cp "$target/packages/farm_$version-1_amd64.deb" "$target/packages/farm-$version-1.x86_64.rpm" "$out"
tar -c --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" \
    -C "$target/package/tree/usr/bin" farmctl farmd -C ../share/doc/farm copyright | gzip -9n >"$out/farm-$version-x86_64.tar.gz"
materials
(cd "$out" && sha256sum -- * >"$target/SHA256SUMS" && mv "$target/SHA256SUMS" .)
ls -l "$out"
