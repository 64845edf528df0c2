#!/usr/bin/env bash
# Builds a newer version of installed Debian packages, with their own files and maintainer scripts, for tests of an upgrade.
#
#   repack.sh ROOT OUT PATTERN...   the matching packages of the system in ROOT, into the directory OUT
set -euo pipefail

root=${1:?name a system} out=${2:?name a directory}
suffix=+lab$(date +%s)

query() { dpkg-query --admindir="$root/var/lib/dpkg" "$@"; }

# The system lacks some files, such as documentation. /bin, /lib and /sbin are links there, but directories in a package.
files() {
    local path
    query --listfiles "$1" | grep '^/' | while read -r path; do
        if [[ $path =~ ^/(bin|lib|sbin)$ ]] || [[ -d $root$path && ! -L $root$path ]]; then
            mkdir -p "$2$path"
        elif [[ -e $root$path || -L $root$path ]]; then
            cp -aT "$root$path" "$2$path"
        fi
    done
}

control() {
    local field part
    mkdir "$2/DEBIAN"
    {
        for field in Package Architecture Maintainer Pre-Depends Depends Provides; do
            query --show --showformat="$field: \${$field}\n" "$1"
        done | grep -v ': $'
        query --show --showformat="Version: \${Version}$suffix\nDescription: repacked\n" "$1"
    } >"$2/DEBIAN/control"
    for part in preinst postinst prerm postrm config templates triggers conffiles; do
        [ ! -e "$root/var/lib/dpkg/info/$1.$part" ] || cp -p "$root/var/lib/dpkg/info/$1.$part" "$2/DEBIAN/$part"
    done
}

umask 022
# shellcheck disable=SC2016 # dpkg-query expands these.
for package in $(query --show --showformat='${db:Status-Status} ${Package}\n' "${@:3}" | sed -n 's/^installed //p'); do
    tree=$out/$package
    mkdir "$tree"
    files "$package" "$tree"
    control "$package" "$tree"
    # Uncompressed, because the guests are emulated.
    dpkg-deb -Znone --build "$tree" "$out/$package.deb" >&2
    rm -rf "$tree"
done
