//! Virtual IPs and services.

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};

use farm_core::event::protocol_name;
use farm_core::id::FeatureLevel;
use farm_core::model::{
    Criterion, Mode, ModuleKind, NoVlan, Ports, Protocol, Service, ServiceSettings, VirtualIp, Vlan,
    is_unicast, services_overlap,
};
use farm_core::routed::{Attract, Replies, Routing};
use farm_core::state::ClusterState;
use farm_core::{Problem, fact, limits};

use crate::finding::write_as;
use crate::reader::{At, Reader, Table};

/// A virtual IP as it is declared.
struct Declared {
    vip: VirtualIp,
    mode: Mode,
    routing: Option<Routing>,
    interface: Option<String>,
    line: u32,
}

/// The tables `[[vip]]` and `[[service]]` of a definition.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TrafficTables {
    /// The virtual IPs, in the order of their tables.
    pub(crate) vips: Vec<VirtualIp>,
    /// For each service, the index of its table. It is empty if the services are implied.
    pub(crate) services: Vec<usize>,
    /// The interfaces that are named for them.
    pub(crate) interfaces: BTreeMap<VirtualIp, String>,
    /// Some ports are written or implied in a way that earlier versions cannot read.
    pub(crate) has_port_sets: bool,
}

impl TrafficTables {
    /// Gives each of `services` the link of its virtual IP in `state`.
    ///
    /// # Errors
    /// A named interface does not fit, or several links could be meant.
    pub fn place(&self, state: &ClusterState, services: &mut [(Service, Mode)]) -> Result<(), Problem> {
        let (needed, level) = (FeatureLevel::ADDRESSES, state.level);
        if !self.interfaces.is_empty() && level < needed {
            let fact = fact!(
                "vip_interface_needs_level",
                "the key interface of [[vip]] needs feature level {needed}, but the cluster uses {level}: finish the upgrade, or remove the key",
                needed,
                level
            );
            return Err(Problem::new("level_not_final", fact, "farmctl cluster finalize"));
        }
        for (service, _) in services.iter_mut().filter(|(_, mode)| *mode != Mode::Routed) {
            let interface = self.interfaces.get(&service.vip).map(String::as_str);
            service.settings.link_address = state.link_address(service.vip, interface)?;
        }
        Ok(())
    }
}

/// The services with the modes of their virtual IPs.
pub(crate) fn read<'t>(
    reader: &mut Reader<'t>,
    root: &mut Table<'t>,
    kind: Option<ModuleKind>,
) -> (Vec<(Service, Mode)>, TrafficTables) {
    let vips = reader.tables(root, "vip", limits::VIPS);
    let services = reader.tables(root, "service", limits::SERVICES);
    if kind.is_some_and(|kind| !kind.has_traffic()) {
        let lines = vips.iter().map(|t| ("[[vip]]", t.line));
        for (head, line) in lines.chain(services.iter().map(|t| ("[[service]]", t.line))) {
            let fact = fact!(
                "light_with_traffic",
                "a light module cannot have {table}: Farm only supervises its application",
                table = head
            );
            reader.found.line(
                line,
                fact,
                fact!("remove_or_make_farm", "remove it, or write kind = \"farm\""),
            );
        }
        return (Vec::new(), TrafficTables::default());
    }
    let all = vips.len();
    let vips: Vec<Declared> = vips.into_iter().filter_map(|table| read_vip(reader, table, kind)).collect();
    check_distinct(reader, &vips);
    // With a virtual IP that was not understood, nothing can be said about services that name none.
    let whole = vips.len() == all;
    let mut tables = TrafficTables { vips: vips.iter().map(|v| v.vip).collect(), ..TrafficTables::default() };
    tables.interfaces = vips.iter().filter_map(|v| Some((v.vip, v.interface.clone()?))).collect();
    // Where one server has all clients, the address can belong to it like any other.
    if services.is_empty() && kind.is_some_and(|kind| kind != ModuleKind::Farm) {
        tables.has_port_sets = !vips.is_empty();
        return (vips.iter().flat_map(whole_address).collect(), tables);
    }
    let (written, mut services, mut all_read) = (services, Vec::new(), true);
    for (index, table) in written.into_iter().enumerate() {
        let read = read_service(reader, table, &vips, whole);
        all_read &= read.is_some();
        let (more, is_set) = read.unwrap_or_default();
        services.extend(more);
        tables.services.resize(services.len(), index);
        tables.has_port_sets |= is_set;
    }
    check_services(reader, &services);
    if all_read {
        check_used(reader, &services, &vips);
    }
    let deliver = |service: Service| Some(vips.iter().find(|v| v.vip == service.vip)?.deliver(service));
    (services.into_iter().filter_map(|s| deliver(s.value)).collect(), tables)
}

