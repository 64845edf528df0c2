//! Rolling restarts.

use farm_core::command::Body;
use farm_core::model::ModuleName;
use farm_core::rolling::{RollingEntry, RollingRestart, Turn};
use farm_proto::v1;
use v1::rolling_proposal::Entry as Proto;

use super::{Wire, WireError, coded, fact_from_wire, text};

wire_enum!(Turn = RollingTurn, "RollingTurn", { Waiting, Restarting, Done, Skipped, Failed });

/// The message for the rolling restart of a module.
#[must_use]
pub fn rolling_to_wire(module: &ModuleName, rolling: &RollingRestart) -> v1::RollingRestart {
    let server =
        |(name, turn): &(String, Turn)| v1::RollingServer { name: name.clone(), state: turn.to_wire() };
    v1::RollingRestart {
        module: module.0.clone(),
        id: rolling.id,
        servers: rolling.servers.iter().map(server).collect(),
        revision: rolling.revision,
        previous_revision: rolling.previous,
        cause: rolling.cause.text.clone(),
        coded_cause: coded(&rolling.cause),
    }
}

pub(super) fn parse_rolling(p: v1::RollingRestart) -> Result<(ModuleName, RollingRestart), WireError> {
    let server = |p: v1::RollingServer| Turn::from_wire(p.state).map(|turn| (p.name, turn));
    let rolling = RollingRestart {
        id: p.id,
        servers: p.servers.into_iter().map(server).collect::<Result<_, _>>()?,
        revision: p.revision,
        previous: p.previous_revision,
        cause: fact_from_wire(&p.cause, p.coded_cause.as_ref()),
    };
    Ok((text::module("RollingRestart.module", p.module)?, rolling))
}

pub(super) fn entry_to_wire(module: &ModuleName, entry: &RollingEntry) -> v1::RollingProposal {
    let entry = match entry.clone() {
        RollingEntry::Begin { servers, previous } => {
            Proto::Begin(v1::RollingBegin { servers, previous_revision: previous })
        }
        RollingEntry::Step { id, server, turn, cause } => Proto::Step(v1::RollingStep {
            id,
            server,
            turn: turn.to_wire(),
            coded_cause: coded(&cause),
            cause: cause.text,
        }),
        RollingEntry::Cancel => Proto::Cancel(v1::RollingCancel {}),
    };
    v1::RollingProposal { module: module.0.clone(), entry: Some(entry) }
}

pub(super) fn parse_entry(p: v1::RollingProposal) -> Result<Body, WireError> {
    let entry = match p.entry.ok_or(WireError::Missing { field: "RollingProposal.entry" })? {
        Proto::Begin(begin) => {
            RollingEntry::Begin { servers: begin.servers, previous: begin.previous_revision }
        }
        Proto::Step(step) => RollingEntry::Step {
            id: step.id,
            turn: Turn::from_wire(step.turn)?,
            cause: fact_from_wire(&step.cause, step.coded_cause.as_ref()),
            server: step.server,
        },
        Proto::Cancel(v1::RollingCancel {}) => RollingEntry::Cancel,
    };
    Ok(Body::Rolling { module: text::module("RollingProposal.module", p.module)?, entry: Box::new(entry) })
}
