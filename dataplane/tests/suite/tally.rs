//! The program counts connection attempts for each service, and forwarded packets for each peer.

use farm_common::tally::{PeerCounts, ServiceCounts, Tally};
use farm_common::verdict::{Mode, Phase};

use crate::program_support::{Kernel, VIP, datagram, in_namespace, node_mac, port, segment, segment6, table};

const ME: u8 = 1;
const OTHER: u8 = 2;
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;

fn counted(owner: u8, frames: &[Vec<u8>]) -> Tally {
    in_namespace(|| {
        let mut kernel = Kernel::load(port(ME));
        kernel.publish(&table(ME, Mode::Directed, Phase::Stable, 0, owner));
        frames.iter().for_each(|frame| drop(kernel.run(frame)));
        kernel.tally()
    })
}

#[test]
fn attempts_repeats_and_completions_are_counted_for_their_service() {
    let to = node_mac(ME);
    let flows = [(1000, SYN), (1000, SYN), (1000, ACK), (1000, ACK), (1001, SYN), (1002, ACK)];
    let mut frames: Vec<Vec<u8>> =
        flows.iter().map(|(from, flags)| segment(to, *from, *flags, 1, 1)).collect();
    frames.extend([datagram(VIP.into(), to, 1000), segment6(to, 1001, SYN, 1, 0)]);
    let expected = [
        ServiceCounts { packets: 6, bytes: 240, attempts: 2, repeats: 1, completions: 1 },
        ServiceCounts { packets: 1, bytes: 32, ..ServiceCounts::default() },
        ServiceCounts { packets: 1, bytes: 60, attempts: 1, ..ServiceCounts::default() },
        ServiceCounts::default(),
    ];
    assert_eq!(counted(ME, &frames).services[..4], expected);
}

#[test]
fn forwarded_packets_are_counted_at_both_ends() {
    let direct = segment(node_mac(ME), 1000, SYN, 1, 0);
    let sender = counted(OTHER, std::slice::from_ref(&direct));
    assert_eq!(sender.peers[usize::from(OTHER)], PeerCounts { forwarded: 1, received: 0 });
    assert_eq!(sender.services[0], ServiceCounts::default());
    let mut forwarded = direct.clone();
    forwarded[6..12].copy_from_slice(&node_mac(OTHER));
    let receiver = counted(ME, &[direct, forwarded]);
    assert_eq!(receiver.peers[usize::from(OTHER)], PeerCounts { forwarded: 0, received: 1 });
}
