//! A routed address is decided like a directed one, but forwarded through the hop, which only members may use.

use core::net::Ipv4Addr;

use farm_common::decide::Given;
use farm_common::hop::divert;
use farm_common::image::{Image, SlotBuilder};
use farm_common::judge::{Ingress, judge};
use farm_common::layout::{BUCKETS, Entry, HOP_LINK, Node, Port};
use farm_common::parse::Ethernet;
use farm_common::read::{First, Reading, read};
use farm_common::tally::Tally;
use farm_common::verdict::{Acceptance, BootTime, Course, Criterion, NodeIndex, Reason, Socket, Verdict};

const VIP: [u8; 4] = [203, 0, 113, 10];
const CLIENT: [u8; 4] = [198, 51, 100, 7];
const ROUTER: [u8; 6] = [2, 0, 0, 0, 9, 9];

fn mac(link: u8, node: u8) -> [u8; 6] {
    [2, 0, 0, 0, link, node]
}

/// The table of node 1, with two service links. Node 2 shares only the first one, and node 3 none.
fn table(owner: u8) -> Image {
    let mut table = SlotBuilder::new(1, 1, 1, [3, 4]).unwrap();
    let vip = table.routed_vip(Ipv4Addr::from(VIP).into(), 0, &[0, 1]).unwrap();
    table.service(vip, 17, 53, Criterion::SourceAddress).unwrap();
    for (link, node) in [(0, 1), (1, 1), (0, 2), (HOP_LINK, 1), (HOP_LINK, 2), (HOP_LINK, 3)] {
        table.node(link, node, Node { mac: mac(link, node), ..Node::default() }).unwrap();
    }
    for bucket in 0..BUCKETS {
        table.entry(0, bucket, Entry { current: owner, ..Entry::default() }).unwrap();
    }
    let mut image = table.finish().unwrap();
    image.head.deadline = 2;
    image
}

fn datagram(link: u8, from: [u8; 6]) -> Vec<u8> {
    let header = [8, 0, 0x45, 0, 0, 28, 0, 0, 0, 0, 64, 17, 0, 0];
    [&mac(link, 1)[..], &from, &header, &CLIENT, &VIP, &[0x9c, 0x40, 0, 53, 0, 8, 0, 0]].concat()
}

fn arp(link: u8) -> Vec<u8> {
    let header = [8, 6, 0, 1, 8, 0, 6, 4, 0, 1];
    [&mac(link, 1)[..], &ROUTER, &header, &ROUTER, &CLIENT, &[0; 6], &VIP].concat()
}

fn verdict(table: &Image, link: u8, frame: &[u8]) -> Verdict {
    let port = Port { mac: mac(link, 1), ..Port::default() };
    let env = Given { socket: Socket::None, now: BootTime(1) };
    judge(table, &Ingress { link, port: &port }, &Ethernet::parse(frame).unwrap(), frame, &env)
}

#[test]
fn every_service_link_forwards_to_a_node_of_another_subnet() {
    let table = table(3);
    for link in [0, 1] {
        let mut frame = datagram(link, ROUTER);
        assert_eq!(
            verdict(&table, link, &frame),
            Verdict::Forward { node: NodeIndex(3), course: Course::Owner }
        );
        divert(&table, NodeIndex(3), frame.as_mut_slice()).unwrap();
        assert_eq!(frame[..12], [mac(HOP_LINK, 3), mac(HOP_LINK, 1)].concat());
    }
    assert_eq!(verdict(&table, 2, &datagram(2, ROUTER)), Verdict::Pass);
}

#[test]
fn only_the_secret_mac_of_a_member_may_use_the_hop() {
    let mut table = table(1);
    let from = |table: &Image, sender| verdict(table, HOP_LINK, &datagram(HOP_LINK, sender));
    assert_eq!(from(&table, mac(HOP_LINK, 2)), Verdict::Accept(Acceptance::Owner));
    for stranger in [ROUTER, mac(0, 2), [0; 6]] {
        assert_eq!(from(&table, stranger), Verdict::Drop(Reason::WrongMac), "{stranger:?}");
    }
    table.head.deadline = 0;
    assert_eq!(from(&table, mac(HOP_LINK, 2)), Verdict::Drop(Reason::LeaseExpired));
}

#[test]
fn arp_is_answered_on_service_links_and_never_forwarded() {
    assert_eq!(verdict(&table(1), 0, &arp(0)), Verdict::Answer);
    assert_eq!(verdict(&table(2), 0, &arp(0)), Verdict::Drop(Reason::NotOwner));
    assert_eq!(verdict(&table(1), HOP_LINK, &arp(HOP_LINK)), Verdict::Drop(Reason::WrongMac));
}

/// The gateway may send a node's own probe back to it. The owner takes that for no client's packet, so it would seem lost.
#[test]
fn packets_on_the_hop_do_not_count_as_forwarded_on_the_link() {
    let (table, mut tally) = (table(2), Tally::default());
    for (link, sender) in [(0, ROUTER), (HOP_LINK, mac(HOP_LINK, 3))] {
        let (frame, mut reading) = (datagram(link, sender), Reading::default());
        let frame = frame.as_slice();
        let first = read(&table, link, &Ethernet::parse(frame).unwrap(), frame, &mut reading);
        assert!(matches!(first, First::Packet));
        tally.count_forwarded(&table, &reading, NodeIndex(2));
        tally.count_received(&table, &reading);
    }
    assert_eq!(tally.peers, Tally::default().peers);
}
