#!/usr/bin/env bash
# From an installed package to a page behind a virtual IP: three servers and a witness, each a Debian with systemd in
# namespaces, on one Ethernet. They are set up as the documents say. Prints what an administrator sees and how long it takes.
#
#   FARM_PACKAGE=FILE   installs this Debian package on the running servers, as people do; else they have what `make install` writes
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/container.sh

LIMIT=10m
VIP=192.0.2.100
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
mkdir -p "${FARM_LAB_DIR:-/var/lib/farm-lab}"
root=$(mktemp -d "${FARM_LAB_DIR:-/var/lib/farm-lab}/setup.XXXXXX")
groups=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET)
# Names of namespaces are the machine's: others may run this, too.
name=${root##*/}

clean() {
    local place
    for place in 1 2 3 4; do end "$groups/$name.$place"; done
    wait
    for place in lan client 1 2 3 4; do ip netns delete "$name.$place" 2>/dev/null || true; done
    rm -rf --one-file-system "$root"
}
trap clean EXIT

# A network namespace with address $2, on the Ethernet.
plug() {
    ip netns add "$name.$1"
    ip -n "$name.$1" link set lo up
    ip -n "$name.lan" link add "p$1" type veth peer name eth0 netns "$name.$1"
    ip -n "$name.lan" link set "p$1" master switch up
    ip -n "$name.$1" link set eth0 up
    ip -n "$name.$1" address add "$2/24" dev eth0
    ip -n "$name.$1" route add default via 192.0.2.1
}

wire() {
    ip netns add "$name.lan"
    ip -n "$name.lan" link add switch type bridge
    ip -n "$name.lan" link set switch up
    plug client 192.0.2.50
}

# A freshly installed server.
server() {
    local place=$1 system=$root/$1 home
    home=$system$(getent passwd root | cut -d : -f 6)
    mkdir "$system"
    cp -a "$debian/." "$system"
    if [ -n "${FARM_PACKAGE:-}" ]; then
        cp "$FARM_PACKAGE" "$system/farm.deb"
    else
        make --quiet install DESTDIR="$system" BUILT="$target/debug" >/dev/null
    fi
    echo "web$place" >"$system/etc/hostname"
    mkdir -p -m 700 "$home/.ssh"
    cp "$root/key" "$home/.ssh/id_ed25519"
    cp "$root/key.pub" "$home/.ssh/authorized_keys"
    echo 'StrictHostKeyChecking accept-new' >"$home/.ssh/config"
    plug "$place" "192.0.2.1$place"
    # A namespace of its own that is there before the machine is.
    boot "$system" "$groups/$name.$place" "$LIMIT" nsenter --net="/run/netns/$name.$place" >/dev/null 2>&1 &
}

# Runs a command on server $1.
on() { inside "$groups/$name.$1" "${@:2}"; }

# The same, as somebody who sits there: prints the command and what it says, with the time since the first server was ready.
types() {
    printf '\n[%3d s] web%s# %s\n' "$((SECONDS - begun))" "$1" "${*:2}"
    on "$@"
}

ready() {
    for _ in $(seq 300); do
        [ -z "$(on "$1" systemctl is-system-running 2>/dev/null | grep -x -e running -e degraded)" ] || return 0
        sleep 0.2
    done
    echo "web$1 does not come up"
    exit 1
}

# Checks that `farmctl setup` fails on server $1 with a message that contains $2.
refused() {
    local said
    ! said=$(on "$1" farmctl setup "${@:3}" 2>&1) && [[ $said = *"$2"* ]] ||
        { echo "farmctl setup ${*:3} was not refused with \"$2\": $said" && exit 1; }
}

# Checks that a command makes machine $1 a member, without the shared secret.
joins() {
    types "$@" | tee "$root/said"
    grep -qx "web$1 is a member of the cluster web" "$root/said" || { echo "setup does not name server and cluster" && exit 1; }
    [ ! -e "$root/$1/etc/farm/secret" ] || { echo "the secret was copied to web$1" && exit 1; }
}

asks() { ip netns exec "$name.client" curl --silent --show-error --fail --max-time 2 "http://$VIP/"; }

# Sends a form to page $1 of the console of web1, as a browser without JavaScript does. The other arguments are its fields.
submits() {
    local field fields=()
    for field in "${@:2}"; do fields+=(--data-urlencode "$field"); done
    ip netns exec "$name.client" curl --silent --show-error --fail --max-time 60 --cacert "$root/farm.crt" --output /dev/null \
        --cookie "$root/cookies" --cookie-jar "$root/cookies" --header 'Sec-Fetch-Site: same-origin' \
        "${fields[@]}" "https://192.0.2.11:9010$1"
}

# Checks that the unit $2 of server $1 is in the state $3, such as "active enabled".
unit_is() {
    local state
    state=$(on "$1" systemctl show --value --property=ActiveState,UnitFileState "$2" | xargs)
    [ "$state" = "$3" ] || { echo "$2 on web$1 is $state, not $3" && exit 1; }
}

debian=$(scripts/debian.sh bookworm)
wire
ssh-keygen -q -t ed25519 -N '' -f "$root/key"
for place in 1 2 3 4; do server "$place"; done
for place in 1 2 3 4; do ready "$place"; done

# One firewall of each kind; people who work over ssh have let it in.
on 1 ufw allow ssh >/dev/null
on 1 ufw --force enable >/dev/null
on 2 systemctl start firewalld
# Rules in the default zone would have no effect.
on 2 firewall-cmd --quiet --zone=internal --change-interface=eth0
# As after the installation of its package.
for place in 1 2; do on "$place" systemctl enable --quiet --now nginx; done
begun=$SECONDS
if [ -n "${FARM_PACKAGE:-}" ]; then
    for place in 1 2 3 4; do types "$place" apt-get install -qq -o Dpkg::Use-Pty=0 ./farm.deb; done
fi

refused 3 eth9 --found web --interface eth9
on 3 nft 'add table inet own; add chain inet own input { type filter hook input priority 0; policy drop; }'
refused 3 'tcp dport { 7600, 7601, 9010 } accept' --found web
on 3 nft delete table inet own
[ ! -e "$root/3/etc/farm/farmd.toml" ] || { echo "a refused configuration was written" && exit 1; }

types 1 farmctl setup --found web | tee "$root/said"
grep -q 'https://192.0.2.11:9010/setup#' "$root/said" || { echo "setup prints no link for the first user" && exit 1; }
on 1 farmctl access certificate >"$root/farm.crt"
submits /setup "code=$(on 1 farmctl access setup-link)" name=admin {password,repeated}='a long password'
refused 1 already_member --join 192.0.2.12
invitation=$(on 1 farmctl node invite)
joins 2 $invitation
# This one gets its invitation with ssh.
joins 3 farmctl setup --join 192.0.2.11
types 1 farmctl module new pages --template nginx
types 1 sed -i "s/^address = .*/address = \"$VIP\"/" pages/module.toml
# A unit that does not compete with the module is left alone, so the port stays in use.
on 1 farmctl module probe pages --disable-unit ufw >"$root/said" || true
grep -q 'nginx.service  *must stop' "$root/said" || { cat "$root/said" && exit 1; }
unit_is 1 ufw 'active enabled'
submits /new-module 'do=disable nginx.service' name=pages revision=0 "lf:module.toml=$(on 1 cat pages/module.toml)" \
    {lf,run}:bin/{start,stop}_both=$'#!/bin/sh\n'
for place in 1 2; do unit_is "$place" nginx 'inactive disabled'; done
types 1 farmctl module apply pages
# The button "Open the ports": those of the module, and those of Farm, which are open already.
for place in 1 2; do
    submits '/firewall?module=pages' "node=web$place"
    submits /firewall "node=web$place"
done
types 1 farmctl module start pages --wait
types 1 farmctl status
printf '\n[%3d s] client$ curl http://%s/\n' "$((SECONDS - begun))" "$VIP"
asks

# Nothing is done twice.
for place in 1 2 3; do on "$place" farmctl setup --found web | grep -q "already"; done
# Each server serves its share, through its firewall: somebody asks it until it has accepted a client.
for client in $(seq 60 89); do ip -n "$name.client" address add "192.0.2.$client/24" dev eth0; done
for try in $(seq 20); do
    for client in $(seq 60 89); do
        ip netns exec "$name.client" curl --silent --show-error --fail --max-time 5 --interface "192.0.2.$client" "http://$VIP/" >/dev/null
    done
    idle=$(for place in 1 2 3; do on "$place" farmctl node counters | grep -qE 'accept_owner +[1-9]' || echo "web$place"; done)
    [ -n "$idle" ] || break
    sleep 1
done
[ -z "$idle" ] || { echo "no clients after $try tries:" $idle && exit 1; }
# systemd mounts credentials through a shared /run, which it sets up on a machine but not in a container.
on 4 mount --make-shared /run
# A witness does not run as root, so it must be able to read its configuration whatever root's umask is.
invitation=$(on 1 farmctl node invite --role witness)
joins 4 sh -c "umask 077 && $invitation"
on 4 systemctl --quiet is-active farm-witness
# A cluster that still uses its secret needs the file, not the default of the unit.
on 4 sh -c 'umask 077 && echo "the secret of an upgraded cluster" >/etc/farm/secret && systemctl restart farm-witness'
on 4 sh -c 'nsenter --mount --target "$(systemctl show --property=MainPID --value farm-witness)" \
    cmp /etc/farm/secret /run/credentials/farm-witness.service/secret'
# A member whose daemon is stopped is only started.
on 3 systemctl stop farmd
types 3 farmctl setup --join 192.0.2.11
echo "three servers and a witness were set up, and serve one address"
