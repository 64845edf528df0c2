# Boots a copy of the system of debian.sh in namespaces, like a container: `source` this file.
#
#   boot ROOT GROUP LIMIT COMMAND…    starts the system that lies in ROOT and returns when it has ended. The command, as
#                                     `unshare --net`, gives it a network and runs what follows
#   inside GROUP COMMAND…             runs a command there, as root who has logged in
#   end GROUP                         kills what is left of it

# Runs with namespaces of its own and the root as its argument. Of the kernel's settings only those of its network are writable.
BOOT='set -e
mount --make-rprivate /
mount --bind "$1" "$1"
cd "$1"
mount -t proc proc proc
mount --bind proc/sys proc/sys
mount -o remount,bind,ro proc/sys
mount --bind proc/sys/net proc/sys/net
mount -o remount,bind,rw proc/sys/net
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t bpf bpf sys/fs/bpf
mount -t tmpfs -o mode=755 run run
mount -t tmpfs -o mode=755 dev dev
for device in null zero full random urandom tty; do
    touch "dev/$device"
    mount --bind "/dev/$device" "dev/$device"
done
ln -s /proc/self/fd dev/fd
mkdir dev/pts
mount -t devpts -o newinstance,ptmxmode=0666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
pivot_root . mnt
umount -l /mnt
exec env -i container=farm PATH=/usr/sbin:/usr/bin /lib/systemd/systemd'

boot() {
    local root=$1 group=$2 limit=$3
    shift 3
    mkdir "$group"
    # It ends by the signal that the kernel sends for a power-off.
    (
        echo "$BASHPID" >"$group/cgroup.procs"
        exec timeout "$limit" "$@" unshare --fork --kill-child --pid --mount --uts --ipc --cgroup sh -c "$BOOT" sh "$root"
    ) || true
}

inside() {
    local first
    first=$(head -n 1 "$1/init.scope/cgroup.procs")
    shift
    nsenter --target "$first" --mount --uts --ipc --net --pid --cgroup --root --wd \
        env -i HOME=/root TERM=xterm PATH=/usr/sbin:/usr/bin:/sbin:/bin "$@"
}

end() {
    [ -d "$1" ] || return 0
    echo 1 >"$1/cgroup.kill"
    # Killed processes are gone when nothing is populated any more.
    while grep -q 'populated 1' "$1/cgroup.events"; do sleep 0.1; done
    find "$1" -depth -type d -exec rmdir {} \;
}
