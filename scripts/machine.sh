#!/usr/bin/env bash
# Fresh Debian machines with systemd in QEMU, on one Ethernet. They need no KVM; what they write to their disks is gone
# when they stop.
#
#   machine.sh disk bookworm                 only prepares the disk, which `start` does on first use
#   machine.sh start 1 bookworm              boots node1 (192.0.2.11) and returns when it answers; 1 to 9, or trixie
#   machine.sh run 1 COMMAND [ARGUMENT...]   runs a command there as root; without a command, a shell
#   machine.sh copy 1 FILE...                copies files to /root
#   machine.sh client COMMAND [ARGUMENT...]  runs a command of this machine on that Ethernet, as 192.0.2.1
#   machine.sh stop [1]                      switches one machine off; without a number all, and the network
#
#   FARM_MACHINES=NAME   a separate network of that name
set -euo pipefail

name=${FARM_MACHINES:-machines}
# On a busy host, an emulated machine can take minutes to boot.
BOOT_SECONDS=${FARM_BOOT_SECONDS:-600}

checkout=$(realpath "$(dirname "$0")/..")
store=$(realpath -m "${CARGO_TARGET_DIR:-$checkout/target}")/machines
network=farm-$name
# Not in the checkout, because the path of a socket is limited to 107 bytes.
running=${TMPDIR:-/tmp}/$network

die() {
    printf 'machine: %s\n' "$*" >&2
    exit 1
}

