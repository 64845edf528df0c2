//! Modules that are applied as a whole, and where their applications serve.

use std::sync::Arc;

use super::modules::unknown_module;
use super::overlaps::{check_disjoint, check_replaces};
use super::{Done, ensure, happened, standby};
use crate::event::{Event, Kind, mode_name};
use crate::id::{EntryId, NodeId};
use crate::limits;
use crate::model::{
    Definition, Membership, Mode, Module, ModuleName, Node, Outline, Readiness, Revision, Role, Service,
};
use crate::state::ClusterState;
use crate::{Problem, fact};

impl ClusterState {
    /// Atomic: the changes are made on a copy first.
    pub(super) fn module_apply(
        &mut self,
        name: &ModuleName,
        outline: &Outline,
        content: &Arc<[u8]>,
        entry: EntryId,
    ) -> Done {
        ensure(content.len() <= limits::DEFINITION, || {
            let fact = fact!(
                "module_too_large",
                "the files of {name} have {bytes} bytes; the limit is {limit}",
                name,
                bytes = content.len(),
                limit = limits::DEFINITION
            );
            Problem::new("definition_too_large", fact, format!("farmctl module apply {name}"))
        })?;
        self.check_total(name, content)?;
        self.check_scripts_stay(name, outline)?;
        let mut next = self.clone();
        let mut events = next.become_kind(name, outline)?;
        next.change_services(name, outline, &mut events)?;
        let number = entry.index;
        let module = next.modules.get_mut(name).ok_or_else(|| unknown_module(name))?;
        standby::define(name, module, outline, up_on(module).is_some())?;
        let is_served_unchecked = !module.has_application() && module.active().is_some();
        module.weights.clone_from(&outline.weights);
        module.other_weight = outline.other_weight;
        module.drain = outline.drain;
        module.hold = outline.hold;
        // A client that did not get the answer may retry.
        if newest(module).is_none_or(|revision| revision.content != *content) {
            define(module, outline, Revision { number, content: content.clone() });
            events.push(Event {
                kind: Kind::ModuleApplied { module: name.clone(), revision: number },
                cause: None,
            });
        }
        // The first check of an address must not interrupt it.
        if is_served_unchecked
            && outline.standby.is_some_and(|settings| !settings.scripts)
            && let Some(application) = module.application_mut()
        {
            let serves = |node: &&Node| node.role == Role::Server && node.membership == Membership::Member;
            application.extend(self.nodes.values().filter(serves).map(|node| (node.id, Readiness::Open)));
        }
        events.extend(next.define_mirror(name, outline, entry)?);
        *self = next;
        Ok((events, None))
    }

    /// All definitions go into every snapshot of the state.
    fn check_total(&self, name: &ModuleName, content: &Arc<[u8]>) -> Result<(), Problem> {
        let size = |d: &Definition| d.revisions.iter().map(|r| r.content.len()).sum::<usize>();
        let kept: usize = self.modules.values().filter_map(|m| m.definition.as_ref()).map(size).sum();
        ensure(kept + content.len() <= limits::DEFINITIONS, || {
            let fact = fact!(
                "modules_too_large",
                "with {name}, the stored definitions of all modules would have {bytes} \
                 bytes; the limit is {limit}",
                name,
                bytes = kept + content.len(),
                limit = limits::DEFINITIONS
            );
            Problem::new("definitions_too_large", fact, "farmctl module list")
        })
    }

    /// A running application needs its scripts, because only they can stop it.
    fn check_scripts_stay(&self, name: &ModuleName, outline: &Outline) -> Result<(), Problem> {
        let runs = self.modules.get(name).and_then(runs_on).is_some();
        let has_scripts = outline.standby.map_or(outline.application, |settings| settings.scripts);
        ensure(has_scripts || !runs, || {
            let fact = fact!(
                "scripts_in_use",
                "{name} is running: its scripts cannot be removed until it has been stopped",
                name
            );
            Problem::new("module_runs", fact, format!("farmctl module stop {name} --wait"))
        })
    }

    fn become_kind(&mut self, name: &ModuleName, outline: &Outline) -> Result<Vec<Event>, Problem> {
        match self.modules.get_mut(name) {
            Some(module) => {
                ensure(module.kind == outline.kind, || kind_conflict(name))?;
                Ok(Vec::new())
            }
            None => {
                let module = self.new_module(name, outline.kind)?;
                self.modules.insert(name.clone(), module);
                happened(Kind::ModuleCreated { module: name.clone() }).map(|(events, _)| events)
            }
        }
    }