impl Declared {
    /// Gives `service` the routing and the mode of this virtual IP.
    fn deliver(&self, mut service: Service) -> (Service, Mode) {
        service.settings.routing = self.routing;
        (service, self.mode)
    }
}

fn whole_address(declared: &Declared) -> [(Service, Mode); 2] {
    let service = |protocol| Service::new((declared.vip, protocol, Ports::ALL), Criterion::default().into());
    [Protocol::Tcp, Protocol::Udp].map(|protocol| declared.deliver(service(protocol)))
}

fn read_vip<'t>(reader: &mut Reader<'t>, mut table: Table<'t>, kind: Option<ModuleKind>) -> Option<Declared> {
    let line = table.line;
    reader.need(&table, "address", "\"192.0.2.10\"");
    let ip = read_address(reader, &mut table, "address", "[[vip]] address");
    let vlan = read_vlan(reader, &mut table, "[[vip]]");
    let named = table.contains("mode");
    let modes = [("directed", Mode::Directed), ("flood", Mode::Flood), ("routed", Mode::Routed)];
    let mode = reader.choice(&mut table, "mode", &modes);
    let mode = if named { mode } else { Some(Mode::Directed) };
    let interface = reader.text(&mut table, "interface").map(|name| name.value);
    let is_placed = interface.is_some() || vlan.is_ok_and(|vlan| vlan.is_some_and(|vlan| !vlan.is_none()));
    let routing = read_routing(reader, &mut table, (mode, kind), is_placed);
    reader.finish(table);
    let ip = ip?;
    if !is_unicast(ip.value) {
        let fact = fact!(
            "declared_vip_not_unicast",
            "{ip} cannot be a virtual IP: it is not a unicast address",
            ip = ip.value
        );
        reader.found.line(
            ip.line,
            fact,
            fact!("choose_client_address", "choose an unused address in a subnet of the clients"),
        );
        return None;
    }
    let vlan = vlan.ok()?.unwrap_or(Vlan::NONE);
    Some(Declared { vip: VirtualIp { ip: ip.value, vlan }, mode: mode?, routing, interface, line })
}

/// `attract` and `replies`; `None` unless the mode is routed. `is_placed`: the table names a VLAN or an interface.
fn read_routing<'t>(
    reader: &mut Reader<'t>,
    table: &mut Table<'t>,
    (mode, kind): (Option<Mode>, Option<ModuleKind>),
    is_placed: bool,
) -> Option<Routing> {
    let (line, is_named) = (table.line, table.contains("attract") || table.contains("replies"));
    let attract = reader.choice(
        table,
        "attract",
        &[Attract::Route, Attract::Script, Attract::None].map(|a| (a.name(), a)),
    );
    let replies = reader.choice(table, "replies", &[Replies::Any, Replies::Holder].map(|r| (r.name(), r)));
    let routing = Routing { attract: attract.unwrap_or_default(), replies: replies.unwrap_or_default() };
    if mode? != Mode::Routed {
        if is_named {
            let fact = fact!("routing_needs_mode", "attract and replies are only for the mode routed");
            reader.found.line(
                line,
                fact,
                fact!("write_routed", "write mode = \"routed\", or remove these keys"),
            );
        }
        return None;
    }
    if is_placed {
        let fact = fact!("routed_in_vlan", "a routed address cannot have a VLAN or an interface");
        reader.found.line(line, fact, fact!("remove_key", "remove {key}", key = "vlan, interface"));
    }
    if routing.replies == Replies::Holder && kind.is_some_and(|kind| kind != ModuleKind::Mirror) {
        let fact = fact!("holder_replies_need_mirror", "replies = \"holder\" is only for mirrors");
        reader.found.line(line, fact, fact!("remove_key", "remove {key}", key = "replies"));
    }
    Some(routing)
}

