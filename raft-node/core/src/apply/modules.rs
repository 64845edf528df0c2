//! Commands about modules, services and weights.

use std::collections::{BTreeMap, BTreeSet};

use super::definition::{kind_conflict, runs_on};
use super::nodes::{check_name, own_addresses};
use super::overlaps::check_disjoint;
use super::{Done, ensure, happened, mirror, standby};
use crate::event::{Event, Kind, mode_name, protocol_name};
use crate::id::NodeId;
use crate::limits;
use crate::model::{
    BucketState, Mode, Module, ModuleKind, ModuleName, Node, Role, Service, ServiceKey, VirtualIp, Weight,
    is_unicast, services_overlap,
};
use crate::routed::{Attract, Replies};
use crate::state::{ClusterState, Retired};
use crate::time::Span;
use crate::{Problem, fact};

impl ClusterState {
    pub(super) fn module_put(&mut self, name: &ModuleName, kind: ModuleKind) -> Done {
        ensure(kind != ModuleKind::Mirror, || mirror::undefined(name))?;
        ensure(kind != ModuleKind::Standby, || standby::undefined(name))?;
        match self.modules.get(name) {
            Some(module) => {
                ensure(module.kind == kind, || kind_conflict(name))?;
                Ok((Vec::new(), None))
            }
            None => {
                let module = self.new_module(name, kind)?;
                self.modules.insert(name.clone(), module);
                happened(Kind::ModuleCreated { module: name.clone() })
            }
        }
    }

    pub(super) fn module_remove(&mut self, name: &ModuleName) -> Done {
        let module = self.modules.get(name).ok_or_else(|| unknown_module(name))?;
        if let Some(node) = runs_on(module) {
            let fact =
                fact!("module_runs", "{name} runs on {node}: stop it first", name, node = self.name_of(node));
            return Err(Problem::new("module_runs", fact, format!("farmctl module stop {name} --wait")));
        }
        let module = self.modules.remove(name).ok_or_else(|| unknown_module(name))?;
        self.rolling_restarts.remove(name);
        let parties = parties(&module);
        for key in module.services.keys() {
            self.retire(*key, &parties);
        }
        happened(Kind::ModuleRemoved { module: name.clone() })
    }

    pub(super) fn service_add(&mut self, name: &ModuleName, service: &Service, mode: Mode) -> Done {
        self.check_undefined(name)?;
        check_disjoint(service, self.modules.get(name).into_iter().flat_map(|m| m.services.keys().copied()))?;
        ensure(service.settings.routing.is_none_or(|routing| routing.attract != Attract::Script), || {
            let fact = fact!(
                "attract_needs_files",
                "{name} has no files, so it has no script attract: define the module with module.toml",
                name
            );
            Problem::new("routing_invalid", fact, "farmctl module new --help")
        })?;
        self.add_service(name, service, mode)
    }

    pub(super) fn add_service(&mut self, name: &ModuleName, service: &Service, mode: Mode) -> Done {
        self.check_service(name, service, mode)?;
        let (known, module) = match self.modules.get(name) {
            Some(module) => (true, module.clone()),
            None => (false, self.new_module(name, ModuleKind::Farm)?),
        };
        ensure(module.kind.has_traffic(), || {
            let fact = fact!("light_without_vip", "{name} is a light module: it has no virtual IP", name);
            Problem::new("module_kind", fact, "farmctl service list")
        })?;
        let module = self.modules.entry(name.clone()).or_insert(module);
        module.vips.insert(service.vip, mode);
        module.services.insert(service.key(), service.settings);
        module.set_routing(service);
        let created = (!known).then(|| Kind::ModuleCreated { module: name.clone() });
        let (vip, protocol, port) = service.key();
        let added = Kind::ServiceAdded { module: name.clone(), vip, protocol, port, mode };
        let events = created.into_iter().chain([added]).map(|kind| Event { kind, cause: None }).collect();
        Ok((events, None))
    }

    pub(super) fn service_remove(&mut self, name: &ModuleName, service: &Service) -> Done {
        self.check_undefined(name)?;
        self.remove_service(name, service.key())
    }

