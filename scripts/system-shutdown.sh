#!/bin/bash
# Makes a Debian with systemd a server of a farm of two, with a client that stays while it goes down. test-shutdown.sh runs this,
# and judges the order in which things are told. This machine is node1; node2 and the client are network namespaces of it.
set -euo pipefail

VIP=10.77.0.100
# Seconds that the client stays; the machine begins to go down meanwhile.
STAYS=10

# Runs something that is not stopped with the machine.
beside() { systemd-run --quiet --collect --property=DefaultDependencies=no "$@"; }
of_node2() { beside --property=NetworkNamespacePath=/run/netns/node2 "$@"; }

# Waits until a command succeeds; what it said before does not matter.
await() {
    for _ in $(seq 600); do
        ! "$@" >/tmp/said 2>&1 || return 0
        sleep 0.2
    done
    echo "not within two minutes: $*: $(cat /tmp/said)"
    exit 1
}

# /tell goes on telling when this script has ended. Docker is a stand-in.
units() {
    printf '#!/bin/sh\necho "$*" >>/told\n' >/tell
    chmod +x /tell
    printf '[Service]\nExecStart=%s\nExecStopPost=/tell %s has stopped\n' 'sleep infinity' docker >/etc/systemd/system/docker.service
    printf '[Service]\nExecStart=%s\nExecStopPost=/tell %s has stopped\n' "$(serve node1)" 'the application' \
        >/etc/systemd/system/application.service
    systemctl daemon-reload
}

# A server that says whose it is, and then whatever it is told.
serve() { echo "systemd-socket-activate --inetd --accept --listen=8080 sh -c 'echo $1; exec cat'"; }

wire() {
    local place
    ip netns add lan
    ip -n lan link add switch type bridge
    ip -n lan link set switch up
    for place in node2 client; do
        ip netns add "$place"
        ip -n "$place" link set lo up
        ip -n lan link add "$place" type veth peer name eth0 netns "$place"
        ip -n "$place" link set eth0 up
    done
    ip -n lan link add node1 type veth peer name eth0 netns 1
    ip link set eth0 up
    for place in node1 node2 client; do ip -n lan link set "$place" master switch up; done
    ip address add 10.77.0.1/24 dev eth0
    ip -n node2 address add 10.77.0.2/24 dev eth0
    for place in $(seq 10 40); do ip -n client address add "10.77.0.$place/24" dev eth0; done
}

configure() {
    mkdir -p /var/lib/farm/node2 /run/farm2 /etc/farm
    printf '%s\n' 'name = "node1"' '[[address]]' 'network = "lan"' 'ip = "10.77.0.1"' '[interfaces]' 'service = ["eth0"]' \
        >/etc/farm/farmd.toml
    {
        printf '%s\n' 'name = "node2"' 'data_dir = "/var/lib/farm/node2"' 'socket = "/run/farm2/farmd.sock"' \
            'pin_dir = "/sys/fs/bpf/farm2"' 'cgroup = "farm2"'
        tail -n +2 /etc/farm/farmd.toml | sed s/0.1/0.2/
    } >/etc/farm/node2.toml
}

# The template for units, with scripts that tell what happens. node2 has its server already.
module() {
    cd /tmp
    farmctl module new shop --template service
    sed -i "s/192.0.2.10/$VIP/" shop/module.toml
    sed -i '/^set -eu/a [ "$FARM_NODE" = node1 ] || exit 0' shop/bin/*
    sed -i '/^stop /i [ "${1:-}" = force ] || /tell "stop_both begins: docker is $(systemctl is-active docker)"' shop/bin/stop_both
    echo '[ "${1:-}" = force ] || /tell "stop_both has ended"' >>shop/bin/stop_both
    echo 'sleep 100000 &' >>shop/bin/start_both
    farmctl module apply shop
    farmctl module start shop --wait
}

# What start_both has left running lives in the group that systemd leaves to Farm, also when farmd is started again.
lives_on() {
    local before
    before=$(pgrep -fx 'sleep 100000')
    grep -qx '0::/system.slice/farm-modules.service/modules/shop' "/proc/$before/cgroup" || { cat "/proc/$before/cgroup" && exit 1; }
    systemctl daemon-reload
    systemctl restart farmd
    await farmctl module start shop --wait
    [ "$(pgrep -fx 'sleep 100000')" = "$before" ] || { echo "started twice" && exit 1; }
}

# Gives the client an address that node1 serves.
of_node1() {
    local from
    for from in $(seq 10 40); do
        ip -n client route replace "$VIP/32" dev eth0 src "10.77.0.$from"
        ! ip netns exec client timeout 10 bash /client "$VIP" 0 || return 0
    done
    return 1
}

# A client that node1 serves: it stays for a while, and tells what it got then.
connect() {
    cat >/client <<-'END'
	exec 3<>"/dev/tcp/$1/8080"
	read -r -t 5 node <&3
	[ "$node" = node1 ] || exit 1
	sleep "$2"
	echo still here >&3
	read -r -t 5 answer <&3
	[ "$2" = 0 ] || /tell "the client got: $answer"
	END
    await of_node1
    beside --property=NetworkNamespacePath=/run/netns/client bash /client "$VIP" "$STAYS"
    sleep 1
}

units
wire
configure
systemctl start docker farmd farm-applications
of_node2 farmd --config /etc/farm/node2.toml
eval "of_node2 $(serve node2)"
await farmctl version
farmctl cluster init --name test
farmctl cluster profile virtual
farmctl node invite | farmctl --socket /run/farm2/farmd.sock node join 10.77.0.1 --token -
module
lives_on
connect
