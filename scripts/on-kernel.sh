#!/usr/bin/env bash
# Runs a program of this machine on a stock kernel of Debian, in QEMU without KVM. Everything lies in memory: the program
# and its libraries at their paths, busybox for all else. Nothing is installed here.
#
#   on-kernel.sh [--with PROGRAM]... [--module NAME]... [--package NAME]... 5.10|6.1|6.12 PROGRAM [ARGUMENT...]
#
# --with adds another program with its libraries, or a file; --module loads a module of the kernel first.
# --package replaces such files with those of a package from the kernel's release of Debian.
# Prints what the program prints and ends with its exit status.
set -euo pipefail

# Minutes before a machine that does not end is ended.
LIMIT=${FARM_KERNEL_MINUTES:-9}
KEYS=/usr/share/keyrings/debian-archive-keyring.gpg

checkout=$(realpath "$(dirname "$0")/..")
store=$(realpath -m "${CARGO_TARGET_DIR:-$checkout/target}")/kernels

die() {
    printf 'on-kernel: %s\n' "$*" >&2
    exit 1
}

# The archives of Debian that this machine uses, for another release.
sources() {
    local found
    found=$(apt-get indextargets --format '$(REPO_URI) $(CODENAME)' 'Identifier: Packages' 'Origin: Debian' 'Component: main' |
        sed -nE "s,^(\S+) [a-z]+(-security|-updates)?$,deb [signed-by=$KEYS] \1 $1\2 main,p" | sort -u)
    printf '%s\n' "${found:-deb [signed-by=$KEYS] http://deb.debian.org/debian $1 main}"
}

# Settings that keep apt away from what it knows of this machine.
apt_settings() {
    printf '%s "%s";\n' Dir::State "$1/state" Dir::State::status /dev/null Dir::Cache "$1/cache" \
        Dir::Etc::SourceList "$1/sources.list" Dir::Etc::SourceParts /dev/null \
        APT::Sandbox::User root Acquire::IndexTargets::deb::DEP-11::DefaultEnabled false
    printf '#clear %s;\n' APT::Update::Post-Invoke APT::Update::Post-Invoke-Success
}

# Makes the directory $2, in which apt knows the packages of release $1.
prepare_apt() {
    local work=$2
    rm -rf "$work"
    mkdir -p "$work"/{apt/state/lists/partial,apt/cache/archives/partial,files}
    sources "$1" >"$work/apt/sources.list"
    apt_settings "$work/apt" >"$work/apt/apt.conf"
    apt-get -c "$work/apt/apt.conf" update -qq >&2
}

# Unpacks the newest kernel of release $1 into $2, unless one is there.
fetch() {
    [ ! -d "$2" ] || return 0
    local work=$2.new package
    prepare_apt "$1" "$work"
    package=$(apt-cache -c "$work/apt/apt.conf" depends linux-image-amd64 | awk '$1 == "Depends:" && $2 ~ /^linux-image-/ { print $2; exit }')
    [ -n "$package" ] || die "the archive has no linux-image-amd64 for $1: see $work/apt/sources.list"
    (cd "$work" && apt-get -c apt/apt.conf download -qq "$package" >&2)
    dpkg-deb -x "$work/$package"_*.deb "$work/files"
    [ -d "$work/files/lib" ] || ln -s usr/lib "$work/files/lib"
    depmod -b "$work/files" "$(ls "$work/files/lib/modules")"
    mv "$work/files" "$2"
    rm -r "$work"
}

