//! The JSON format of `farmctl --json` and of the web page. Most objects are messages of `farm/v1/*.proto`, whose JSON
//! `farm-proto` derives; this crate adds `schema` and the objects that are not messages. Ids and counters are numbers;
//! bytes are lower-case hexadecimal; values of enumerations are the words that the command line accepts
//! (`source-address`, `tcp`, `fast`); what the answering node cannot know is `null`.

#![forbid(unsafe_code)]

mod archive;
mod event;
pub mod firewall;
pub mod goal;
mod live;
pub mod mirror;
pub mod standby;
mod state;
pub mod traffic;

use farm_proto::{json, v1};
use serde::Serialize;

pub use archive::{Archive, Manifest};
pub use event::median_time_ms;
pub use farm_proto::json::{hex, mac};
pub use live::Live;
pub use state::{Level, NodeState, Open, State};

/// Buckets of a module, which its nodes share.
pub const BUCKETS: u32 = 4096;

/// Version of the format. It increases if a field changes its meaning or is removed, not if one is added.
pub const SCHEMA: u32 = 1;

/// An object with the version of the format in front.
#[derive(Serialize)]
pub struct Stamped<'a, T> {
    schema: u32,
    #[serde(flatten)]
    body: &'a T,
}

impl<'a, T> Stamped<'a, T> {
    /// `body`, stamped.
    pub fn new(body: &'a T) -> Self {
        Self { schema: SCHEMA, body }
    }
}

/// The word for a value of an enumeration: its protobuf name without the prefix, in lower case with dashes.
macro_rules! words {
    ($($function:ident: $type:ident;)+) => { $(
        #[doc = concat!("The word for a [`v1::", stringify!($type), "`].")]
        #[must_use]
        pub fn $function(value: i32) -> String {
            json::word::<v1::$type>(value)
        }
    )+ };
}
words! {
    role: NodeRole;
    kind: ModuleKind;
    protocol: Protocol;
    criterion: Criterion;
    mode: Mode;
    profile: Profile;
    phase: Phase;
    doctor_level: DoctorLevel;
    tie_break_kind: TieBreakKind;
}

/// `node list`.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Nodes {
    /// As in `cluster status`.
    pub nodes: Vec<v1::NodeStatus>,
}

/// `module list`.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Modules {
    /// As in `cluster status`.
    pub modules: Vec<v1::ModuleStatus>,
}

/// `service list`.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Services {
    /// One per virtual IP, protocol and port.
    pub services: Vec<ServiceRow>,
}

/// A service with its module and mode.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct ServiceRow {
    /// Its module.
    pub module: String,
    /// The service.
    #[serde(flatten)]
    pub service: v1::Service,
    /// Delivery mode of its virtual IP.
    pub mode: String,
}

impl From<&v1::StatusResponse> for Services {
    fn from(status: &v1::StatusResponse) -> Self {
        let modules = status.modules.iter().filter_map(|m| m.module.as_ref());
        Self { services: modules.flat_map(rows).collect() }
    }
}

/// The port of a service, its range, or `all`.
#[must_use]
pub fn ports(service: &v1::Service) -> String {
    if service.ports.is_empty() { service.port.to_string() } else { service.ports.clone() }
}

/// The lowest and the highest port of a service.
#[must_use]
pub fn port_range(service: &v1::Service) -> std::ops::RangeInclusive<u32> {
    let bounds =
        service.ports.split_once('-').and_then(|(first, last)| first.parse().ok().zip(last.parse().ok()));
    match bounds {
        Some((first, last)) => first..=last,
        None if service.ports.is_empty() => service.port..=service.port,
        None => 1..=u32::from(u16::MAX),
    }
}

/// The virtual IP of a service of `module`.
#[must_use]
pub fn vip_of<'a>(module: &'a v1::Module, service: &v1::Service) -> Option<&'a v1::VirtualIp> {
    module.vips.iter().find(|vip| (&vip.ip, &vip.vlan) == (&service.vip, &service.vlan))
}

fn rows(module: &v1::Module) -> impl Iterator<Item = ServiceRow> + '_ {
    module.services.iter().map(|service| ServiceRow {
        module: module.name.clone(),
        service: service.clone(),
        mode: mode(vip_of(module, service).map_or(0, |v| v.mode)),
    })
}
