#!/usr/bin/env bash
# Does Farm work on the stock kernels of Debian? Boots them in QEMU (on-kernel.sh).
#
#   test-kernel.sh load   Linux 6.1 and 6.12 accept the XDP program with a wide margin, and forward the frames that it passes
#   test-kernel.sh old    on Linux 5.10, the tests of the data plane that depend on the version of the kernel or of nft
#   test-kernel.sh farm   on Linux 5.10, 6.1 and 6.12, a farm loses a node and keeps serving
#
#   BUILT=DIR   a release build of farmd and farmctl; without it, `farm` builds one
set -euo pipefail
cd "$(dirname "$0")/.."

KERNELS=(6.1 6.12)
# Debian 11 stands in for systems without multi-buffer XDP. Its nft 0.9.8 lists rules differently from later versions.
OLD=(--package nftables --package libnftables1 --package libnftnl11 5.10)
OLD_TESTS=(answers:: guard:: sockets::a_syn_cookie attach::jumbo_ attach::the_same_identity attach::a_detached_link table::explaining)
logs=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$logs"' EXIT

# Prints where the tests of the data plane are. Selected as in test.sh, so that nothing is built twice.
tests() {
    cargo test --quiet --locked --workspace --test suite --no-run --message-format=json-render-diagnostics |
        sed -n '/#farm-dataplane@/s/.*"executable":"\([^"]*\)".*/\1/p'
}

# What the test said on kernel $1, in one line if it passed. A test that did not run has verified nothing.
judge() {
    local verified
    verified=$(sed -n 's/.*verified instructions: \([0-9]*\).*/\1/p' "$logs/$1")
    if [ "$2" = 0 ] && [ -n "$verified" ]; then
        printf 'Linux %s accepts the XDP program: %s instructions verified\n' "$1" "$verified"
        return
    fi
    # Before that comes what the verifier went through, up to a million lines.
    tail -n 40 "$logs/$1"
    printf 'Linux %s: the test of the XDP program failed\n' "$1"
    return 1
}

load() {
    local program kernel status failed=0
    local machine=(--with ip --with nft --with ping --module veth --module nft_fwd_netdev)
    local -A machines
    program=$(tests)
    for kernel in "${KERNELS[@]}"; do
        scripts/on-kernel.sh "${machine[@]}" "$kernel" "$program" --nocapture verifier:: forwarding:: >"$logs/$kernel" 2>&1 &
        machines[$kernel]=$!
    done
    for kernel in "${KERNELS[@]}"; do
        status=0
        wait "${machines[$kernel]}" || status=$?
        judge "$kernel" "$status" || failed=1
    done
    return "$failed"
}

old() {
    local program file machine=()
    program=$(tests)
    for file in sh ip nft ping timeout bpftool; do
        machine+=(--with "$file")
    done
    scripts/on-kernel.sh "${machine[@]}" --module veth --module nf_tables --module nft_socket --module nft_counter "${OLD[@]}" "$program" "${OLD_TESTS[@]}"
}

# Optimised, as it is installed: else its daemons are too slow for a processor that is emulated.
farm() {
    local target built file kernel machine=()
    target=$(realpath "${CARGO_TARGET_DIR:-target}")
    built=$target/kernels/programs
    # Builds farm-lab, too.
    tests >/dev/null
    [ -n "${BUILT:-}" ] || cargo build --quiet --locked --release
    # In one directory, because farm-lab looks for the others next to itself.
    install -D --strip -t "$built" "${BUILT:-$target/release}"/{farmd,farmctl} "$target/debug/farm-lab"
    for file in "$built"/{farmd,farmctl,farm-lab} ip nft nginx curl mkfs.ext4 setpriv timeout; do
        machine+=(--with "$file")
    done
    for file in loop ext4 veth bridge nf_tables tcp_diag udp_diag; do
        machine+=(--module "$file")
    done
    local farm=("$PWD/scripts/kernel-farm.sh" "$built/farm-lab")
    scripts/on-kernel.sh "${machine[@]}" --module nft_counter "${OLD[@]}" "${farm[@]}" directed flood_mode jumbo_frames
    for kernel in "${KERNELS[@]}"; do
        scripts/on-kernel.sh "${machine[@]}" "$kernel" "${farm[@]}" directed
        scripts/on-kernel.sh "${machine[@]}" --module vxlan --module nft_fwd_netdev "$kernel" "${farm[@]}" routed
    done
    scripts/on-kernel.sh "${machine[@]}" 6.12 "${farm[@]}" flood
    # Like Linux 5.15, which has flood mode but no multi-buffer XDP.
    scripts/on-kernel.sh "${machine[@]}" --with "${farm[0]}" 6.1 env FARM_WITHOUT_XDP_FRAGS=1 "${farm[@]}" flood jumbo_frames
}

case ${1:-} in
load) load ;;
old) old ;;
farm) farm ;;
*) echo "say what to test: load, old or farm" >&2 && exit 2 ;;
esac
