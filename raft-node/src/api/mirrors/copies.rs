//! Shows both copies of a mirror to the person who chooses one, and warns before the older one wins.

use std::time::Duration;

use farm_core::mirror::{Content, Data, Mirror, Side};
use farm_core::model::ModuleName;
use farm_core::state::ClusterState;
use farm_core::time::UnixTime;
use farm_core::{Fact, fact};
use farm_module::Definition;
use farm_proto::v1;
use farm_supervisor::Modules;
use farm_view::mirror::size;
use farm_wire::{problem_from_wire, problem_to_wire};
use tokio::time::timeout;

use crate::handles::Handles;
use crate::operations::mirrors::newest;

/// Together with the creation of the first volume, it fits into the timeouts of the clients.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(12);

/// What a server has, or why that is not known. It is empty for an earlier version of Farm.
type Measured = Result<Vec<Content>, Fact>;

/// What the person is told. Both are empty if there is no choice.
#[derive(Default)]
pub(super) struct Copies {
    /// The size and the newest change of each.
    pub shown: Fact,
    /// Why the first start needs a confirmation. Afterwards the record knows which copy is newer.
    pub warning: Option<Fact>,
}

/// Asks both servers, if making `side` the primary gives up the copy of its peer.
pub(super) async fn compare(
    handles: &Handles,
    state: &ClusterState,
    module: &ModuleName,
    mirror: &Mirror,
    side: Side,
) -> Copies {
    if mirror.ledger.trusted().is_some() && mirror.loss(module, side).is_none() {
        return Copies::default();
    }
    let files = newest(&handles.cluster.vault(), state, module).map(|definition| definition.files.pack());
    let ask = |side: Side| {
        let request = v1::PreflightRequest {
            module: module.0.clone(),
            files: files.clone().unwrap_or_default().into(),
            measure: true,
            in_volume: mirror.ledger.reports[side].is_some_and(|report| report.data != Data::Blank),
            ..Default::default()
        };
        measure(handles, state, &mirror.pair.servers[side], request)
    };
    let (own, other) = tokio::join!(ask(side), ask(side.peer()));
    let (node, peer) = (&mirror.pair.servers[side], &mirror.pair.servers[side.peer()]);
    let warning = match (&own, &other) {
        _ if !mirror.ledger.is_unused() => None,
        (Ok(own), Ok(other)) if own.is_empty() || !Content::is_older(own, other) => None,
        (Ok(_), Ok(_)) => Some(fact!(
            "copies_older",
            "{node} has older files than {peer}: {module} would start without the changes that only {peer} has",
            node,
            peer,
            module
        )),
        _ => Some(fact!(
            "copies_unknown",
            "the files on {node} cannot be compared with those on {peer}, which may be newer",
            node,
            peer
        )),
    };
    Copies { shown: Fact::sequence([describe(node, own), describe(peer, other)]), warning }
}

async fn measure(
    handles: &Handles,
    state: &ClusterState,
    name: &str,
    request: v1::PreflightRequest,
) -> Measured {
    let id = state.node_named(name).ok_or_else(|| fact!("unknown_node", "there is no node {name}", name))?;
    let seconds = MEASURE_TIMEOUT.as_secs();
    let answer = timeout(MEASURE_TIMEOUT, handles.peers.preflight(id, request))
        .await
        .map_err(|_| fact!("copies_late", "counting them takes longer than {seconds} s", seconds))?
        .map_err(|problem| problem.observed())?;
    if let Some(refusal) = answer.refusals.into_iter().next() {
        return Err(problem_from_wire(refusal).observed());
    }
    Ok(answer
        .content
        .into_iter()
        .map(|v1::MirrorContent { bytes, changed_s }| Content { bytes, changed_s })
        .collect())
}

fn describe(node: &str, measured: Measured) -> Fact {
    let Content { bytes, changed_s } = match measured {
        Ok(parts) if parts.is_empty() => return Fact::default(),
        Ok(parts) => Content::total(&parts),
        Err(why) => return fact!("copy_unknown", "the files on {node} are not known ({why})", node, why),
    };
    if bytes == 0 && changed_s == 0 {
        return fact!("copy_empty", "{node} has no files", node);
    }
    let (size, changed) = (size(bytes), UnixTime(changed_s.saturating_mul(1000)));
    fact!("copy_content", "{node} has {size} of files, last changed at {changed}", node, size, changed)
}

/// This server's part.
pub(super) async fn answer(
    modules: &Modules,
    definition: &Definition,
    in_volume: bool,
) -> v1::PreflightResponse {
    let to_wire = |Content { bytes, changed_s }| v1::MirrorContent { bytes, changed_s };
    match modules.content(definition, in_volume).await {
        Ok(parts) => {
            v1::PreflightResponse { content: parts.into_iter().map(to_wire).collect(), ..Default::default() }
        }
        Err(problem) => {
            v1::PreflightResponse { refusals: vec![problem_to_wire(problem)], ..Default::default() }
        }
    }
}