    /// The services of a defined module change only through its definition, because the next `module apply` would undo any
    /// other change.
    fn check_undefined(&self, name: &ModuleName) -> Result<(), Problem> {
        let defined = self.modules.get(name).is_some_and(|m| m.definition.is_some());
        ensure(!defined, || {
            let fact =
                fact!("services_are_defined", "the services of {name} are part of its definition", name);
            Problem::new("module_defined", fact, format!("farmctl module export {name} DIR"))
        })
    }

    pub(super) fn remove_service(&mut self, name: &ModuleName, key: ServiceKey) -> Done {
        let module = self.modules.get_mut(name).ok_or_else(|| unknown_module(name))?;
        let (vip, protocol, port) = key;
        ensure(module.services.remove(&key).is_some(), || {
            let fact = fact!(
                "unknown_service",
                "{name} has no service {vip} {protocol} port {port}",
                name,
                vip,
                protocol = protocol_name(protocol),
                port
            );
            Problem::new("unknown_service", fact, "farmctl service list")
        })?;
        if !module.services.keys().any(|(ip, _, _)| *ip == vip) {
            module.vips.remove(&vip);
        }
        let parties = parties(module);
        self.retire(key, &parties);
        happened(Kind::ServiceRemoved { module: name.clone(), vip, protocol, port })
    }

    pub(super) fn weight_set(&mut self, name: &ModuleName, weights: &BTreeMap<NodeId, Weight>) -> Done {
        let mut events = Vec::new();
        for (&node, &weight) in weights {
            let member = self.member(node)?;
            ensure(member.role == Role::Server, || {
                let fact =
                    fact!("witness_weight", "{name} is a witness and serves no clients", name = member.name);
                Problem::new("witness", fact, "farmctl node list")
            })?;
            let kind = Kind::WeightSet { module: name.clone(), name: member.name.clone(), weight };
            events.push(Event { kind, cause: None });
        }
        let module = self.modules.get_mut(name).ok_or_else(|| unknown_module(name))?;
        ensure(module.mirror.is_none(), || mirror::no_weights(name))?;
        module.weights.extend(weights);
        Ok((events, None))
    }

    pub(super) fn drain_set(&mut self, name: &ModuleName, limit: Span) -> Done {
        ensure(limit <= limits::DRAIN, || {
            let fact = fact!(
                "drain_too_long",
                "a drain timeout of {limit} is too long; the limit is {max}",
                limit,
                max = limits::DRAIN
            );
            Problem::new("drain_too_long", fact, format!("farmctl module set {name} --drain 24h"))
        })?;
        let module = self.modules.get_mut(name).ok_or_else(|| unknown_module(name))?;
        module.drain = Some(limit);
        happened(Kind::DrainSet { module: name.clone(), limit })
    }

    pub(super) fn hold_set(&mut self, name: &ModuleName, hold: Span) -> Done {
        ensure(hold <= limits::DRAIN, || {
            let fact = fact!(
                "hold_too_long",
                "a hold time of {hold} is too long; the limit is {max}",
                hold,
                max = limits::DRAIN
            );
            Problem::new("hold_too_long", fact, format!("farmctl module set {name} --hold 24h"))
        })?;
        let module = self.modules.get_mut(name).ok_or_else(|| unknown_module(name))?;
        ensure(module.mirror.is_none() && module.exclusive().is_none(), || {
            let fact = fact!(
                "hold_is_zero",
                "the hold time of {name} is always 0, because a failover ends its application",
                name
            );
            Problem::new("module_kind", fact, format!("farmctl module show {name}"))
        })?;
        module.hold = Some(hold);
        happened(Kind::HoldSet { module: name.clone(), hold })
    }

    fn retire(&mut self, service: ServiceKey, parties: &BTreeSet<NodeId>) {
        if !parties.is_empty() {
            self.retired.insert(service, Retired { unfenced: parties.clone(), pending: Vec::new() });
        }
    }

