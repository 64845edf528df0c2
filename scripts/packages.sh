#!/usr/bin/env bash
# Builds the packages of Farm for x86-64 from what `make install` installs.
#
#   packages.sh                      farm_VERSION-1_amd64.deb and farm-VERSION-1.x86_64.rpm, in target/packages
#   packages.sh OUT VERSION=DIR...   for tests: quickly compressed packages of each version, with farmd and farmctl from DIR, in OUT
#
#   BUILT=DIR   a release build of farmd and farmctl; without it, they are built
set -euo pipefail
cd "$(dirname "$0")/.."

# The oldest of the distributions has it: RHEL 9. conf/package/farm.toml names it, too.
GLIBC=2.34
# Where distributions of RPM look for what `make install` puts at Debian's places. They have no dpkg.
RPM_PLACES='/dpkg.cfg.d/d; s,"/usr/share/doc/farm/copyright,"/usr/share/licenses/farm/LICENSE,; s,"/usr/share/zsh/vendor-completions/,"/usr/share/zsh/site-functions/,'

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
work=$target/package
built=$(realpath -m "${BUILT:-$target/release}")
# The same sources give the same packages.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
export SOURCE_DATE_EPOCH

die() {
    printf 'packages: %s\n' "$*" >&2
    exit 1
}

# Without the paths of this machine.
build() {
    local home=${CARGO_HOME:-$HOME/.cargo} flags
    flags=("--remap-path-prefix=$PWD=farm" "--remap-path-prefix=$home=cargo")
    (
        IFS=$'\x1f'
        CARGO_ENCODED_RUSTFLAGS="${flags[*]}" CFLAGS="-ffile-prefix-map=$home=cargo" cargo build --locked --release
    )
}

check_glibc() {
    local needs
    needs=$(objdump -T "$@" | sed -n 's/.*GLIBC_\([0-9.]*\).*/\1/p' | sort -Vu | tail -n 1)
    [ "$(printf '%s\n' "$GLIBC" "$needs" | sort -V | tail -n 1)" = "$GLIBC" ] ||
        die "the programs need glibc $needs, RHEL 9 has $GLIBC: build the packages on Debian 12"
}

# The files as both packagers want them: $1 is before each path, $2 changes places.
files() {
    local mode path
    echo 'assets = ['
    find tree -type f -printf '%m %P\n' | LC_ALL=C sort -k 2 | while read -r mode path; do
        printf '{ source = "tree/%s", dest = "%s", mode = "%s" },\n' "$path" "$1$path" "$mode"
    done | sed "$2"
    echo ']'
}

# A script of a package: the functions, and which of them are called when.
script() {
    { printf '#!/bin/sh\nset -e\n' && cat "$conf/maintain.sh" - && echo "exit 0"; } >"$1"
    chmod +x "$1"
}

scripts() {
    local level=$1
    mkdir -p deb rpm
    # dpkg tells an installation from an upgrade only before the files are there.
    script deb/preinst <<<"case \$1 in install) : >/run/farm-is-new ;; upgrade) check_level $level ;; esac"
    script deb/postinst <<<'[ "$1" = configure ] || exit 0
if [ -e /run/farm-is-new ]; then rm /run/farm-is-new && installed; else upgraded; fi'
    script deb/prerm <<<'[ "$1" != remove ] || stopped'
    script deb/postrm <<<'case $1 in remove) removed ;; purge) purged ;; esac'
    script rpm/pre <<<"[ \"\$1\" -eq 1 ] || check_level $level"
    script rpm/post <<<'if [ "$1" -eq 1 ]; then installed; else upgraded; fi'
    script rpm/preun <<<'[ "$1" -gt 0 ] || stopped'
    # The packager cannot name directories, and RPM leaves behind those that no package has.
    script rpm/postun <<<'[ "$1" -gt 0 ] || { removed && find /usr/share/farm /usr/share/*/farm -depth -type d -empty -delete; }'
}

stage() {
    rm -rf "$work"
    mkdir -p "$work" "$out"
    make --silent install PREFIX=/usr DESTDIR="$work/tree" BUILT="$built"
    scripts/notices.sh >>"$work/tree/usr/share/doc/farm/copyright"
}

# Packages of version $1 from the staged files and the programs in $2.
pack() {
    local version=$1 programs conf=$PWD/conf/package level
    programs=$(realpath "$2")
    check_glibc "$programs/farmd" "$programs/farmctl"
    install -m 0755 "$programs/farmd" "$programs/farmctl" "$work/tree/usr/bin"
    strip "$work/tree/usr/bin"/*
    find "$work/tree" -exec touch --no-dereference --date="@$SOURCE_DATE_EPOCH" {} +
    cd "$work"
    # Programs that do not tell their feature level know the first.
    level=$("$programs/farmd" --version | sed -n 's/^feature level //p')
    scripts "${level:-1}"
    touch lib.rs
    sed -e "s/@VERSION@/$version/" -e "/^\[package.metadata.deb\]/r "<(files "" "") \
        -e "/^\[package.metadata.generate-rpm\]/r "<(files / "$RPM_PLACES") "$conf/farm.toml" >Cargo.toml
    cargo deb --quiet --no-build --no-strip --compress-system "${deb[@]}" --output "$out/farm_$version-1_amd64.deb"
    cargo generate-rpm "${rpm[@]}" --target-dir "$work/target" --output "$out/farm-$version-1.x86_64.rpm"
}

if [ $# = 0 ]; then
    set -- "$target/packages" "$(sed -n '/^\[workspace.package\]/,/^$/s/^version = "\(.*\)"/\1/p' Cargo.toml)=$built"
else
    [[ ${2:-} = *=* ]] || die "usage: packages.sh [OUT VERSION=DIR...]"
    deb=(--fast --compress-type gz) rpm=(--payload-compress none)
fi
out=$(realpath -m "$1")
[ -n "${BUILT:-}" ] || build
stage
for package in "${@:2}"; do (pack "${package%%=*}" "${package#*=}"); done
