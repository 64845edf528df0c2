//! nftables can forward the frames that the filter passes, as the hop needs. On some kernels, such as Linux 6.12.117,
//! that depends on how the program was loaded. `scripts/test-kernel.sh` runs these tests on stock kernels too.

use std::net::UdpSocket;
use std::time::Duration;

use farm_dataplane::attach::{Filter, Options, PortConfig, XdpMode};

use crate::attach_support::{CLIENT, INTERFACE, NODE, PEER_MAC, PORT, Wire};

/// Whether a datagram returns to the client through a `fwd` rule behind the filter.
fn forwards(wire: &Wire) -> bool {
    wire.on_node(&format!(
        "nft table netdev echo {{ chain back {{ type filter hook ingress device {INTERFACE} priority 0; \
         ip daddr {NODE} ip saddr set {NODE} ip daddr set {CLIENT} ether daddr set 02:00:00:00:00:02 fwd to {INTERFACE}; }}; }}"
    ));
    let socket = wire.client.run(|| UdpSocket::bind((CLIENT, PORT))).unwrap().unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(2))).unwrap();
    socket.send_to(b"x", (NODE, PORT)).unwrap();
    socket.recv(&mut [0]).is_ok()
}

#[test]
fn frames_are_forwarded_in_generic_mode() {
    let wire = Wire::new();
    let (filter, _) = wire.take_up(1);
    assert!(forwards(&wire));
    assert!(!filter.loses_headers(wire.port().ifindex));
}

#[test]
fn with_mixed_modes_the_filter_knows_whether_frames_are_forwarded() {
    let wire = Wire::new();
    wire.on_node("ip link add card address 02:00:00:00:00:03 type veth");
    let ifindex = wire.inside(|| nix::net::if_::if_nametoindex("card").unwrap());
    let card = PortConfig::untagged(ifindex, "card", PEER_MAC, 1);
    let native = Options { ports: vec![card.clone()], mode: XdpMode::Native, ..wire.options(1) };
    let mixed = Options { ports: vec![wire.port(), card], ..wire.options(1) };
    let (mut filter, _) = wire.inside(|| Filter::take_up(&native)).unwrap();
    wire.inside(|| filter.set_ports(&mixed)).unwrap();
    assert_eq!(forwards(&wire), !filter.loses_headers(wire.port().ifindex));
    assert!(!filter.loses_headers(ifindex));
}