# Addresses follow the MAC, so that all machines can start from one disk.
settings() {
    local number
    for number in {1..9}; do
        printf '[Match]\nMACAddress=52:54:00:00:02:1%s\n[Network]\nAddress=192.0.2.1%s/24\nGateway=192.0.2.1\n' "$number" "$number" \
            >"$1/etc/systemd/network/node$number.network"
        printf '192.0.2.1%s node%s\n' "$number" "$number" >>"$1/etc/hosts"
    done
    ln -sf /lib/systemd/system/systemd-networkd.service "$1/etc/systemd/system/multi-user.target.wants/"
    mkdir -p "$1/etc/systemd/system/network-online.target.wants"
    ln -sf /lib/systemd/system/systemd-networkd-wait-online.service "$1/etc/systemd/system/network-online.target.wants/"
    install -D -m 0600 "$store/key.pub" "$1$(getent passwd root | cut -d : -f 6)/.ssh/authorized_keys"
    rm -f "$1/etc/hostname"
    # Each machine generates its own.
    : >"$1/etc/machine-id"
    rm -f "$1/var/lib/dbus/machine-id"
    # Not needed, and slow in emulation.
    rm -f "$1"/usr/lib/systemd/system-generators/* "$1"/usr/lib/udev/rules.d/[67][0-4]-*
    systemctl --quiet --root="$1" mask getty.target ldconfig systemd-journal-catalog-update modprobe@.service e2scrub_reap
    echo 'UsePAM no' >"$1/etc/ssh/sshd_config.d/quick.conf"
}

# The disk of a release with its kernel, unless it is up to date.
disk() {
    local made=$store/$1 root=$store/$1.new/root debian
    debian=$("$checkout/scripts/debian.sh" "$1")
    [ "$debian" -nt "$made/disk" ] || return 0
    rm -rf "$made" "$made.new"
    mkdir -p "$made.new"
    [ -e "$store/key" ] || ssh-keygen -q -t ed25519 -N '' -C farm-machines -f "$store/key"
    cp -a "$debian" "$root"
    settings "$root"
    cp -L "$root/vmlinuz" "$root/initrd.img" "$made.new"
    truncate -s 8G "$made.new/disk"
    mke2fs -q -t ext4 -d "$root" "$made.new/disk"
    rm -rf "$root"
    mv "$made.new" "$made"
}

ethernet() {
    ! ip netns exec "$network" true 2>/dev/null || return 0
    ip netns add "$network"
    ip -n "$network" link set lo up
    ip -n "$network" link add lan type bridge
    ip -n "$network" address add 192.0.2.1/24 dev lan
    ip -n "$network" link set lan up
}

# With norandmaps, libraries keep their addresses, so QEMU does not translate them again for each process.
boot() {
    local home=$running/$1
    ip -n "$network" tuntap add "node$1" mode tap
    ip -n "$network" link set "node$1" master lan up
    TMPDIR=$home setsid ip netns exec "$network" qemu-system-x86_64 -accel tcg -cpu Nehalem,+rdrand -smp 1 \
        -m 1024 -display none -vga none -nodefaults -device virtio-rng-pci -pidfile "$home/pid" \
        -kernel "$store/$2/vmlinuz" -initrd "$store/$2/initrd.img" \
        -append "root=/dev/vda rw console=ttyS0 quiet mitigations=off norandmaps cryptomgr.notests systemd.hostname=node$1" \
        -drive "file=$store/$2/disk,format=raw,if=virtio,snapshot=on" \
        -netdev "tap,id=lan,ifname=node$1,script=no,downscript=no" -device "virtio-net-pci,netdev=lan,mac=52:54:00:00:02:1$1" \
        -serial "file:$home/console" </dev/null >"$home/qemu" 2>&1 &
}

# One connection is kept, because each new one costs an emulated machine seconds.
secure() {
    local program=$1 number=$2
    shift 2
    ip netns exec "$network" "$program" -q -i "$store/key" -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null \
        -o ConnectTimeout=20 -o ServerAliveInterval=30 -o ControlMaster=auto -o ControlPersist=yes \
        -o ControlPath="$running/$number/ssh" "$@"
}

run() {
    local number=$1
    shift
    # ssh would join the arguments, and the shell there split them again.
    secure ssh "$number" "root@192.0.2.1$number" "${*:+${*@Q}}"
}

start() {
    local number=$1 end
    [[ $number = [1-9] ]] || die "a machine has a number from 1 to 9, not $number"
    [ ! -d "$running/$number" ] || die "machine $number runs already: machine.sh stop $number"
    disk "$2"
    ethernet
    mkdir -p "$running/$number"
    boot "$number" "$2"
    end=$((SECONDS + BOOT_SECONDS))
    until run "$number" systemctl is-system-running --wait >"$running/$number/state" 2>/dev/null || grep -q degraded "$running/$number/state"; do
        kill -0 $! 2>/dev/null && [ "$SECONDS" -lt "$end" ] || die "machine $number did not boot: $(tail "$running/$number"/{qemu,console})"
        sleep 1
    done
}

stop() {
    local home=$running/$1
    [ ! -S "$home/ssh" ] || ssh -q -O exit -o ControlPath="$home/ssh" "$1" 2>/dev/null || true
    [ ! -e "$home/pid" ] || kill "$(cat "$home/pid")" 2>/dev/null || true
    while [ -e "$home/pid" ] && kill -0 "$(cat "$home/pid")" 2>/dev/null; do sleep 0.1; done
    ip -n "$network" link delete "node$1" 2>/dev/null || true
    rm -rf "$home"
}

stop_all() {
    local home
    for home in "$running"/[1-9]; do
        [ ! -d "$home" ] || stop "${home##*/}"
    done
    ip netns delete "$network" 2>/dev/null || true
    rm -rf "$running"
}

command=${1:-}
shift || true
case $command in
disk) disk "${1:?say which release: bookworm or trixie}" ;;
start) start "${1:?say which machine: 1 to 9}" "${2:-bookworm}" ;;
run) run "$@" ;;
copy) number=$1 && shift && secure scp "$number" "$@" "root@192.0.2.1$number:" ;;
client) exec ip netns exec "$network" "$@" ;;
stop) if [ $# -gt 0 ]; then stop "$1"; else stop_all; fi ;;
*) sed -n '2,/^set/{/^#/s/^# \{0,1\}//p}' "$0" >&2 && exit 2 ;;
esac
