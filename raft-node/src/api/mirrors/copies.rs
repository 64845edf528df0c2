//! Shows both copies of a mirror to the person who chooses one, and warns before the older one wins.

use std::path::PathBuf;
use std::time::Duration;

use farm_core::mirror::{Content, Data, Measured, Mirror, Objection, Side};
use farm_core::model::ModuleName;
use farm_core::state::ClusterState;
use farm_core::time::UnixTime;
use farm_core::{Fact, Problem, fact};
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

/// What a server has, or why that is not known. It has no parts for an earlier version of Farm.
type Answer = Result<Measured, Fact>;

/// What the person is told. It is empty if there is no choice.
#[derive(Default)]
pub(super) struct Copies {
    /// The size and the newest change of each.
    pub shown: Fact,
    /// Why the first start needs force. Afterwards the record knows which copy is newer.
    pub warning: Option<Fact>,
    /// It needs no force, but `shown` ends with a reason to ask a person.
    pub peer_may_be_newer: bool,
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
    let known = [&own, &other].map(|answer| answer.as_ref().ok().filter(|copy| !copy.parts.is_empty()));
    let objection = Objection::to(known[0], known[1]).filter(|_| mirror.ledger.is_unused());
    let reason = if known.contains(&None) {
        fact!(
            "copies_unknown",
            "the files on {node} cannot be compared with those on {peer}, which may be newer",
            node,
            peer
        )
    } else if objection == Some(Objection::Smaller) {
        fact!(
            "copies_smaller",
            "{peer} has much more data than {node}: {module} would start without it",
            node,
            peer,
            module
        )
    } else if known[0].is_some_and(|copy| copy.is_restored) {
        fact!(
            "copies_restored",
            "{node} got its files from before a removed mirror back: {module} would start without the changes that only {peer} has",
            node,
            peer,
            module
        )
    } else {
        fact!(
            "copies_older",
            "{node} has older files than {peer}: {module} would start without the changes that only {peer} has",
            node,
            peer,
            module
        )
    };
    let peer_may_be_newer = matches!(objection, Some(Objection::Question | Objection::Smaller));
    let described = [describe(node, own), describe(peer, other)];
    Copies {
        shown: Fact::sequence(described.into_iter().chain(peer_may_be_newer.then(|| reason.clone()))),
        warning: (objection == Some(Objection::Refusal)).then_some(reason),
        peer_may_be_newer,
    }
}

/// Refuses to add the directories at the positions `added` with the files of the primary, if the secondary's are much newer or larger.
pub(super) async fn ensure_added_are_recent(
    handles: &Handles,
    state: &ClusterState,
    definition: &Definition,
    [primary, node]: [&str; 2],
    added: &[(usize, &PathBuf)],
) -> Result<(), Problem> {
    let request = v1::PreflightRequest {
        module: definition.name.0.clone(),
        files: definition.files.pack().into(),
        measure: true,
        ..Default::default()
    };
    let answers = tokio::join!(
        measure(handles, state, primary, request.clone()),
        measure(handles, state, node, request)
    );
    for &(position, path) in added {
        let part = |copy: Measured| Measured {
            parts: Vec::from_iter(copy.parts.get(position).copied()),
            is_restored: false,
        };
        let [own, other] = [&answers.0, &answers.1].map(|answer| answer.clone().map(part));
        let objection = Objection::to(own.as_ref().ok(), other.as_ref().ok());
        if own.is_err()
            || other.is_err()
            || matches!(objection, Some(Objection::Smaller | Objection::Refusal))
        {
            let fact = fact!(
                "mirror_newer_on_secondary",
                "{path} would get the files of {primary}, but those of the secondary {node} may be newer: swap first, or empty it on {node}",
                path = path.display(),
                primary,
                node
            );
            let fact = Fact::sequence([fact, describe(primary, own), describe(node, other)]);
            return Err(Problem::new("mirror_directory_unsuitable", fact, "farmctl module swap --help"));
        }
    }
    Ok(())
}

async fn measure(
    handles: &Handles,
    state: &ClusterState,
    name: &str,
    request: v1::PreflightRequest,
) -> Answer {
    let id = state.node_named(name).ok_or_else(|| fact!("unknown_node", "there is no node {name}", name))?;
    let seconds = MEASURE_TIMEOUT.as_secs();
    let answer = timeout(MEASURE_TIMEOUT, handles.peers.preflight(id, request))
        .await
        .map_err(|_| fact!("copies_late", "counting them takes longer than {seconds} s", seconds))?
        .map_err(|problem| problem.observed())?;
    if let Some(refusal) = answer.refusals.into_iter().next() {
        return Err(problem_from_wire(refusal).observed());
    }
    let from_wire = |v1::MirrorContent { bytes, changed_s }| Content { bytes, changed_s };
    Ok(Measured { parts: answer.content.into_iter().map(from_wire).collect(), is_restored: answer.restored })
}

fn describe(node: &str, answer: Answer) -> Fact {
    let Content { bytes, changed_s } = match answer {
        Ok(copy) if copy.parts.is_empty() => return Fact::default(),
        Ok(copy) => Content::total(&copy.parts),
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
        Ok(Measured { parts, is_restored }) => v1::PreflightResponse {
            content: parts.into_iter().map(to_wire).collect(),
            restored: is_restored,
            ..Default::default()
        },
        Err(problem) => {
            v1::PreflightResponse { refusals: vec![problem_to_wire(problem)], ..Default::default() }
        }
    }
}
