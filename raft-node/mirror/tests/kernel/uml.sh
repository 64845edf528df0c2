#!/usr/bin/env bash
# A machine with a real kernel, DRBD and md, as a process: Debian's user-mode Linux. It sees the files of this machine;
# what it writes stays in its memory, except for its disk.
#
#   uml.sh fetch CACHE                                  unpacks the kernel and the tools into CACHE, unless they are there
#   uml.sh boot CACHE NUMBER DISK PROGRAM TEST SECTOR   boots nodeNUMBER (192.0.2.NUMBER on tapNUMBER), and keeps that test running
#
# DISK is an ext4 or XFS image, mounted on /srv, with sectors of SECTOR bytes. SIGKILL is a power cut; so is the end of the
# parent process. It discards the writes that were not flushed.
set -euo pipefail
export PATH=/usr/sbin:/usr/bin:/sbin:/bin

fetch() {
    local cache=$1 work package
    exec 9>"$cache.lock"
    flock 9
    [ ! -d "$cache" ] || return 0
    work=$(mktemp -d "$cache.XXXXXX")
    cd "$work"
    apt-get download -qq user-mode-linux drbd-utils dmsetup libdevmapper1.02.1
    mkdir -p root/usr/{lib,sbin}
    ln -s usr/{lib,sbin} root
    for package in *.deb; do dpkg-deb --fsys-tarfile "$package" | tar -x --keep-directory-symlink -C root; done
    mv root/usr/lib/uml/modules root/usr/lib
    depmod -b root "$(ls root/usr/lib/modules)"
    mv root "$cache"
    rm -r "$work"
}

boot() {
    # The kernel consists of many processes, which end together with their namespace. It must not be the first one
    # there, because that could not abort after a panic.
    ulimit -c 0
    rm -rf "$3.run"
    exec setpriv --pdeathsig KILL unshare --pid --kill-child timeout 1800 \
        "$1/usr/bin/linux.uml" mem=384M "uml_dir=$3.run" con=null con0=null,fd:1 loglevel=7 \
        root=/dev/root rootfstype=hostfs rootflags=/ ro "ubd0=$3" "vec0:transport=tap,ifname=tap$2,depth=128,gro=1,mac=02:00:00:00:00:0$2" \
        "init=$(realpath "$0")" -- init "$(realpath "$1")" "$2" "$4" "$5" "$6"
}

init() {
    mount -t proc proc /proc
    mount -t tmpfs tmpfs /mnt
    mkdir /mnt/{cache,upper,work,root}
    mount -t hostfs -o "ro,$1" hostfs /mnt/cache
    modprobe -d /mnt/cache overlay
    mount -t overlay -o lowerdir=/mnt/cache:/,upperdir=/mnt/upper,workdir=/mnt/work overlay /mnt/root
    # Not chroot, because the programs that the kernel starts need the same files.
    cd /mnt/root
    pivot_root . mnt
    mount -t proc proc /proc
    mount -t sysfs sysfs /sys
    mount -t devtmpfs devtmpfs /dev
    mount -t tmpfs tmpfs /run
    mkdir /run/lock
    modprobe -a loop dm-mod dm-delay
    # As Debian's package of mdadm sets it.
    modprobe md-mod start_ro=1
    # The page cache behind a loop device is the write cache of the disk. It fills the memory, and the network driver stops
    # for good when it finds none.
    echo 32768 >/proc/sys/vm/min_free_kbytes
    losetup --sector-size "$5" /dev/loop0 /dev/ubda
    # Through the device mapper, so that a test can make it fail, or slow it down.
    dmsetup create disk --noudevsync --table "0 $(</sys/block/ubda/size) linear /dev/loop0 0"
    mount -t ext4 -o noinit_itable /dev/dm-0 /srv 2>/dev/null || mount -t xfs /dev/dm-0 /srv
    echo "node$2" >/proc/sys/kernel/hostname
    printf 'link set lo up\nlink set vec0 up\naddress add 192.0.2.%s/24 dev vec0\n' "$2" | ip -batch -
    while true; do FARM_GUEST=$2 "$3" --exact --include-ignored --nocapture "$4" || sleep 0.1; done
}

"$@"
