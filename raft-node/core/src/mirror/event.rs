//! The events of a mirror.

use super::{Mirror, Reason, Record};
use crate::code::EventCode;
use crate::model::ModuleName;
use crate::{Fact, fact};

/// A change of a mirror's record.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct MirrorEvent {
    /// The module.
    pub module: ModuleName,
    /// The primary after the change.
    pub primary: String,
    /// The other server.
    pub secondary: String,
    change: Change,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Change {
    Primary(Reason),
    Alone,
    Fresh,
    Handover(Reason),
    Withdrawn,
    Doubt,
}

impl MirrorEvent {
    /// What has changed since the record was `before`.
    pub(crate) fn of(module: &ModuleName, mirror: &Mirror, before: Option<Record>) -> Option<Self> {
        let now = mirror.ledger.record.filter(|now| before != Some(*now))?;
        let same_primary =
            before.filter(|was| !was.doubt && (was.primary, was.reason) == (now.primary, now.reason));
        let change = match same_primary {
            _ if now.doubt => Change::Doubt,
            None => Change::Primary(now.reason),
            Some(was)
                if was.fresh[now.primary.peer()].is_some() && now.fresh[now.primary.peer()].is_none() =>
            {
                Change::Alone
            }
            Some(was) if !was.is_redundant() && now.is_redundant() => Change::Fresh,
            Some(was) if was.handover != now.handover => {
                now.handover.map_or(Change::Withdrawn, Change::Handover)
            }
            Some(_) => return None,
        };
        let [primary, secondary] =
            [now.primary, now.primary.peer()].map(|side| mirror.pair.servers[side].clone());
        Some(Self { module: module.clone(), primary, secondary, change })
    }

    /// Stable code for scripts.
    #[must_use]
    pub const fn code(&self) -> EventCode {
        match self.change {
            Change::Primary(Reason::Forced) => EventCode::MirrorForced,
            Change::Primary(Reason::Lost | Reason::Unreached | Reason::DiskFailed) => {
                EventCode::MirrorFailover
            }
            Change::Primary(_) => EventCode::MirrorPrimary,
            Change::Alone => EventCode::MirrorAlone,
            Change::Fresh => EventCode::MirrorFresh,
            Change::Handover(_) => EventCode::MirrorHandover,
            Change::Withdrawn => EventCode::MirrorHandoverCancelled,
            Change::Doubt => EventCode::MirrorDoubt,
        }
    }

    /// The sentence.
    #[must_use]
    pub fn text(&self) -> Fact {
        let Self { module, primary, secondary, change } = self;
        match change {
            Change::Primary(reason) => {
                fact!("record_primary", "{primary} is now the primary of {module}", primary, module)
                    .because(reason.text(secondary))
            }
            Change::Alone => fact!(
                "record_alone",
                "{module} continues on {primary} alone: {secondary} is no longer up to date",
                module,
                primary,
                secondary
            ),
            Change::Fresh => {
                fact!("record_fresh", "{secondary} has an up-to-date copy of {module}", secondary, module)
            }
            Change::Handover(reason) => {
                fact!("record_handover", "{secondary} is taking over {module}", secondary, module)
                    .because(reason.text(primary))
            }
            Change::Withdrawn => {
                fact!("record_withdrawn", "{primary} remains the primary of {module}", primary, module)
            }
            Change::Doubt => fact!(
                "record_doubt",
                "it is not known whether {primary} or {secondary} has the latest data of {module}",
                primary,
                secondary,
                module
            ),
        }
    }
}

impl Reason {
    /// Why a server takes over from `former`.
    #[must_use]
    pub fn text(self, former: &str) -> Fact {
        match self {
            Self::First => fact!("record_first", "it provides the initial data"),
            Self::Found => fact!("record_found", "both copies were compared, and it has the latest data"),
            Self::Forced => fact!(
                "record_forced",
                "an operator forced it, and gave up the data that only {former} has",
                former
            ),
            Self::Swap => fact!("record_swap", "an operator asked for a swap"),
            Self::Preferred => fact!("record_preferred", "it is the preferred primary"),
            Self::Drained => fact!("record_drained", "{former} is being taken out of service", former),
            Self::Stopped => {
                fact!("record_stopped", "the application is stopped or blocked on {former}", former)
            }
            Self::DiskFailed => {
                fact!("record_disk_failed", "the volume on {former} is damaged or missing", former)
            }
            Self::Unreached => fact!("record_unreached", "clients cannot reach {former}", former),
            Self::Lost => fact!("node_silent", "{name} does not respond", name = former),
        }
    }
}