fn read_address<'t>(
    reader: &mut Reader<'t>,
    table: &mut Table<'t>,
    key: &'static str,
    named: &str,
) -> Option<At<IpAddr>> {
    let text = reader.text(table, key)?;
    match text.value.parse() {
        Ok(ip) => Some(At { value: ip, line: text.line }),
        Err(_) => {
            let fact = fact!(
                "address_invalid",
                "{key} = {value} is not an IP address",
                key = named,
                value = format!("{:?}", text.value)
            );
            reader.found.line(text.line, fact, write_as(key, "192.0.2.10"));
            None
        }
    }
}

/// The VLAN, if one is given; an error if it is invalid.
fn read_vlan<'t>(reader: &mut Reader<'t>, table: &mut Table<'t>, head: &str) -> Result<Option<Vlan>, ()> {
    let named = table.contains("vlan");
    let Some(text) = reader.word(table, "vlan") else { return if named { Err(()) } else { Ok(None) } };
    text.value.parse().map(Some).map_err(|error: NoVlan| {
        let fact = fact!(
            "vlan_invalid",
            "{table} vlan = {value}: {error}",
            table = head,
            value = format!("{:?}", text.value),
            error
        );
        reader.found.line(
            text.line,
            fact,
            fact!("write_vlan", "write it as vlan = 30, or vlan = \"100.30\""),
        );
    })
}

fn check_distinct(reader: &mut Reader<'_>, vips: &[Declared]) {
    let mut seen = BTreeSet::new();
    for declared in vips {
        if !seen.insert(declared.vip) {
            let fact = fact!("vip_declared_twice", "virtual IP {vip} is declared twice", vip = declared.vip);
            reader.found.line(declared.line, fact, fact!("keep_one", "keep one of them"));
        }
    }
}

/// One service for each entry of `port`, and whether that key is more than a number.
fn read_service<'t>(
    reader: &mut Reader<'t>,
    mut table: Table<'t>,
    vips: &[Declared],
    whole: bool,
) -> Option<(Vec<At<Service>>, bool)> {
    let line = table.line;
    let named = table.contains("vip");
    let ip = read_address(reader, &mut table, "vip", "[[service]] vip");
    let vlan = read_vlan(reader, &mut table, "[[service]]");
    reader.need(&table, "protocol", "\"tcp\"");
    let protocols = [("tcp", Protocol::Tcp), ("udp", Protocol::Udp)];
    let protocol = reader.choice(&mut table, "protocol", &protocols);
    reader.need(&table, "port", "80");
    let ports = reader.ports(&mut table, "port");
    let settings = read_settings(reader, &mut table);
    reader.finish(table);
    if named && ip.is_none() {
        return None;
    }
    let vip = choose(reader, vips, whole, (ip, vlan.ok()?, line))?;
    let (protocol, settings, (ports, is_set)) = (protocol?, settings?, ports?);
    let service = |port: At<Ports>| At {
        value: Service { vip, protocol, port: port.value, settings },
        line: if is_set { port.line } else { line },
    };
    Some((ports.into_iter().map(service).collect(), is_set))
}

fn read_settings<'t>(reader: &mut Reader<'t>, table: &mut Table<'t>) -> Option<ServiceSettings> {
    let named = table.contains("criterion");
    let criteria = [Criterion::SourceAddress, Criterion::SourcePort, Criterion::SourceNetwork];
    let criterion = reader.choice(table, "criterion", &criteria.map(|c| (c.name(), c)));
    Some(if named { criterion? } else { Criterion::default() }.into())
}

