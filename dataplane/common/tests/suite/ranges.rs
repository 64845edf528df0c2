//! The search for a range finds what a plain list has.

use std::collections::BTreeSet;
use std::net::IpAddr;

use farm_common::flow::Address;
use farm_common::image::{ImageError, SlotBuilder};
use farm_common::layout::SERVICES;
use farm_common::table::FillError;
use farm_common::verdict::{Criterion, Mode};
use proptest::collection::btree_set;
use proptest::prelude::*;

fn address(vip: usize) -> IpAddr {
    [10, 0, 0, vip as u8].into()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// The ranges take turns between two virtual IPs and two protocols.
    #[test]
    fn a_port_is_in_its_range_unless_it_is_excluded(
        bounds in btree_set(prop_oneof![1u16..600, 65_000u16..], 2..=2 * SERVICES),
        excluded in btree_set((prop::sample::select(&[6u8, 17][..]), 1u16..600), 0..300),
    ) {
        let bounds: Vec<u16> = bounds.into_iter().collect();
        let ranges: Vec<_> =
            bounds.as_chunks::<2>().0.iter().enumerate().map(|(i, pair)| (i % 2, [6u8, 17][i / 2 % 2], pair[0], pair[1])).collect();
        let mut builder = SlotBuilder::new(1, 1, 1, [0; 2]).unwrap();
        let ids = [0, 1].map(|vip| builder.vip(address(vip), 0, 0, Mode::Directed, [0; 6]).unwrap());
        for (vip, protocol, first, last) in &ranges {
            builder.range(ids[*vip], *protocol, (*first, *last), Criterion::SourcePort).unwrap();
        }
        excluded.iter().for_each(|(protocol, port)| builder.exclude(*protocol, *port));
        let image = builder.finish().unwrap();
        let edges = bounds.iter().flat_map(|port| [port - 1, *port, port.wrapping_add(1)]);
        for port in edges.chain(excluded.iter().map(|(_, port)| *port)).collect::<BTreeSet<u16>>() {
            for (vip, protocol) in [(0, 6), (0, 17), (1, 6), (1, 17), (1, 1)] {
                let listed = ranges.iter().position(|r| (r.0, r.1) == (vip, protocol) && (r.2..=r.3).contains(&port));
                let found = image.range(image.vip(0, &Address::from(address(vip))).unwrap(), protocol, port);
                prop_assert_eq!(
                    found.map(|served| (usize::from(served.counter), served.criterion)),
                    listed.filter(|_| !excluded.contains(&(protocol, port))).map(|i| (i, u8::from(Criterion::SourcePort)))
                );
            }
        }
    }
}

#[test]
fn ranges_that_share_a_port_are_refused() {
    let mut builder = SlotBuilder::new(1, 1, 1, [0; 2]).unwrap();
    let vip = builder.vip(address(0), 0, 0, Mode::Directed, [0; 6]).unwrap();
    for ports in [(10, 20), (20, 30)] {
        builder.range(vip, 6, ports, Criterion::SourcePort).unwrap();
    }
    assert_eq!(builder.finish().unwrap_err(), ImageError::Fill("ranges of ports", FillError::Duplicate));
}