    /// Adds the new services before it removes the old ones, so that a virtual IP stays if its only service is replaced.
    /// Services in both definitions are not touched.
    fn change_services(
        &mut self,
        name: &ModuleName,
        outline: &Outline,
        events: &mut Vec<Event>,
    ) -> Result<(), Problem> {
        let module = self.modules.get(name).ok_or_else(|| unknown_module(name))?.clone();
        let is_new = |service: &Service| !module.services.contains_key(&service.key());
        for (service, mode) in outline.services.iter().filter(|(service, _)| !is_new(service)) {
            check_unchanged(name, &module, service, *mode)?;
            if module.services[&service.key()].routing != service.settings.routing {
                self.check_delivery(name, service, *mode)?;
                self.modules.get_mut(name).ok_or_else(|| unknown_module(name))?.set_routing(service);
            }
        }
        for (service, mode) in outline.services.iter().filter(|(service, _)| is_new(service)) {
            check_disjoint(service, outline.services.iter().map(|(other, _)| other.key()))?;
            check_replaces(name, &module, service)?;
            events.extend(self.add_service(name, service, *mode)?.0);
        }
        let named = |k: &_| outline.services.iter().any(|(service, _)| service.key() == *k);
        for key in module.services.keys().filter(|key| !named(key)) {
            events.extend(self.remove_service(name, *key)?.0);
        }
        Ok(())
    }

    pub(super) fn module_readiness(&mut self, name: &ModuleName, id: NodeId, to: Readiness) -> Done {
        let node = self.member(id)?.name.clone();
        if to != Readiness::Closed {
            self.ensure_primary(name, &node)?;
            self.ensure_holder(name, id)?;
        }
        let module = self.modules.get_mut(name).ok_or_else(|| unknown_module(name))?;
        let application = module.application_mut().ok_or_else(|| {
            Problem::new(
                "no_application",
                fact!("no_scripts", "{name} has no scripts", name),
                format!("farmctl module show {name}"),
            )
        })?;
        let before = application.insert(id, to).unwrap_or(Readiness::Closed);
        let module = name.clone();
        match to {
            _ if before == to => Ok((Vec::new(), None)),
            Readiness::Open => happened(Kind::ModuleOpened { module, name: node }),
            Readiness::Closing => happened(Kind::ModuleClosing { module, name: node }),
            Readiness::Closed => happened(Kind::ModuleClosed { module, name: node }),
        }
    }
}

fn newest(module: &Module) -> Option<&Revision> {
    module.definition.as_ref()?.revisions.last()
}

fn define(module: &mut Module, outline: &Outline, revision: Revision) {
    let before = module.definition.take();
    let born = before.as_ref().map_or(revision.number, |d| d.born);
    let (mut revisions, running) = before.map_or((Vec::new(), None), |d| (d.revisions, d.application));
    revisions.push(revision);
    let over = revisions.len().saturating_sub(limits::REVISIONS);
    revisions.drain(..over);
    let application = outline.application.then(|| running.unwrap_or_default());
    module.definition = Some(Definition { revisions, born, application });
}

/// A server on which the scripts of `module` have started its application.
pub(super) fn runs_on(module: &Module) -> Option<NodeId> {
    up_on(module).filter(|_| module.standby.as_ref().is_none_or(|standby| standby.settings.scripts))
}

/// A server on which `module` is started, even if it has only checks.
fn up_on(module: &Module) -> Option<NodeId> {
    let standby = module.standby.as_ref();
    let application = module.definition.as_ref()?.application.as_ref()?;
    let open =
        application.iter().filter(|(_, readiness)| **readiness != Readiness::Closed).map(|(id, _)| *id);
    let ready = standby.into_iter().flat_map(|standby| standby.ready.iter().copied());
    open.chain(ready).next()
}

/// The kind cannot change, because nodes run each kind in a different way.
pub(super) fn kind_conflict(name: &ModuleName) -> Problem {
    let fact = fact!(
        "kind_is_fixed",
        "the kind of {name} cannot change: remove the module, then apply it again",
        name
    );
    Problem::new("kind_conflict", fact, format!("farmctl module remove {name}"))
}

/// Settings and mode cannot change in place, because nodes would briefly hash or deliver by different rules.
fn check_unchanged(name: &ModuleName, module: &Module, service: &Service, mode: Mode) -> Result<(), Problem> {
    check_replaces(name, module, service)?;
    ensure(module.vips.get(&service.vip) == Some(&mode), || {
        let has = module.vips.get(&service.vip).map_or("no", |mode| mode_name(*mode));
        let fact = fact!(
            "mode_is_fixed",
            "{vip} uses {has} mode, which cannot change while it has services: remove them, apply, add them again and \
             apply",
            vip = service.vip,
            has
        );
        Problem::new("mode_conflict", fact, format!("farmctl module apply {name}"))
    })
}