# Unpacks the packages $3... of release $1 into $2, unless they are there.
fetch_packages() {
    [ ! -d "$2" ] || return 0
    local work=$2.new package
    prepare_apt "$1" "$work"
    (cd "$work" && apt-get -c apt/apt.conf download -qq "${@:3}" >&2)
    for package in "$work"/*.deb; do dpkg-deb -x "$package" "$work/files"; done
    mv "$work/files" "$2"
    rm -r "$work"
}

# The first process of the machine.
INIT='#!/bin/busybox sh
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
/bin/busybox mkdir -p /dev /proc /sys /run /tmp /var/lib /var/log
/bin/busybox --install -s /bin
mount -t devtmpfs devtmpfs /dev
mount -t proc proc /proc
ln -s /proc/self/fd/0 /dev/stdin
mount -t sysfs sysfs /sys
mount -t tmpfs run /run
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t bpf bpf /sys/fs/bpf
while read -r module; do insmod "$module"; done </modules
stty raw -F /dev/ttyS1
sh /command </dev/null >/dev/ttyS1 2>&1
echo "exit status: $?" >/dev/ttyS2
poweroff -f'

# Prints the libraries that a program is linked with: a static program, or a script, has none.
libraries() {
    ldd "$1" 2>/dev/null | grep -o '/[^ ]*' || true
}

# Copies programs, with their libraries, and other files to their paths below $root.
pack() {
    local file
    for file in "$@"; do
        file=$(command -v "$file" || realpath "$file")
        { echo "$file" && libraries "$file"; } | xargs -d '\n' cp -Lu --parents -t "$root"
    done
}

# Prints the files of modules, each after those that it needs.
module_files() {
    local module
    for module in "$@"; do
        modprobe -d "$kernel" -S "$version" --show-depends "$module"
    done | awk '$1 == "insmod" && !seen[$2]++ { print $2 }'
}

# What the kernel said, up to the calls that led to a panic.
console() {
    sed '/Call Trace/,$d' "$work/console"
}

# The serial lines take what the kernel says, what the command prints, and how it ended.
# One processor, because QEMU lets a second one run stale code while the kernel patches itself, which then panics or hangs.
# Its clock counts one nanosecond per instruction, so that a slow or busy host does not make it miss timeouts.
boot() {
    exec timeout "${LIMIT}m" qemu-system-x86_64 -accel tcg -icount shift=0,sleep=off -cpu Nehalem,+rdrand -smp 1 -m 3072 \
        -display none -vga none -nodefaults -no-reboot -nic none \
        -kernel "$kernel"/boot/vmlinuz-* -initrd "$work/initrd" -append "console=ttyS0 quiet panic=-1 mitigations=off norandmaps cryptomgr.notests" \
        -serial "file:$work/console" -serial stdio -serial "file:$work/status" </dev/null
}

files=() modules=() packages=()
while [[ ${1:-} = --* ]]; do
    case $1 in
    --with) files+=("$2") ;;
    --module) modules+=("$2") ;;
    --package) packages+=("$2") ;;
    *) die "unknown argument $1: --with, --module or --package" ;;
    esac
    shift 2
done
[ $# -ge 2 ] || die "say which kernel, 5.10, 6.1 or 6.12, and a program"
case $1 in
5.10) release=bullseye ;;
6.1) release=bookworm ;;
6.12) release=trixie ;;
*) die "unknown kernel $1: 5.10, 6.1 or 6.12" ;;
esac
kernel=$store/$1
shift
mkdir -p "$store"
fetch "$release" "$kernel"
version=$(ls "$kernel/lib/modules")

work=$(mktemp -d "$store/run.XXXXXX")
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$work"' EXIT
root=$work/root
mkdir "$root"
pack "$1" "${files[@]}"
if [ "${#packages[@]}" -gt 0 ]; then
    unpacked=$kernel$(printf '+%s' "${packages[@]}")
    fetch_packages "$release" "$unpacked" "${packages[@]}"
    # The loader searches /lib before /usr/lib.
    cp -a --remove-destination "$unpacked/usr/lib" "$root"
    cp -a --remove-destination "$unpacked/usr" "$root"
fi
install -D "$(command -v busybox)" "$root/bin/busybox"
module_files "${modules[@]}" >"$root/modules"
xargs -r -d '\n' cp --parents -t "$root" <"$root/modules"
printf '%q ' "$@" >"$root/command"
install /dev/stdin "$root/init" <<<"$INIT"
(cd "$root" && find . | cpio -o -H newc --quiet) >"$work/initrd"
rm -r "$root"

boot &
wait $! || die "QEMU ended with status $?, or was ended after $LIMIT minutes: $(console)"
status=$(sed -n 's/^exit status: \([0-9]*\)\r$/\1/p' "$work/status")
[ -n "$status" ] || die "the machine ended before the program did: $(console)"
exit "$status"
