//! The nftables tables around the hop. Needs root.

use std::process::Command;

use farm_dataplane::hop::{HopRules, HopTables};
use farm_dataplane::netns::NetNs;

fn run(line: &str) -> String {
    let output = Command::new("sh").args(["-c", line]).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn the_tables_are_replaced_only_if_they_differ() {
    let test = || {
        run("ip link add eth0 type veth peer name farm-hop");
        let rules = HopRules {
            ifindex: 2,
            mac: [2, 0, 0, 0, 0, 1],
            port: 7602,
            interfaces: vec![("eth0".into(), 3)],
            members: [[10, 0, 0, 1].into(), [10, 0, 1, 1].into()].into(),
            vips: ["203.0.113.10", "2001:db8::10"].map(|vip| vip.parse().unwrap()).into(),
            mtu: 1500,
        };
        // A table that was replaced has a new handle.
        let (tables, listing) = (HopTables::beside("farm"), || run("nft --handle list ruleset"));
        assert!(!tables.remove().unwrap());
        tables.ensure(&rules).unwrap();
        let first = listing();
        assert!(first.contains("set 1410") && first.contains("set 1390"), "{first}");
        tables.ensure(&rules).unwrap();
        assert_eq!(listing(), first);
        run("nft flush chain netdev farm_hop entry0");
        tables.ensure(&rules).unwrap();
        assert!(listing().contains("fwd to"));
        tables.ensure(&HopRules { mtu: 1400, ..rules }).unwrap();
        assert!(listing().contains("set 1310"));
        assert!(tables.remove().unwrap());
        assert_eq!(listing(), "");
    };
    NetNs::create().unwrap().run(test).unwrap();
}
