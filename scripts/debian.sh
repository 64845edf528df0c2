#!/usr/bin/env bash
# Prints the directory of a minimal Debian system with systemd, for the containers and guests of the lab. The system is installed on first
# use, and again when the list of packages or drivers changes.
#
#   debian.sh bookworm|trixie
#   debian.sh bookworm-mirror|trixie-mirror   the same with storage drivers, their tools, and the servers of the mirror modules
set -euo pipefail
cd "$(dirname "$0")/.."

release=${1:?name a release: bookworm or trixie}
packages=systemd-sysv,dbus,linux-image-amd64,initramfs-tools,openssh-server,iproute2,nftables,procps,curl,nginx-light
# Firewalls, the RPM and Ansible are tested on one release only.
[ "$release" != bookworm ] || packages+=,libpam-systemd,ufw,firewalld,rpm,python3-apt
[[ $release != *-mirror ]] || packages=drbd-utils,mdadm,tcpdump,e2fsprogs,acl,attr,postgresql,mariadb-server,samba,smbclient,qemu-system-x86,qemu-utils,libvirt-daemon-system,libvirt-clients
drivers=
[[ $release != *-mirror ]] || drivers=block,md,dax,net/tun,net/veth,net/vxlan,net/wireguard
cache=$(realpath -m "${CARGO_TARGET_DIR:-target}")/debian/$release
root=$cache/root

write() { printf '%s\n' "${@:2}" | install -D -m 0644 /dev/stdin "$root/$1"; }

tidy() {
    # Tests start the services that they need.
    rm -f "$root"/etc/systemd/system/{multi-user.target.wants/{firewalld,nginx,postgresql,mariadb,smbd,nmbd,samba-ad-dc}.service,timers.target.wants/*}
    rm -rf "$root"/{var/cache/apt/archives/*.deb,var/lib/apt/lists/*,usr/share/{doc,locale}/*}
    echo "$packages$drivers" >"$cache/packages"
}

bootstrap() {
    rm -rf --one-file-system "$cache"
    # Drivers for real hardware would double the size of the system.
    write etc/dpkg/dpkg.cfg.d/small force-unsafe-io path-exclude=\*/kernel/{drivers,sound}/\* path-include=\*/kernel/drivers/\*{virtio,failover}\*
    write etc/initramfs-tools/conf.d/small MODULES=list
    write usr/share/initramfs-tools/modules.d/small virtio_pci virtio_blk ext4
    # With its own mounts, so that an interrupted installation leaves none behind.
    unshare --mount debootstrap --variant=minbase --include="$packages" "$release" "$root" >"$cache/log" || {
        tail "$cache/log" && return 1
    }
    tidy
}

# Adds to a copy of the minimal system. The kernel is installed again, for the drivers that were left out.
extend() {
    local minimal
    minimal=$(scripts/debian.sh "${release%-mirror}")
    rm -rf --one-file-system "$cache"
    mkdir -p "$cache"
    cp -a "$minimal" "$root"
    write etc/dpkg/dpkg.cfg.d/storage "$(tr , '\n' <<<"$drivers" | sed 's|.*|path-include=*/kernel/drivers/&*|')" path-exclude=/usr/share/{doc,locale}/\*
    # The initial RAM disk is complete, and the hook of mdadm would add the arrays of this machine.
    write etc/initramfs-tools/update-initramfs.conf update_initramfs=no
    printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$root/usr/sbin/policy-rc.d"
    cp /etc/{hosts,resolv.conf} "$root/etc"
    unshare --mount --pid --ipc --fork --mount-proc="$root/proc" chroot "$root" env DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8 sh -ec '
        apt-get update
        apt-get install -y --no-install-recommends --reinstall $(apt-cache depends linux-image-amd64 | sed -n "s/.* Depends: //p")
        apt-get install -y --no-install-recommends "$@"' sh ${packages//,/ } </dev/null >"$cache/log" 2>&1 || {
        tail "$cache/log" && return 1
    }
    write etc/hosts '127.0.0.1 localhost'
    rm -f "$root"/{usr/sbin/policy-rc.d,etc/resolv.conf}
    tidy
}

[ "$(cat "$cache/packages" 2>/dev/null)" = "$packages$drivers" ] || if [[ $release = *-mirror ]]; then extend; else bootstrap; fi >&2
echo "$root"