    pub(super) fn new_module(&self, name: &ModuleName, kind: ModuleKind) -> Result<Module, Problem> {
        check_name("module", &name.0)?;
        let free = (0..limits::MODULES).find(|s| self.modules.values().all(|m| usize::from(m.slot) != *s));
        let slot = free.and_then(|s| u8::try_from(s).ok()).ok_or_else(|| {
            let fact = fact!(
                "too_many_modules",
                "the cluster has {limit} modules, which is the limit",
                limit = limits::MODULES
            );
            Problem::new("too_many_modules", fact, "farmctl service list")
        })?;
        Ok(Module::new(kind, slot, self.buckets))
    }

    fn check_service(&self, name: &ModuleName, service: &Service, mode: Mode) -> Result<(), Problem> {
        let vip = service.vip;
        ensure(service.port.first() > 0, || {
            Problem::new(
                "port_zero",
                fact!("port_zero", "port 0 cannot be served"),
                "farmctl service add --help",
            )
        })?;
        self.check_vip(vip)?;
        if let Some((owner, module)) = self.module_of(vip) {
            ensure(owner == name, || {
                let fact = fact!(
                    "vip_of_other_module",
                    "{vip} belongs to module {owner}; a virtual IP can belong to one module only",
                    vip,
                    owner
                );
                Problem::new("vip_taken", fact, "farmctl service list")
            })?;
            check_same_vip(module, service, mode)?;
        }
        self.check_delivery(name, service, mode)?;
        self.check_covered(name, service, mode)?;
        self.check_room(vip, mode)?;
        self.check_retired(service)
    }

    /// A node serves a module whole or not at all: one must reach the clients of all its virtual IPs.
    fn check_covered(&self, name: &ModuleName, service: &Service, mode: Mode) -> Result<(), Problem> {
        let (vip, module) = (service.vip, self.modules.get(name));
        let serves = |n: &Node| {
            n.role == Role::Server && n.receives(service, mode) && module.is_none_or(|m| m.is_reached_by(n))
        };
        ensure(self.nodes.values().any(serves), || {
            let fact = fact!(
                "vips_on_no_server",
                "no single server has interfaces in the subnets of {vip} and of all other \
                 virtual IPs of {name}",
                vip,
                name
            );
            Problem::new("module_uncovered", fact, "farmctl node list")
        })
    }

    fn check_vip(&self, vip: VirtualIp) -> Result<(), Problem> {
        let ip = vip.ip;
        ensure(is_unicast(ip), || {
            let fact =
                fact!("vip_not_unicast", "{ip} cannot be a virtual IP: it is not a unicast address", ip);
            Problem::new("vip_not_unicast", fact, "farmctl service add --help")
        })?;
        if let Some(node) = self.nodes.values().find(|n| own_addresses(n).any(|own| own == ip)) {
            let fact = fact!(
                "vip_of_node",
                "{ip} is an address of {node}; a virtual IP must be unused",
                ip,
                node = node.name
            );
            return Err(Problem::new("vip_is_node_address", fact, "farmctl node list"));
        }
        self.ensure_untied(ip)
    }

    /// Some member must receive the clients of `service`, and its routing must fit its mode.
    pub(super) fn check_delivery(
        &self,
        name: &ModuleName,
        service: &Service,
        mode: Mode,
    ) -> Result<(), Problem> {
        let (vip, routing, is_routed) = (service.vip, service.settings.routing, mode == Mode::Routed);
        let refuse = |fact| Problem::new("routing_invalid", fact, "farmctl service add --help");
        ensure(is_routed || routing.is_none(), || {
            refuse(fact!("routing_needs_mode", "attract and replies are only for the mode routed"))
        })?;
        ensure(!is_routed || vip.vlan.is_none(), || {
            refuse(fact!("routed_in_vlan", "a routed address cannot have a VLAN or an interface"))
        })?;
        let is_mirror = self.modules.get(name).is_some_and(|module| module.kind == ModuleKind::Mirror);
        ensure(is_mirror || routing.is_none_or(|routing| routing.replies == Replies::Any), || {
            refuse(fact!("holder_replies_need_mirror", "replies = \"holder\" is only for mirrors"))
        })?;
        ensure(self.nodes.values().any(|n| n.receives(service, mode)), || {
            let fact = if is_routed {
                fact!(
                    "routed_without_link",
                    "no server can receive {vip}: a routed address needs a service interface without a VLAN, and at \
                     most three service interfaces and links in all",
                    vip
                )
            } else {
                fact!("vip_in_no_subnet", "{vip} is in no subnet of a member's service interfaces", vip)
            };
            Problem::new("vip_uncovered", fact, "farmctl node list")
        })
    }

