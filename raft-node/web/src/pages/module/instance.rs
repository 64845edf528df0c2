//! The state of one module on one server.

use farm_proto::v1;
use farm_view::mirror::runs_application;
use farm_view::standby::{accepts_clients, is_inactive};
use farm_view::traffic;
use maud::{Markup, html};

use super::control_url;
use super::texts::Texts;
use crate::console::Visit;
use crate::facts;
use crate::ui::{self, Tone};

pub(in crate::pages) struct Instance<'a> {
    visit: &'a Visit,
    pub(in crate::pages) module: &'a v1::Module,
    pub(in crate::pages) node: &'a v1::Node,
    server: &'a v1::NodeStatus,
    status: &'a v1::ModuleStatus,
    /// `None` if the module has no application, or the server did not report.
    pub(in crate::pages) life: Option<&'a v1::ModuleLife>,
    buckets: u32,
    /// It is ready to take a standby module over.
    stands_by: bool,
}

pub(super) fn has_application(module: &v1::Module) -> bool {
    module.definition.as_ref().is_some_and(|definition| definition.application)
}

impl<'a> Instance<'a> {
    /// One for each server that can run the module.
    pub(in crate::pages) fn all(
        visit: &'a Visit,
        module: &'a v1::Module,
        status: &'a v1::ModuleStatus,
    ) -> Vec<Self> {
        let on = |(node, server): (&'a v1::Node, _)| {
            let life = status.lives.iter().find(|life| life.node == node.id);
            // A server keeps its buckets while no other one can take them, but serves none without its application.
            let share = status.shares.iter().find(|share| share.node == node.id);
            let buckets = share
                .filter(|_| {
                    !is_inactive(status, node)
                        && life.map_or(!has_application(module), |life| accepts_clients(status, life))
                })
                .map_or(0, |share| share.buckets);
            let stands_by = status.standby.as_ref().is_some_and(|standby| standby.ready.contains(&node.name));
            Self { visit, module, node, server, status, life, buckets, stands_by }
        };
        let takes_part = |name| status.mirror.as_ref().is_none_or(|mirror| mirror.servers.contains(name));
        visit.servers().filter(|(node, _)| takes_part(&node.name)).map(on).collect()
    }

    pub(super) fn can_start(&self) -> bool {
        self.life.is_some_and(|life| life.failed || !life.wanted)
    }

    pub(super) fn can_stop(&self) -> bool {
        self.life.is_some_and(|life| life.wanted || life.failed)
    }

    pub(super) fn is_up(&self) -> bool {
        self.life.is_some_and(|life| runs_application(life) && life.status() == v1::LifeStatus::Ready)
    }

    pub(super) fn is_draining(&self) -> bool {
        self.life.is_some_and(|life| {
            !life.wanted && life.coded_doing.as_ref().is_some_and(|step| step.code == "step_drain")
        })
    }

    pub(super) fn badge(&self) -> Markup {
        let t = Texts(self.visit.language);
        let (tone, word) = match self.life {
            None if !self.server.heard => return ui::node_badge(self.visit, self.server),
            life if has_application(self.module) => ui::life_state(t.0, life),
            _ if self.buckets > 0 => (Tone::Up, t.serving()),
            _ if self.stands_by => (Tone::Up, t.standing_by()),
            _ => (Tone::Stop, t.idle()),
        };
        ui::badge(tone, word)
    }

    /// The state, as a link to its page.
    pub(in crate::pages) fn link(&self) -> Markup {
        let (module, node) = (&self.module.name, &self.node.name);
        html! { a href=(control_url(module, Some(node))) { span.unseen { (Texts(self.visit.language).on(module, node)) } (self.badge()) } }
    }

    fn has_share(&self) -> bool {
        !self.module.services.is_empty() && (self.buckets > 0 || self.is_up())
    }

    /// Its assigned share of the clients, and its part of the real traffic.
    pub(in crate::pages) fn share(&self) -> Markup {
        let (language, measure) = (self.visit.language, traffic::leading_measure(self.status));
        let real = traffic::share(self.status, self.node.id, measure);
        let real = real.map(|(value, part)| (language.quantity(&measure.text(value)), part));
        html! { @if self.has_share() { (ui::share_and_traffic(language, self.buckets, real)) } }
    }

    pub(super) fn open_connections(&self) -> Option<u64> {
        traffic::on(self.status, self.node.id).filter(|_| self.has_share()).map(|now| now.open_connections)
    }

    /// The current step of the application, or why it is not up.
    pub(in crate::pages) fn reason(&self) -> Markup {
        let language = self.visit.language;
        let reason = match self.life {
            Some(life) if !life.doing.is_empty() => {
                facts::say(language, &life.doing, life.coded_doing.as_ref())
            }
            Some(life) if life.never_started => Texts(language).never_started(),
            Some(life) if life.status() != v1::LifeStatus::Ready => {
                facts::say(language, &life.cause, life.coded_cause.as_ref())
            }
            _ => return Markup::default(),
        };
        html! { p.small.soft.lines { (reason) } }
    }
}
