#!/usr/bin/env bash
# Tests mirror modules on two servers in QEMU, with Debian's kernels and applications (tests/src/mirror). It needs no KVM,
# but two idle processors: on a busy machine, the guests miss the timeouts of Farm.
#
#   test-mirrors.sh                           the main faults and scenarios
#   test-mirrors.sh all                       the engines in user-mode Linux, then every fault and scenario on Debian 12 and 13
#   test-mirrors.sh upgrade                   the upgrade of a running mirror from the latest release, for each engine
#   test-mirrors.sh campaign                  FAULTS (200) faults in a row for each engine, in the order of SEED (random)
#   test-mirrors.sh bench                     failover, swap and throughput of PostgreSQL, for each engine, with the timing PROFILE (standard)
#   test-mirrors.sh bookworm|trixie STEP...   these steps; --help lists them, and --keep leaves the lab up
#
# While a lab is up, `farm-mirror-lab sh bookworm node1 SCRIPT` runs a script on a server, and
# `farm-lab exec --name bookworm node1 -- farmctl status` asks its daemon. After a failure, the logs are in target/mirrors.
#
#   BUILT=DIR   a release build of farmd and farmctl; without it, they are built
#   LABS="3 4"  only the labs with these numbers, to continue an interrupted run on the same commit; 0 is user-mode Linux
#   MINUTES=90  a campaign begins no further fault after this time, compares the copies, and prints how to continue
#   FROM=121    a campaign continues with this fault, in a new lab; it needs the SEED and FAULTS of its first part
set -euo pipefail
cd "$(dirname "$0")/.."

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
FARM_BIN_DIR=$(mktemp -d)
export FARM_BIN_DIR
trap 'rm -rf "$FARM_BIN_DIR"' EXIT

# The guests need an optimized daemon. The lab comes from the build of the tests, so nothing else is compiled twice.
build() {
    [ -n "${BUILT:-}" ] || cargo build --quiet --locked --release
    cargo test --quiet --locked --workspace --tests --no-run
    cp "${BUILT:-$target/release}"/{farmd,farmctl} "$target"/debug/{farm-lab,farm-mirror-lab} "$FARM_BIN_DIR"
    strip "$FARM_BIN_DIR"/*
    # The witness runs without privileges.
    chmod -R a+rX "$FARM_BIN_DIR"
}

labs=0 failed=0 begun=' '
is_wanted() { [[ " ${LABS:-$1} " = *" $1 "* ]] && begun+="$1 "; }

lab() {
    local image verdict=passed
    labs=$((labs + 1))
    is_wanted "$labs" || return 0
    image=$(scripts/guest-disk.sh "$1-mirror")
    echo "lab $labs: $*"
    "$FARM_BIN_DIR/farm-mirror-lab" run --name "$1" --image "$image" --logs "$target/mirrors/$labs" "${@:2}" || verdict=failed failed=1
    echo "lab $labs $verdict"
}

main() {
    lab bookworm drbd refusals move-data postgresql kill-primary blackout-secondary-first swap remove \
        ledger isolate-primary freeze-secondary fail-primary-disk verify remove
    lab trixie md ledger swap freeze-primary blackout-secondary-first verify remove force
}

all() {
    local release engine
    if is_wanted 0; then
        cargo test --locked --workspace --test kernel -- --include-ignored || failed=1
    fi
    lab bookworm planted-bugs
    for release in bookworm trixie; do
        for engine in drbd md; do
            lab $release $engine refusals move-data resync force operate ledger campaign verify remove
            lab $release $engine interrupted-swap interrupted-failover
            lab $release $engine postgresql kill-primary freeze-primary blackout-secondary-first swap remove mariadb kill-primary swap remove share virtual-machine
            lab $release $engine old-data busy-resync upgrade-postgresql interrupted-upgrade upgrade-mariadb upgrade-samba
            lab $release $engine broken-configuration full-volume grow interrupted-growth encryption
            lab $release $engine two-mirrors farm-client replace-secondary routed
            lab $release $engine router tie-break ledger kill-primary cut-from-peer isolate-primary blackout-outdated-first verify remove
        done
    done
}

upgrade() {
    local released
    released=$(scripts/released.sh)
    lab bookworm --released "$released" drbd upgrade-farm
    lab bookworm --released "$released" md upgrade-farm
}

campaign() {
    local options=(--faults "${FAULTS:-200}" --seed "${SEED:-$RANDOM}" --from "${FROM:-1}" ${MINUTES:+--minutes "$MINUTES"})
    echo "campaign: ${options[*]}"
    lab bookworm "${options[@]}" drbd ledger campaign verify remove
    lab trixie "${options[@]}" md ledger campaign verify remove
}

# The test runs the same daemons natively, without storage. The rest of Farm's own time is the engine's, or emulation.
bench() {
    cargo test --quiet --locked --workspace --lib -- --ignored --nocapture own_time_of_a_takeover | grep 'without emulation' || failed=1
    lab bookworm --profile "${PROFILE:-standard}" drbd bench-takeovers bench-commits
    lab bookworm --profile "${PROFILE:-standard}" md bench-takeovers bench-commits
}

case ${1:-main} in
main | all | upgrade | campaign | bench) run=("${1:-main}") ;;
bookworm | trixie) run=(lab "$@") ;;
*) sed -n '2,/^set/{/^#/s/^# \{0,1\}//p}' scripts/test-mirrors.sh >&2 && exit 2 ;;
esac
[ -z "${FROM:-}" ] || [ -n "${SEED:-}" ] || { echo "FROM needs the SEED that the first part of the campaign printed" >&2 && exit 2; }
build
"${run[@]}"
for number in ${LABS:-}; do
    [[ $begun = *" $number "* ]] || { echo "there is no lab $number: the last is $labs" >&2 && failed=1; }
done
exit "$failed"