    /// A routed address needs a cell of the filter's table for each link.
    fn check_room(&self, vip: VirtualIp, mode: Mode) -> Result<(), Problem> {
        let modes = || self.modules.values().flat_map(|m| m.vips.values().copied()).chain([mode]);
        let cells: usize = modes().map(|mode| if mode == Mode::Routed { limits::LINKS } else { 1 }).sum();
        ensure(cells <= limits::VIPS || self.module_of(vip).is_some(), || {
            if cells > modes().count() {
                let fact = fact!(
                    "too_many_routed",
                    "there is no place for {vip}: the limit is {limit} virtual IPs, and a routed address counts as {each}",
                    vip,
                    limit = limits::VIPS,
                    each = limits::LINKS
                );
                return Problem::new("too_many_vips", fact, "farmctl service list");
            }
            let fact = fact!(
                "too_many_vips",
                "the cluster has {limit} virtual IPs, which is the limit",
                limit = limits::VIPS
            );
            Problem::new("too_many_vips", fact, "farmctl service list")
        })?;
        let services = self.modules.values().map(|m| m.services.len()).sum::<usize>();
        ensure(services < limits::SERVICES, || {
            let fact = fact!(
                "too_many_services",
                "the cluster has {limit} services, which is the limit",
                limit = limits::SERVICES
            );
            Problem::new("too_many_services", fact, "farmctl service list")
        })
    }

    /// A removed service comes back only when no node can still serve it by an older table; a virtual IP that went
    /// with its last service, only when that holds for all its services.
    fn check_retired(&self, service: &Service) -> Result<(), Problem> {
        let carried = self.module_of(service.vip).is_some();
        let bars = |k: &ServiceKey| services_overlap(k, &service.key()) || (!carried && k.0 == service.vip);
        let waiting = self.retired.iter().find(|(k, _)| bars(k)).map(|(_, r)| r);
        waiting.map_or(Ok(()), |retired| {
            let nodes = retired.unfenced.iter().copied().chain(retired.pending.iter().map(|p| p.node));
            let names: Vec<String> = nodes.map(|n| self.name_of(n)).collect();
            let fact = fact!(
                "service_just_removed",
                "{vip} port {port} was removed moments ago, and {nodes} may not know that \
                 yet; try again in a second",
                vip = service.vip,
                port = service.port,
                nodes = names.join(", ")
            );
            Err(Problem::new("service_retiring", fact, "farmctl service list"))
        })
    }
}

fn check_same_vip(module: &Module, service: &Service, mode: Mode) -> Result<(), Problem> {
    let vip = service.vip;
    let has = module.vips.get(&vip).copied();
    ensure(has.is_none_or(|m| m == mode), || {
        let fact = fact!(
            "mode_conflict",
            "{vip} uses {has} mode, not {mode}",
            vip,
            has = has.map_or("no", mode_name),
            mode = mode_name(mode)
        );
        Problem::new("mode_conflict", fact, "farmctl service list")
    })?;
    ensure(!module.services.contains_key(&service.key()), || {
        let fact = fact!(
            "service_exists",
            "there is already a service {vip} {protocol} port {port}",
            vip,
            protocol = protocol_name(service.protocol),
            port = service.port
        );
        Problem::new("service_exists", fact, "farmctl service list")
    })
}

pub(crate) fn unknown_module(name: &ModuleName) -> Problem {
    Problem::new(
        "unknown_module",
        fact!("unknown_module", "there is no module {name}", name),
        "farmctl service list",
    )
}

fn parties(module: &Module) -> BTreeSet<NodeId> {
    module.assignment.iter().flat_map(BucketState::parties).collect()
}
