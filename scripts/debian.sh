#!/usr/bin/env bash
# Prints the directory of a minimal Debian system with systemd, for container.sh and machine.sh. The system is installed on first
# use, and again when the list of packages changes.
#
#   debian.sh bookworm|trixie
set -euo pipefail
cd "$(dirname "$0")/.."

release=${1:?name a release: bookworm or trixie}
packages=systemd-sysv,dbus,linux-image-amd64,initramfs-tools,openssh-server,iproute2,nftables,procps,curl,nginx-light
# Firewalls and the RPM are tested on one release only.
[ "$release" != bookworm ] || packages+=,libpam-systemd,ufw,firewalld,rpm
cache=$(realpath -m "${CARGO_TARGET_DIR:-target}")/debian/$release
root=$cache/root

write() { printf '%s\n' "${@:2}" | install -D -m 0644 /dev/stdin "$root/$1"; }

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
    # Tests start the services that they need.
    rm -f "$root"/etc/systemd/system/{multi-user.target.wants/{firewalld,nginx}.service,timers.target.wants/*}
    rm -rf "$root"/{var/cache/apt/archives/*.deb,var/lib/apt/lists/*,usr/share/{doc,locale}/*}
    echo "$packages" >"$cache/packages"
}

[ "$(cat "$cache/packages" 2>/dev/null)" = "$packages" ] || bootstrap >&2
echo "$root"
