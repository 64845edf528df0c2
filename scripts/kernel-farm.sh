#!/bin/sh
# A farm of two servers and a witness loses a server and goes on serving. test-kernel.sh runs this on a stock kernel, in a
# machine that has nothing but the programs it needs.
#
#   kernel-farm.sh FARM-LAB
set -eu

lab=$1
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

prepare
"$lab" up --nodes 3 --witness --profile standard >/dev/null
both=$(answers)
case $both in
*node1*node2*) ;;
*) echo "not every server serves:$both" && exit 1 ;;
esac
# By its path: the shell of busybox would take its own ip. A process in the list may have ended meanwhile.
"$(which ip)" netns pids farm-default-node2 | xargs kill -KILL || true
await_alone node1
echo "Linux $(uname -r) serves: requests were answered by$both, and after the death of node2 by$(answers)"
