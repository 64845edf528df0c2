#!/usr/bin/env bash
# Does a server that goes down stop its applications in order? Boots a Debian with systemd in namespaces, as a container is,
# with what `make install` puts there; system-shutdown.sh makes it a server of a farm, and then it is shut down.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/container.sh

LIMIT=10m
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")

# Nodes keep their data on a disk: labs have one.
mkdir -p "${FARM_LAB_DIR:-/var/lib/farm-lab}"
root=$(mktemp -d "${FARM_LAB_DIR:-/var/lib/farm-lab}/shutdown.XXXXXX")
group=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET)/${root##*/}

clean() {
    end "$group"
    rm -rf --one-file-system "$root"
}
trap clean EXIT

UNIT='[Unit]
After=multi-user.target
[Service]
ExecStart=/bin/sh -c "/system-shutdown.sh && echo it goes down; systemctl poweroff"
Environment=HOME=/root
StandardOutput=append:/told
StandardError=inherit'

install_farm() {
    local units=$root/etc/systemd/system
    cp -a "$debian/." "$root"
    make --quiet install DESTDIR="$root" BUILT="$target/debug" >/dev/null
    install scripts/system-shutdown.sh "$root"
    install -D -m 0644 /dev/stdin "$units/script.service" <<<"$UNIT"
    mkdir -p "$units/multi-user.target.wants"
    ln -s ../script.service "$units/multi-user.target.wants"
}

# What must have been told one after the other: the arguments.
in_order() {
    local told expected
    expected=$(printf '%s\n' "$@")
    told=$(grep -oFx "$expected" "$root/told" || true)
    [ "$told" = "$expected" ] || { cat "$root/told" && printf 'not told in this order: %s\n' "$expected" && exit 1; }
}

debian=$(scripts/debian.sh bookworm)
install_farm
boot "$root" "$group" "$LIMIT" unshare --net
in_order "it goes down" "the client got: still here" "the application has stopped" "docker has stopped"
in_order "stop_both begins: docker is active" "stop_both has ended" "docker has stopped"
echo "a server that goes down stops its application after the connections, and what that needs last"
