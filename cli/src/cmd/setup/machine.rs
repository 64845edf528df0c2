//! Chooses the address and interface of this machine for the cluster.

use std::net::{IpAddr, Ipv4Addr};

use serde::Deserialize;

use crate::error::Problem;
use crate::exit::Exit;

/// An IPv4 address of this machine.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Place {
    pub interface: String,
    pub ip: Ipv4Addr,
    pub prefix: u8,
    /// It comes from DHCP and may change.
    pub leased: bool,
}

impl Place {
    /// Its network in CIDR notation.
    pub fn network(&self) -> String {
        let mask = u32::MAX.checked_shl(32 - u32::from(self.prefix)).unwrap_or(0);
        format!("{}/{}", Ipv4Addr::from(u32::from(self.ip) & mask), self.prefix)
    }
}

/// An interface, as `ip -json address` prints it.
#[derive(Deserialize)]
struct Link {
    #[serde(default)]
    ifname: String,
    #[serde(default)]
    addr_info: Vec<Address>,
}

#[derive(Deserialize)]
struct Address {
    local: Option<IpAddr>,
    #[serde(default)]
    prefixlen: u8,
    #[serde(default)]
    scope: String,
    #[serde(default)]
    secondary: bool,
    #[serde(default)]
    dynamic: bool,
}

/// A route, as `ip -json route` prints it.
#[derive(Deserialize)]
struct Route {
    dev: Option<String>,
    #[serde(default)]
    metric: u32,
}

/// The usable addresses in the output of `ip -json address`, in its order. Other machines cannot reach those of `lo`.
pub(super) fn places(printed: &str) -> Result<Vec<Place>, serde_json::Error> {
    let links: Vec<Link> = serde_json::from_str(printed)?;
    let found = links.into_iter().flat_map(|Link { ifname, addr_info }| {
        addr_info.into_iter().filter_map(move |a| {
            let ip = a.local.and_then(|ip| if let IpAddr::V4(ip) = ip { Some(ip) } else { None })?;
            let usable = ifname != "lo" && a.scope == "global" && !a.secondary && a.prefixlen <= 32;
            usable.then(|| Place { interface: ifname.clone(), ip, prefix: a.prefixlen, leased: a.dynamic })
        })
    });
    Ok(found.collect())
}

/// The interface of the default route in the output of `ip -json route show default`.
pub(super) fn outward(printed: &str) -> Result<Option<String>, serde_json::Error> {
    let routes: Vec<Route> = serde_json::from_str(printed)?;
    Ok(routes.into_iter().filter(|route| route.dev.is_some()).min_by_key(|r| r.metric).and_then(|r| r.dev))
}

/// The address for the cluster: `ip`, or one on `interface`, or that of the default route, or the only one.
pub(super) fn choose(
    places: &[Place],
    outward: Option<&str>,
    ip: Option<Ipv4Addr>,
    interface: Option<&str>,
) -> Result<Place, Problem> {
    let wanted = |place: &&Place| match ip {
        Some(ip) => place.ip == ip,
        None => interface.is_none_or(|name| place.interface == name),
    };
    let fits: Vec<&Place> = places.iter().filter(wanted).collect();
    let on_the_way = fits.iter().find(|place| Some(place.interface.as_str()) == outward);
    match (on_the_way, fits.as_slice()) {
        (Some(place), _) => Ok((*place).clone()),
        (None, [only]) => Ok((*only).clone()),
        (None, []) => {
            let asked =
                ip.map(|ip| ip.to_string()).or_else(|| interface.map(|name| format!("an address on {name}")));
            let fact = match asked {
                None => "this server has no IPv4 address".to_owned(),
                Some(asked) => format!("this server does not have {asked}; it has {}", list(places)),
            };
            Err(Problem::new(Exit::Local, "address_unclear", fact, "ip -brief address"))
        }
        (None, several) => {
            let several: Vec<Place> = several.iter().map(|place| (*place).clone()).collect();
            let fact = format!(
                "this server has several addresses, but no default route to choose one: {}",
                list(&several)
            );
            Err(Problem::new(Exit::Usage, "address_unclear", fact, "farmctl setup --address IP"))
        }
    }
}

fn list(places: &[Place]) -> String {
    let each = places.iter().map(|place| format!("{} on {}", place.ip, place.interface));
    let each = each.collect::<Vec<_>>().join(", ");
    if each.is_empty() { "none".into() } else { each }
}

