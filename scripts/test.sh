#!/usr/bin/env bash
# Runs the tests and ends with one line that sums them up. A failed test or step does not keep the others from running, and
# is listed again at the end.
#
#   test.sh        the tests of every change
#   test.sh all    the slow ones too: variants, long searches, what needs a browser or another version
#
#   FARM_RELEASED=DIR   the farmd of an earlier release, from which `all` tests a rolling upgrade; without it, `all` takes
#                       the latest release
#   BUILT=DIR           a release build of farmd and farmctl for the tests that need one; without it, `all` builds it
#   PARTS="slow guests" only these parts of `all`, to continue an interrupted run on the same commit
#   NAMES='^[a-m]'      only the slow tests whose names match, to divide that part further
set -euo pipefail
cd "$(dirname "$0")/.."

# Everything is built as one set: a crate that is built again with other features or for another selection costs minutes.
TESTS=(--locked --workspace --tests)
ALL_PARTS='fast slow guests'
# Properties are tried with the same inputs in every run, and `all` tries others each time.
PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-$([ "${1:-}" = all ] && echo "$RANDOM" || echo 1)}
export PROPTEST_RNG_SEED
log=$(mktemp)
trap 'rm -f "$log"' EXIT

failed=() last_lines=()
step() {
    local start
    start=$(($(wc -l <"$log") + 1))
    printf '\n=== %s (%ds)\n' "$1" "$SECONDS"
    "${@:2}" 2>&1 | tee -a "$log" && return
    failed+=("$1")
    last_lines+=("$(printf '\n=== the end of: %s\n' "$1" && tail -n "+$start" "$log" | tail -n 20)")
    return 1
}

# What every failed test said, again: much output lies before it. Without the calls that led there, and cut where it is long.
say_failures() {
    awk '
        /^---- .* stdout ----$/ || (!telling && /^Error: /) { telling = 1; calls = 0; lines = 0 }
        /^failures:$/ || /^error: test failed/ { telling = 0 }
        /^[Ss]tack backtrace:$/ { calls = 1 }
        /^(note: .*)?$/ { calls = 0; next }
        telling && !calls && lines++ < 60 { print substr($0, 1, 4000) }
    ' "$log"
}

sum_up() {
    awk '
        /^test result: / {
            for (i = 1; i < NF; i++) {
                if ($(i + 1) == "passed;") passed += $i
                if ($(i + 1) == "failed;") failed += $i
                if ($(i + 1) == "ignored;") ignored += $i
            }
        }
        END {
            verdict = (status == 0 && failed == 0) ? "ok" : "FAILED"
            printf "\ntest result: %s. %d passed; %d failed; %d ignored; 0 measured; 0 filtered out; finished in %ds\n",
                verdict, passed, failed, ignored, seconds
        }' status="$1" seconds="$SECONDS" "$log"
}

# Whether the daemon $1 founds a farm with keys.
has_keys() {
    local level
    level=$("$1" --version | sed -n 's/^feature level //p')
    [ "${level:-1}" -ge 3 ]
}

run_tests() { step "$1" cargo test "${TESTS[@]}" --no-fail-fast -- "${@:2}"; }

part_guests() {
    step "the data plane on Linux 5.10" scripts/test-kernel.sh old
    step "a small farm on a stock kernel" scripts/test-kernel.sh farm
    step "a mirror on two servers" scripts/test-mirrors.sh bookworm drbd ledger kill-primary blackout-secondary-first swap verify remove
    step "the upgrade of a mirror" scripts/test-mirrors.sh upgrade
}

part_fast() {
    # What the fuzzer finds worth keeping is also put to the program in the kernel.
    local -x FARM_FUZZ_CORPUS=${FARM_FUZZ_CORPUS:-$(realpath -m "${CARGO_TARGET_DIR:-target}")/fuzz-corpus}
    step "fuzzing" env FARM_FUZZ_SECONDS="${FARM_FUZZ_SECONDS:-60}" scripts/fuzz.sh
    run_tests "fast tests"
}

# Runs the slow tests that the options select, and whose names match NAMES.
run_slow_tests() {
    local names
    [ -n "${NAMES:-}" ] || { run_tests "slow tests" --ignored "$@"; return; }
    mapfile -t names < <(cargo test "${TESTS[@]}" -- --ignored --list "$@" 2>/dev/null | sed -n 's/: test$//p' | grep -E -- "$NAMES")
    step "slow tests that match $NAMES: ${#names[@]}" test "${#names[@]}" -gt 0 && run_tests "slow tests" --ignored --exact "${names[@]}"
}

part_slow() {
    # The long tests with guests that replicate belong to test-mirrors.sh.
    local options=(--skip=keeps_the_engine_contract --skip=the_cost_of_synchronous_writes)
    [ -n "${BUILT:-}" ] || step "release build" cargo build --locked --release
    [ -n "${FARM_RELEASED:-}" ] || { step "the latest release" scripts/released.sh && FARM_RELEASED=$(scripts/released.sh); }
    export FARM_RELEASED
    if has_keys "${FARM_RELEASED:-}/farmd"; then
        echo "the move to keys is not tried: it needs FARM_RELEASED with a release below feature level 3"
        options+=(--skip=a_released_farm_moves_to_keys)
    fi
    run_slow_tests "${options[@]}"
}

# Only a failed build ends it early: `set -e` does not apply in a function whose status is tested.
run() {
    step "the XDP program is that of its sources" scripts/filter.sh --check
    step "the planted bugs fit the sources" scripts/planted.sh --check
    step "build" cargo test "${TESTS[@]}" --no-run || return
    step "stock kernels take the XDP program" scripts/test-kernel.sh load
    if [ "$1" = all ]; then
        echo "properties: PROPTEST_RNG_SEED=$PROPTEST_RNG_SEED"
        for part in "${parts[@]}"; do "part_$part"; done
    else
        run_tests "tests"
    fi
}

read -ra parts <<<"${PARTS:-$ALL_PARTS}"
for part in "${parts[@]}"; do
    [[ " $ALL_PARTS " = *" $part "* ]] || { echo "there is no part $part: PARTS may name $ALL_PARTS" >&2 && exit 2; }
done
run "${1:-}" || true
printf '%s\n' "${last_lines[@]}"
say_failures
for name in "${failed[@]}"; do echo "failed step: $name"; done
sum_up "${#failed[@]}"
[ "${#failed[@]}" = 0 ]
