#!/usr/bin/env bash
# Prints the directory with the disk, the kernel and the initial RAM disk of a guest of the lab (tests/lab/src/machine).
# They are created on first use. Every power cut in the lab costs a boot in emulation, so the boot does as little as possible.
#
#   guest-disk.sh SYSTEM   a system of debian.sh
set -euo pipefail
cd "$(dirname "$0")/.."

release=${1:?name a release: bookworm or trixie}
debian=$(scripts/debian.sh "$release")
made=$(realpath -m "${CARGO_TARGET_DIR:-target}")/guests/$release
work=$made.new

# The kernel's command line sets $lan, $router and $control. The second disk is the program of the lab.
INIT='#!/busybox sh
set -e
/busybox mount -t proc proc /proc
mount -t devtmpfs devtmpfs /dev
for module in /modules/*; do insmod "$module"; done
ip address add "$lan/24" dev eth0
ip address add "$control/24" dev eth1
ip link set eth0 up
ip link set eth1 up
ip route add default via "$router"
mount -t ext4 -o noinit_itable /dev/vda /system
agent=/system/usr/local/bin/farm-mirror-lab
[ -x $agent ] || { dd if=/dev/vdb of=$agent bs=1M && chmod +x $agent; }
dmesg -n 7
mount --move /dev /system/dev
exec switch_root /system /sbin/init'

write() { printf '%s\n' "${@:2}" | install -D -m 0644 /dev/stdin "$work/system/$1"; }

# QEMU starts an uncompressed kernel seconds earlier.
kernel() {
    local offset
    offset=$(LC_ALL=C grep -Pabom 1 '\xfd7zXZ\x00|\x28\xb5\x2f\xfd' "$debian/boot/vmlinuz-$version" | LC_ALL=C sed -n '1s/:.*//p')
    tail -c "+$((offset + 1))" "$debian/boot/vmlinuz-$version" >"$work/packed"
    # zstd also reads xz. It complains about what follows the kernel.
    zstd -dc "$work/packed" >"$work/kernel" 2>/dev/null || true
    [ -s "$work/kernel" ] || { echo "cannot unpack Linux $version: scripts/setup.sh mirrors installs zstd" && return 1; }
}

initrd() {
    local module number=10
    mkdir -p "$work"/ram/{dev,modules,proc,system}
    cp "$(command -v busybox)" "$work/ram"
    install /dev/stdin "$work/ram/init" <<<"$INIT"
    for module in $(modprobe -d "$debian" -S "$version" --show-depends --all virtio_{pci,console,blk,net} ext4 |
        awk '$1 == "insmod" && !seen[$2]++ { print $2 }'); do
        zstd -dcf "$module" >"$work/ram/modules/$number.ko"
        number=$((number + 1))
    done
    (cd "$work/ram" && find . | cpio -o -H newc --quiet) >"$work/initrd"
}

# udev keeps its rules for storage, because a mirror must cope with them.
disk() {
    local root=$work/system
    cp -al "$debian" "$root"
    rm -rf "$root"/{boot/*,etc/hostname,usr/lib/systemd/system-generators/systemd-*}
    rm -rf "$root"/{etc,usr/lib}/systemd/system/{multi-user,timers}.target.wants
    find "$root"/{etc,usr/lib}/systemd/system/sysinit.target.wants -type l \
        ! -regex '.*/systemd-\(journald\|udevd\|sysctl\|tmpfiles-setup\|tmpfiles-setup-dev\).service' ! -name 'kmod-*' -delete
    write etc/hosts '127.0.0.1 localhost' '10.77.0.11 node1' '10.77.0.12 node2'
    # The console is a file outside, which survives a power cut.
    write etc/systemd/journald.conf '[Journal]' Storage=volatile ReadKMsg=no ForwardToConsole=yes TTYPath=/dev/hvc0
    write etc/systemd/system/agent.service '[Service]' 'ExecStart=/usr/local/bin/farm-mirror-lab agent' '[Install]' WantedBy=multi-user.target
    systemctl --quiet --root="$root" enable agent
    systemctl --quiet --root="$root" set-default multi-user.target
    truncate -s 6G "$work/disk"
    mke2fs -q -t ext4 -d "$root" "$work/disk"
}

if [ "$debian/../packages" -nt "$made/disk" ] || [ scripts/guest-disk.sh -nt "$made/disk" ]; then
    version=$(ls "$debian/lib/modules" | sort -V | tail -n 1)
    rm -rf "$made" "$work"
    mkdir -p "$work"
    kernel
    initrd
    disk
    rm -rf "$work"/{packed,ram,system}
    # For client programs, which run outside of the guests.
    ln -sr "$debian" "$work/debian"
    mv "$work" "$made"
fi >&2
echo "$made"
