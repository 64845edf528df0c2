//! Policy rules for a virtual IP that both hosts have.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, TcpListener};

use farm_core::model::Protocol;
use farm_host::policy::{Policy, Route, Rule, Selector};
use farm_host::{Netlink, address};
use socket2::{Domain, Socket, Type};

use crate::namespace::{CABLE, Lab, NODE_IP, NODE_IP6, PATIENCE, VIP, VIP6, run, setting};

/// Only the peer listens on these.
const PORTS: [u16; 2] = [80, 81];

/// Whether a connection from `from` to `to` reaches the peer. The node refuses it.
fn reaches_peer(from: Option<SocketAddr>, to: SocketAddr) -> bool {
    let socket = Socket::new(Domain::for_address(to), Type::STREAM, None).unwrap();
    from.inspect(|from| socket.bind(&(*from).into()).unwrap());
    match socket.connect_timeout(&to.into(), PATIENCE) {
        Ok(()) => true,
        Err(error) if error.kind() == std::io::ErrorKind::ConnectionRefused => false,
        Err(error) => panic!("{from:?} to {to}: {error}"),
    }
}

#[test]
fn rules_send_only_their_packets_to_the_network() {
    let lab = Lab::dual();
    let _listeners = lab.in_peer(|| {
        setting("ipv4/conf/all/arp_announce", "2");
        PORTS.map(|port| TcpListener::bind(("::", port)).unwrap())
    });
    setting("ipv4/conf/all/rp_filter", "1");
    for (vip, own, family) in
        [(IpAddr::V4(VIP), IpAddr::V4(NODE_IP), "-4"), (VIP6.into(), NODE_IP6.into(), "-6")]
    {
        let add = || run(async { address::add_virtual(&Netlink::open().unwrap(), vip).await.unwrap() });
        lab.in_peer(add);
        add();
        lab.node.ip(&format!("neighbour add {vip} lladdr 02:00:00:00:00:02 dev {CABLE}"));
        lab.node.ip(&format!("{family} rule add priority 0 fwmark 7 lookup 7"));
        let listed = || lab.node.ip(&format!("{family} rule"));
        let before = listed();
        let set = |selectors: &[Selector]| {
            let rule = |selector: &Selector| Rule { to: vip, protocol: Protocol::Tcp, selector: *selector };
            let rules: BTreeSet<Rule> = selectors.iter().map(rule).collect();
            let routes =
                BTreeMap::from([(vip, Route { interface: CABLE.into(), from: own, via_gateway: false })]);
            run(async {
                let policy = Policy::open("farm").unwrap();
                policy.set(&rules, &routes).await.unwrap();
                assert_eq!(policy.rules().await.unwrap(), rules);
                assert!(Policy::open("other").unwrap().rules().await.unwrap().is_empty());
            });
        };
        let ([service, other], source) =
            (PORTS.map(|port| SocketAddr::new(vip, port)), SocketAddr::new(own, 4000));

        set(&[Selector::Itself, Selector::Anyone((80, 80)), Selector::Address(own, Some((80, 80)))]);
        assert!(reaches_peer(None, service));
        assert!(!reaches_peer(None, other));
        assert!(!reaches_peer(Some(SocketAddr::new(vip, 0)), service));
        assert!(listed().ends_with(&before), "the other rules keep their order: {}", listed());

        set(&[Selector::Itself, Selector::Socket(source, 80)]);
        assert!(reaches_peer(Some(source), service));
        assert!(!reaches_peer(None, service));

        set(&[]);
        assert_eq!(listed(), before);
        assert!(!lab.node.ip(&format!("{family} route show table all")).contains("table 64018"));
    }
}
