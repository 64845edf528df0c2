//! A port of a virtual IP belongs to one service at most.

use crate::event::protocol_name;
use crate::model::{Module, ModuleName, Service, ServiceKey, services_overlap};
use crate::{Problem, fact};

/// Refuses `service` if one of `others` has some of its ports. The same service again has its own refusal.
pub(super) fn check_disjoint(
    service: &Service,
    mut others: impl Iterator<Item = ServiceKey>,
) -> Result<(), Problem> {
    let key = service.key();
    let Some(other) = others.find(|other| *other != key && services_overlap(other, &key)) else {
        return Ok(());
    };
    let fact = fact!(
        "service_overlaps",
        "{vip} {protocol} port {port} overlaps the service with port {other}: remove that service, or choose other ports",
        vip = service.vip,
        protocol = protocol_name(service.protocol),
        port = service.port,
        other = other.2
    );
    Err(Problem::new("service_overlaps", fact, "farmctl service list"))
}

/// A service may take over the ports of those that it replaces, if old and new tables send each client to the same bucket.
pub(super) fn check_replaces(name: &ModuleName, module: &Module, service: &Service) -> Result<(), Problem> {
    let mut replaced = module.services.iter().filter(|(old, _)| services_overlap(old, &service.key()));
    let conflict = replaced.find_map(|(key, old)| Some((key, old.conflict(&service.settings)?)));
    let Some(((vip, _, ports), setting)) = conflict else { return Ok(()) };
    let fact = fact!(
        "service_setting_is_fixed",
        "the {setting} of {at} cannot change while it is served: remove the service, apply, add it again and apply",
        setting,
        at = vip.at(*ports)
    );
    Err(Problem::new("criterion_conflict", fact, format!("farmctl module apply {name}")))
}
