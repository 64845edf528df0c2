#!/usr/bin/env bash
# Brings a bare Debian 12 machine with Rust to the point where a command of the Makefile works.
# Idempotent: does nothing, in well under a second, when nothing is missing.
#
#   setup.sh build|packages|release|verify|demo|test|test-all|mirrors|chaos|bench|filter
set -euo pipefail
cd "$(dirname "$0")/.."

# Each with what it is for. `build` is contained in all others, `demo` in the tests and benches, `test` in test-all.
BUILD=(gcc libc6-dev)
PACKAGES=("${BUILD[@]}" xz-utils)
DEMO=("${BUILD[@]}" iproute2 nftables nginx-light)
# The fuzzer's library is C++; crashes of disks need file systems; stock kernels boot in QEMU; small applications of modules; a browser; BGP; wrong clocks.
TEST=("${DEMO[@]}" g++ ethtool e2fsprogs curl openssl iputils-ping bpftool busybox-static apache2-bin qemu-system-x86 cpio kmod
    chromium chromium-driver bird2 libfaketime)
# The guests of the mirror lab; their applications are installed inside. Some of their disks have XFS.
MIRRORS=("${TEST[@]}" debootstrap zstd xfsprogs xz-utils)
# Applications in containers and in Java, a load balancer in front of a farm, a server with systemd, servers that need ranges of ports, a pair to switch over, the role for Ansible, FRR.
TEST_ALL=("${MIRRORS[@]}" media-types podman runc haproxy tomcat10 openssh-client rpm xz-utils zip vsftpd tftpd-hpa keepalived
    ansible-core frr)
# Small disks, the API, a supervised application; faults of filters, disks and clocks.
CHAOS=("${DEMO[@]}" ethtool e2fsprogs curl busybox-static bpftool strace libfaketime)
# What Farm is compared with.
BENCH=("${DEMO[@]}" ethtool bpftool iptables keepalived haproxy wrk bird2)
# A Rust compiler whose `core` can be built for BPF, and the LLVM that bpf-linker links.
FILTER=("${BUILD[@]}" rustc-web rust-web-src cargo-web llvm-22 llvm-22-dev libllvm22)
BPF_LINKER_VERSION=0.13.0
CARGO_DENY_VERSION=0.22.3
CARGO_DEB_VERSION=3.8.0
CARGO_GENERATE_RPM_VERSION=0.21.1
CARGO_CYCLONEDX_VERSION=0.5.10

say() { printf 'setup: %s\n' "$*" >&2; }
die() {
    say "$*"
    exit 1
}

need_root() {
    [ "$(id -u)" = 0 ] || die "not root: namespaces, XDP and packages need it. Run it again as root (sudo -E make ...)."
}

need_rust() {
    export PATH="$PATH:$HOME/.cargo/bin"
    command -v cargo >/dev/null || die "cargo is missing. Install Rust 1.100 or newer from https://rustup.rs, then run this again."
}

# Prints the packages of "$@" that are not installed.
missing_packages() {
    local installed
    installed=$(dpkg-query -W -f '${Package} ${db:Status-Status}\n' "$@" 2>/dev/null | awk '$2 == "installed" { print $1 }' || true)
    comm -23 <(printf '%s\n' "$@" | sort -u) <(printf '%s\n' "$installed" | sort)
}

# Installs without starting the services that come along (nginx would take port 80 of this machine).
apt_install() {
    local policy=/usr/sbin/policy-rc.d made=no
    if [ ! -e "$policy" ]; then
        printf '#!/bin/sh\nexit 101\n' >"$policy"
        chmod +x "$policy"
        made=yes
    fi
    local status=0
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends -o Dpkg::Use-Pty=0 -o DPkg::Lock::Timeout=300 "$@" \
        </dev/null >&2 || status=$?
    [ "$made" = no ] || rm -f "$policy"
    return "$status"
}

install_packages() {
    local missing
    command -v dpkg-query >/dev/null ||
        die "this is not Debian: install the equivalents of these packages by hand: $*"
    mapfile -t missing < <(missing_packages "$@")
    [ "${#missing[@]}" -gt 0 ] || return 0
    need_root
    say "installing: ${missing[*]}"
    apt-get update -qq -o DPkg::Lock::Timeout=300 </dev/null >&2 ||
        die "apt-get update failed: check /etc/apt/sources.list and the network, then run this again."
    apt_install "${missing[@]}" ||
        die "these packages did not install: ${missing[*]}. They are in Debian 12 with its security archive (bookworm-security main)."
}

install_bpf_linker() {
    command -v bpf-linker >/dev/null && return 0
    say "building bpf-linker $BPF_LINKER_VERSION (about a minute)"
    LLVM_PREFIX=/usr/lib/llvm-22 cargo install bpf-linker --version "$BPF_LINKER_VERSION" --locked \
        --no-default-features --features llvm-22 </dev/null >&2 || die "bpf-linker did not build: see the messages above."
}

# A tool of cargo, $1, in version $2. Most run for seconds: optimising them, as their own profiles do, would take far longer than
# it saves. $3 is for those that do more.
install_tool() {
    command -v "$1" >/dev/null && return 0
    say "building $1 $2 (one to three minutes)"
    CARGO_PROFILE_RELEASE_OPT_LEVEL=${3:-0} CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_CODEGEN_UNITS=4 \
        cargo install "$1" --version "$2" --locked </dev/null >&2 ||
        die "$1 did not build: see the messages above."
}

install_packagers() {
    install_tool cargo-deb "$CARGO_DEB_VERSION"
    # It hashes and compresses the programs itself.
    install_tool cargo-generate-rpm "$CARGO_GENERATE_RPM_VERSION" 1
}

mount_bpffs() {
    [ "$(stat -f -c %T /sys/fs/bpf 2>/dev/null)" = bpf_fs ] && return 0
    mount -t bpf bpf /sys/fs/bpf ||
        die "the BPF file system cannot be mounted on /sys/fs/bpf: run as real root with CAP_SYS_ADMIN, outside an unprivileged container."
}

need_rust
case ${1:-} in
build) packages=("${BUILD[@]}") ;;
verify) packages=("${BUILD[@]}" shellcheck) ;;
packages | release) packages=("${PACKAGES[@]}") ;;
demo) packages=("${DEMO[@]}") ;;
test) packages=("${TEST[@]}") ;;
test-all) packages=("${TEST_ALL[@]}") ;;
mirrors) packages=("${MIRRORS[@]}") ;;
chaos) packages=("${CHAOS[@]}") ;;
bench) packages=("${BENCH[@]}") ;;
filter) packages=("${FILTER[@]}") ;;
*) die "say what for: build, packages, release, verify, demo, test, test-all, mirrors, chaos, bench or filter" ;;
esac
install_packages "${packages[@]}"
case $1 in
build) ;;
packages) install_packagers ;;
release) install_packagers && install_tool cargo-cyclonedx "$CARGO_CYCLONEDX_VERSION" ;;
verify) install_tool cargo-deny "$CARGO_DENY_VERSION" ;;
test-all) need_root && mount_bpffs && install_packagers ;;
filter) install_bpf_linker ;;
*) need_root && mount_bpffs ;;
esac
