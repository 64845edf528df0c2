//! The source of UDP answers. Needs root.

use std::collections::BTreeSet;
use std::net::{IpAddr, UdpSocket};
use std::process::Command;
use std::time::Duration;

use farm_dataplane::answers::AnswerTable;
use farm_dataplane::netns::NetNs;

const PORT: u16 = 5300;
/// An own address of the server and two virtual IPs, for each family.
const ADDRESSES: [[&str; 3]; 2] =
    [["10.0.0.1", "10.0.0.100", "10.0.0.101"], ["fd77::1", "fd77::100", "fd77::101"]];

fn run(program: &str, arguments: &str) -> String {
    let output = Command::new(program).args(arguments.split(' ')).output().unwrap();
    assert!(output.status.success(), "{program} {arguments}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Runs `test` for each family, with its addresses and a server on all addresses.
fn with_server(test: impl Fn([IpAddr; 3], &Exchange) + Sync) {
    let each_family = || {
        run("ip", "link set lo up");
        for address in ADDRESSES.as_flattened() {
            let nodad = if address.contains(':') { " nodad" } else { "" };
            run("ip", &format!("address add {address} dev lo{nodad}"));
        }
        let server = UdpSocket::bind(("::", PORT)).unwrap();
        for addresses in ADDRESSES.map(|family| family.map(|address| address.parse::<IpAddr>().unwrap())) {
            let client = UdpSocket::bind((addresses[0], 0)).unwrap();
            test(addresses, &Exchange { server: &server, client });
        }
    };
    NetNs::create().unwrap().run(each_family).unwrap();
}

struct Exchange<'a> {
    server: &'a UdpSocket,
    client: UdpSocket,
}

impl Exchange<'_> {
    /// Asks at `to`, and returns the source of the answer. `meanwhile` runs before the server answers.
    fn ask(&self, to: IpAddr, meanwhile: impl FnOnce()) -> IpAddr {
        for socket in [self.server, &self.client] {
            socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        }
        self.client.send_to(b"?", (to, PORT)).unwrap();
        let (_, asker) = self.server.recv_from(&mut [0]).unwrap();
        meanwhile();
        self.server.send_to(b"!", asker).unwrap();
        self.client.recv_from(&mut [0]).unwrap().1.ip()
    }
}

#[test]
fn an_answer_comes_from_the_address_that_was_asked_last() {
    let table = AnswerTable::beside("farm");
    with_server(|[own, first, second], exchange| {
        assert_eq!(exchange.ask(first, || ()), own, "without the table");
        table.ensure(&[first, second].into()).unwrap();
        for asked in [first, own, second, first, second, own] {
            assert_eq!(exchange.ask(asked, || ()), asked);
        }
    });
}

#[test]
fn a_change_of_the_table_keeps_its_clients() {
    let table = AnswerTable::beside("farm");
    with_server(|[own, first, second], exchange| {
        table.ensure(&[first, second].into()).unwrap();
        assert_eq!(exchange.ask(first, || table.ensure(&[first].into()).unwrap()), first);
        assert_eq!(exchange.ask(second, || ()), own);

        run("nft", "flush chain inet farm_udp answers");
        assert_eq!(exchange.ask(first, || table.ensure(&[first].into()).unwrap()), first);
        let handles = || run("nft", "-a list chain inet farm_udp answers");
        let before = handles();
        table.ensure(&[first].into()).unwrap();
        assert_eq!(handles(), before, "a complete table is left alone");

        table.ensure(&BTreeSet::new()).unwrap();
        assert_eq!(run("nft", "list tables"), "");
    });
}