/// The virtual IP that a service means: by its address and VLAN, as far as they are named.
fn choose(
    reader: &mut Reader<'_>,
    vips: &[Declared],
    whole: bool,
    (ip, vlan, line): (Option<At<IpAddr>>, Option<Vlan>, u32),
) -> Option<VirtualIp> {
    let line = ip.as_ref().map_or(line, |ip| ip.line);
    let ip = ip.map(|ip| ip.value);
    let meant: BTreeSet<VirtualIp> = vips
        .iter()
        .map(|declared| declared.vip)
        .filter(|vip| ip.is_none_or(|ip| vip.ip == ip) && vlan.is_none_or(|vlan| vip.vlan == vlan))
        .collect();
    if !whole && (meant.is_empty() || ip.is_none()) {
        return None;
    }
    if meant.len() == 1 {
        return meant.first().copied();
    }
    let key = if ip.is_some() { "vlan" } else { "vip" };
    let count = meant.len();
    let named = match (ip, vlan) {
        (Some(ip), None) => ip.to_string().into(),
        (Some(ip), Some(vlan)) => VirtualIp { ip, vlan }.to_string().into(),
        (None, Some(vlan)) => format!("vlan {vlan}").into(),
        (None, None) => fact!("the_service", "the service"),
    };
    match count {
        0 if ip.is_none() && vlan.is_none() => {
            let fact = fact!("service_without_vip", "[[service]] has no virtual IP: none is declared");
            reader.found.line(line, fact, fact!("declare_vip", "declare one with [[vip]]"));
        }
        0 => {
            let known: Vec<String> = vips.iter().map(|declared| declared.vip.to_string()).collect();
            let known =
                if known.is_empty() { fact!("no_declared_vip", "none") } else { known.join(", ").into() };
            let fact = fact!(
                "vip_undeclared",
                "{vip} is not a virtual IP of this module (declared: {known})",
                vip = named,
                known
            );
            reader.found.line(
                line,
                fact,
                fact!("declare_or_use_vip", "declare it with [[vip]], or use a declared one"),
            );
        }
        _ => {
            let fact = fact!(
                "vip_ambiguous",
                "[[service]]: {what} can mean {count} virtual IPs",
                what = named,
                count
            );
            reader.found.line(line, fact, fact!("name_vip", "name one with {key} = …", key));
        }
    }
    None
}

fn check_services(reader: &mut Reader<'_>, services: &[At<Service>]) {
    if let Some(extra) = services.get(limits::SERVICES) {
        let fact = fact!(
            "too_many_ports",
            "{count} ports and ranges; the limit is {most}",
            count = services.len(),
            most = limits::SERVICES
        );
        reader.found.line(extra.line, fact, fact!("use_port_range", "write a range, which counts as one"));
        return;
    }
    for (index, At { value: service, line }) in services.iter().enumerate() {
        let overlaps = |other: &&At<Service>| services_overlap(&other.value.key(), &service.key());
        let Some(other) = services[..index].iter().find(overlaps) else { continue };
        let (vip, protocol, port) = (service.vip, protocol_name(service.protocol), service.port);
        if other.value.port == port {
            let fact = fact!(
                "service_declared_twice",
                "service {vip} {protocol} port {port} is declared twice",
                vip,
                protocol,
                port
            );
            reader.found.line(*line, fact, fact!("keep_one", "keep one of them"));
        } else {
            let fact = fact!(
                "declared_ports_overlap",
                "service {vip} {protocol} port {port} overlaps port {other} in line {line}",
                vip,
                protocol,
                port,
                other = other.value.port,
                line = other.line
            );
            reader.found.line(*line, fact, fact!("name_port_once", "name each port only once"));
        }
    }
}

/// A virtual IP exists with its services only.
fn check_used(reader: &mut Reader<'_>, services: &[At<Service>], vips: &[Declared]) {
    let used: BTreeSet<VirtualIp> = services.iter().map(|service| service.value.vip).collect();
    for declared in vips.iter().filter(|declared| !used.contains(&declared.vip)) {
        let fact = fact!("vip_without_service", "virtual IP {vip} has no service", vip = declared.vip);
        reader.found.line(
            declared.line,
            fact,
            fact!("add_service", "add a [[service]] for it, or remove it"),
        );
    }
}