/// A valid node name from the host name `host`: its first label.
pub(super) fn name_of(host: &str) -> Option<String> {
    let label = host.trim().split('.').next().unwrap_or_default().to_ascii_lowercase();
    let legal = |c: char| if c.is_ascii_alphanumeric() { c } else { '-' };
    let label: String = label.chars().map(legal).collect();
    let label = label.trim_matches('-');
    match label.chars().next() {
        None => None,
        Some(_) if label == "localhost" => None,
        Some(first) if first.is_ascii_digit() => Some(format!("node-{label}")),
        Some(_) => Some(label.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // As iproute2 6.1 prints them; the second interface has a virtual IP of a predecessor, and the third is Docker's.
    const ADDRESSES: &str = r#"[
        {"ifindex":1,"ifname":"lo","flags":["LOOPBACK","UP"],"addr_info":[
            {"family":"inet","local":"127.0.0.1","prefixlen":8,"scope":"host","label":"lo"},
            {"family":"inet","local":"192.0.2.99","prefixlen":32,"scope":"global","label":"lo"}]},
        {"ifindex":2,"ifname":"ens3","flags":["UP"],"addr_info":[
            {"family":"inet","local":"192.0.2.11","prefixlen":26,"scope":"global","dynamic":true,"label":"ens3"},
            {"family":"inet","local":"192.0.2.12","prefixlen":26,"scope":"global","secondary":true,"label":"ens3"},
            {"family":"inet6","local":"fe80::1","prefixlen":64,"scope":"link"}]},
        {"ifindex":3,"ifname":"docker0","addr_info":[
            {"family":"inet","local":"172.17.0.1","prefixlen":16,"scope":"global","label":"docker0"}]},
        {},{"ifname":"ens4"}]"#;

    fn found() -> Vec<Place> {
        places(ADDRESSES).expect("JSON of ip")
    }

    #[test]
    fn the_address_is_that_of_the_default_route_unless_another_one_is_asked_for() {
        let routes = r#"[{"dst":"default","gateway":"172.17.0.9","dev":"docker0","metric":200},
            {"dst":"default","gateway":"192.0.2.1","dev":"ens3","metric":100},{"dst":"default","type":"blackhole"}]"#;
        let outward = outward(routes).expect("JSON of ip");
        let outward = outward.as_deref();
        let chosen = choose(&found(), outward, None, None).expect("one of them");
        assert_eq!((chosen.ip, chosen.leased), (Ipv4Addr::new(192, 0, 2, 11), true));
        assert_eq!(chosen.network(), "192.0.2.0/26");
        let asked = choose(&found(), outward, Some(Ipv4Addr::new(172, 17, 0, 1)), None).expect("it is there");
        assert_eq!(asked.interface, "docker0");
        assert_eq!(choose(&found(), outward, None, Some("docker0")).expect("it is there"), asked);
    }

    #[test]
    fn what_cannot_be_decided_is_said_with_what_there_is() {
        let several = choose(&found(), None, None, None).expect_err("two of them");
        assert!(several.fact.contains("192.0.2.11 on ens3, 172.17.0.1 on docker0"), "{}", several.fact);
        let missing = choose(&found(), None, None, Some("eth0")).expect_err("no such interface");
        assert!(
            missing.fact.contains("does not have an address on eth0; it has 192.0.2.11"),
            "{}",
            missing.fact
        );
        let none = choose(&[], None, None, None).expect_err("no address");
        assert!(none.fact.contains("no IPv4 address"), "{}", none.fact);
        assert_eq!(places("[]").expect("JSON"), []);
        assert_eq!(super::outward("[]").expect("JSON"), None);
    }

    #[test]
    fn a_host_name_becomes_the_name_of_a_node() {
        for (host, name) in [
            ("Web-01.example.org\n", Some("web-01")),
            ("APP_SERVER", Some("app-server")),
            ("3com", Some("node-3com")),
            ("localhost", None),
            ("localhost.localdomain", None),
            ("", None),
            ("-", None),
        ] {
            assert_eq!(name_of(host).as_deref(), name, "{host:?}");
        }
    }

    #[test]
    fn networks_of_any_size_have_a_first_address() {
        let place = |prefix| Place { interface: "a".into(), ip: [10, 1, 2, 3].into(), prefix, leased: false };
        assert_eq!([0, 8, 32].map(|p| place(p).network()), ["0.0.0.0/0", "10.0.0.0/8", "10.1.2.3/32"]);
    }
}
