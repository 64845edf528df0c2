//! The program serves ranges of ports.

use std::net::IpAddr;

use farm_common::flow::Address;
use farm_common::image::Image;
use farm_common::memory::ServiceKey;
use farm_common::ranges::Range;
use farm_common::table::Served;
use farm_common::verdict::{Criterion, Mode, Phase};

use crate::program_support::{Kernel, VIP, in_namespace, node_mac, port, segment, table};

const ME: u8 = 1;
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;
const COUNTER: u8 = 9;

/// The usual table, and TCP 1000 to 1999 without 1500. Many other ranges make the search take all its steps.
fn with_ranges(phase: Phase, previous: u8, current: u8) -> Image {
    let mut image = table(ME, Mode::Directed, phase, previous, current);
    let vip = image.vip(0, &Address::from(IpAddr::V4(VIP))).unwrap().id;
    let served = Served { criterion: Criterion::SourceAddress.into(), counter: COUNTER };
    let mut ranges = vec![Range::service(vip, 6, (1000, 1999), served), Range::excluded(6, 1500)];
    ranges.extend((1..=600).map(|port| Range::service(vip, 17, (2 * port, 2 * port + 1), Served::default())));
    image.place_ranges(&mut ranges).unwrap();
    image
}

fn to_port(kernel: &Kernel, service: u16, flags: u8) -> &'static str {
    let mut frame = segment(node_mac(ME), 40_000, flags, 1, 1);
    frame[36..38].copy_from_slice(&service.to_be_bytes());
    kernel.run(&frame).action
}

#[test]
fn a_range_is_one_service_without_its_excluded_ports() {
    in_namespace(|| {
        let mut kernel = Kernel::load(port(ME));
        kernel.publish(&with_ranges(Phase::Stable, 0, ME));
        let passed = [0, 80, 81, 999, 1000, 1499, 1500, 1501, 1999, 2000, u16::MAX]
            .into_iter()
            .filter(|port| to_port(&kernel, *port, SYN) == "pass");
        assert_eq!(passed.collect::<Vec<_>>(), [80, 1000, 1499, 1501, 1999]);
        assert_eq!(kernel.tally().services[usize::from(COUNTER)].packets, 4);
    });
}

#[test]
fn the_flows_of_ranges_are_remembered_under_one_key() {
    in_namespace(|| {
        let mut kernel = Kernel::load(port(ME));
        kernel.remember(6, ServiceKey::RANGES, port(ME));
        kernel.publish(&with_ranges(Phase::Stable, 0, ME));
        for service in [80, 1234] {
            assert_eq!([SYN, ACK].map(|flags| to_port(&kernel, service, flags)), ["pass"; 2]);
        }
        kernel.publish(&with_ranges(Phase::Activate, ME, 2));
        assert_eq!([1234, 1235, 80].map(|service| to_port(&kernel, service, ACK)), ["pass", "tx", "tx"]);
    });
}
