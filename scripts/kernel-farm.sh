#!/bin/sh
# A farm of two servers and a witness loses a server and goes on serving. test-kernel.sh runs this on a stock kernel, in a
# machine that has nothing but the programs it needs.
#
#   kernel-farm.sh FARM-LAB directed|flood|routed [CHECK...]
#
# The checks are those with which `farmd doctor` must name what this kernel lacks: flood_mode, jumbo_frames.
set -eu

lab=$1
mode=$2
shift 2
lacks=$*
CONFIG=/var/lib/farm-lab/default/node1/farmd.toml
REQUESTS=40

# nginx looks up its user, and nodes keep their data on a disk only.
prepare() {
    mkdir -p /etc /var/log/nginx /var/lib/nginx /var/lib/farm-lab
    echo 'root:x:0:0:root:/:/bin/sh' >/etc/passwd
    echo 'root:x:0:' >/etc/group
    truncate -s 1G /disk
    mkfs.ext4 -q /disk
    mount -t ext4 -o loop /disk /var/lib/farm-lab
}

# Prints which nodes answer clients of the virtual IP, and how often; fails if a request is not answered.
answers() {
    "$lab" exec client -- curl -sS --fail-early -m 5 -H 'Connection: close' "http://10.77.0.100/[1-$REQUESTS]" >/answers || return
    sort /answers | uniq -c | tr -s '\n ' ' '
}

# Waits until $1 alone answers everything.
await_alone() {
    for _ in $(seq 30); do
        [ "$(answers 2>/dev/null)" != " $REQUESTS $1 " ] || return 0
        sleep 1
    done
    echo "$1 did not take over: $(answers 2>&1)"
    "$lab" exec "$1" -- farmctl cluster status
    return 1
}

fail() {
    echo "$*" && exit 1
}

on_node1() {
    "$lab" exec node1 -- "$@"
}

# Sends the signal $1 to every process of the node $2.
signal() {
    # By its path: the shell of busybox would take its own ip. A process in the list may have ended meanwhile.
    "$(which ip)" netns pids "farm-default-$2" | xargs kill "-$1" || true
}

# The loaded program must give a verdict, and the same as the pure function.
check_explain() {
    explained=$(on_node1 farmctl explain 10.77.0.50:40000 10.77.0.100:80/tcp --json 2>&1) || fail "$explained"
    echo "$explained" | grep -q '"agree":true' || fail "explain: $explained"
}

# Runs beside the daemon, with the small memory lock limit of a shell. The second run is for jumbo frames in native mode.
check_doctor() {
    # The daemons keep their locked memory. Running, they leave the verifier too little of the emulated processor.
    for node in node1 node3; do signal STOP "$node"; done
    on_node1 farmd doctor --config "$CONFIG" --json >/findings || true
    grep -q 'the kernel accepts the filter' /findings || fail "doctor: $(cat /findings)"
    grep -q 'read the same clock' /findings || fail "doctor: $(cat /findings)"
    on_node1 "$(which ip)" link set eth0 mtu 9000
    sed 's/^xdp_mode = .*/xdp_mode = "native"/' "$CONFIG" >/native.toml
    on_node1 farmd doctor --config /native.toml --json >>/findings || true
    named=$(grep -Eo 'flood_mode|jumbo_frames' /findings | sort -u | xargs)
    [ "$named" = "$lacks" ] || fail "doctor names '$named' instead of '$lacks': $(cat /findings)"
}

check_flood() {
    answer=$(on_node1 farmctl service add --module web --vip 10.77.0.101 --protocol tcp --port 80 --mode flood 2>&1) && answer=accepted
    case $lacks in
    *flood_mode*) expected='error\[flood_unsupported\]' ;;
    *) expected='^accepted$' ;;
    esac
    echo "$answer" | grep -q "$expected" || fail "a virtual IP in flood mode: $answer"
}

prepare
"$lab" up --nodes 3 --witness --mode "$mode" --profile standard >/dev/null
both=$(answers)
case $both in
*node1*node2*) ;;
*) echo "not every server serves:$both" && exit 1 ;;
esac
signal KILL node2
await_alone node1
echo "Linux $(uname -r) serves in $mode mode: requests were answered by$both, and after the death of node2 by$(answers)"
check_flood
check_explain
check_doctor
echo "Linux $(uname -r) with $(nft --version) lacks: ${lacks:-nothing}"
