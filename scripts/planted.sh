#!/usr/bin/env bash
# Plants the bugs of jepsen/planted in the working tree, one at a time, and runs the test that must catch each.
# A patch begins with what the bug does, and a line "Test: " with the arguments of `cargo test`. That test must pass without
# the bug. A test of real farms needs `--test memory`, which makes cargo build farmd too.
#
#   planted.sh [PATCH...]   these bugs, or all. The output of the tests is in target/planted
#   planted.sh --check      only checks that every patch still applies and names a test
set -euo pipefail
cd "$(dirname "$0")/.."

if [ "${1:-}" = --check ]; then
    for patch in jepsen/planted/*.patch; do
        git apply --check "$patch" || { echo "$patch no longer applies: plant its bug in the new code" >&2 && exit 1; }
        grep -q '^Test: ' "$patch" || { echo "$patch names no test: add a line \"Test: \"" >&2 && exit 1; }
    done
    exit
fi
if [ $# = 0 ]; then
    # Sorted by test: a bug of the core between two bugs of the daemon would rebuild the whole workspace.
    mapfile -t patches < <(grep '^Test: ' jepsen/planted/*.patch | LC_ALL=C sort -t: -k3 | cut -d: -f1)
    set -- "${patches[@]}"
fi
logs=${CARGO_TARGET_DIR:-target}/planted
mkdir -p "$logs"
# An input that catches a planted bug is no regression.
export PROPTEST_DISABLE_FAILURE_PERSISTENCE=1

# In a subshell, whose end removes the bug again.
hunt() (
    name=$(basename "$1" .patch)
    read -ra test < <(sed -n 's/^Test: //p' "$1")
    git apply "$1" || exit
    trap 'git apply --reverse "$1"' EXIT
    cargo test --quiet --locked --no-run "${test[@]}" >"$logs/$name" 2>&1 || { echo "| \`$name\` | **does not build** | |" && exit 1; }
    SECONDS=0
    cargo test --locked "${test[@]}" -- --include-ignored >"$logs/$name" 2>&1 || true
    caught=$(sed -n 's/^test \(.*\) \.\.\. FAILED$/`\1`/p' "$logs/$name" | head -1)
    echo "| \`$name\` | ${caught:-**not caught**} | $SECONDS s |"
    [ -n "$caught" ]
)

for patch; do
    read -ra test < <(sed -n 's/^Test: //p' "$patch")
    cargo test --locked "${test[@]}" -- --include-ignored >"$logs/sound" 2>&1 || { echo "the test of $patch fails without its bug: see $logs/sound" >&2 && exit 1; }
done

printf '| bug | caught by | after |\n|---|---|---|\n'
status=0
for patch; do hunt "$patch" || status=1; done
# No program with a bug may stay in the target directory.
cargo test --quiet --locked --workspace --test memory --no-run
exit "$status"
