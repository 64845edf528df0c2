//! What a long action is to achieve, and how far a status is from it. The id of an operation spells out its goal, so no
//! server stores anything about it.

use farm_proto::schema::Shape;
use farm_proto::v1;
use farm_view::mirror::{MirrorView, ends_a_start, has_all_clients, in_transition};
use farm_view::{Level, State};

use super::route::object;

const STATE: Shape = Shape::Word(&[("running", 0), ("done", 1), ("failed", 2)]);

object! {
    /// How far the farm is now from what a long action asked for.
    Operation: Serialize {
        /// For GET /operations/{id} on any server.
        id: String = Shape::Text,
        what: String = Shape::Text,
        /// `running` while that is true of any server, then `failed` if any has failed.
        state: Progress = STATE,
        servers: Vec<OperationServer> = Shape::List(&Shape::Object(OperationServer::OBJECT)),
    }
}

object! {
    OperationServer: Serialize {
        name: String = Shape::Text,
        state: Progress = STATE,
        /// For people; the wording can change.
        text: String = Shape::Text,
    }
}

impl Operation {
    pub(super) fn is_running(&self) -> bool {
        self.state == Progress::Running
    }
}

/// An operation has the greatest value of its servers.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug, serde::Serialize)]
#[serde(rename_all = "lowercase")]
enum Progress {
    #[default]
    Done,
    Failed,
    Running,
}

type Step = (Progress, String);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LongAction {
    Start,
    Stop,
    Restart,
    Primary,
    /// The mark is the time of the previous result.
    Verify,
    /// The mark is the [`run_of`] the daemon before.
    RestartDaemon,
    /// The mark is the id of the node, because a new node can take its name.
    Remove,
    /// The mark is the Unix time at which the daemon is thawed.
    Freeze,
    /// The mark is the `since_ms` of the application before.
    Kill,
}

/// These words are part of the ids, which servers of different versions must understand.
const WORDS: [(LongAction, &str); 9] = [
    (LongAction::Start, "start"),
    (LongAction::Stop, "stop"),
    (LongAction::Restart, "restart"),
    (LongAction::Primary, "promote"),
    (LongAction::Verify, "verify"),
    (LongAction::RestartDaemon, "restart-daemon"),
    (LongAction::Remove, "remove"),
    (LongAction::Freeze, "freeze"),
    (LongAction::Kill, "kill"),
];

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Goal {
    pub(super) action: LongAction,
    /// Empty if the action is about a node.
    pub(super) module: String,
    pub(super) nodes: Vec<String>,
    /// A status below this index of the log is from before the action.
    pub(super) index: u64,
    /// Distinguishes the state after the action from the state before it; see [`LongAction`].
    pub(super) mark: u64,
}

impl Goal {
    pub(super) fn on(action: LongAction, module: &str, node: &str) -> Self {
        Self { action, module: module.into(), nodes: vec![node.into()], index: 0, mark: 0 }
    }

    pub(super) fn parse(id: &str) -> Option<Self> {
        let [word, module, nodes, index, mark] = id.split(':').collect::<Vec<_>>()[..] else { return None };
        let nodes: Vec<String> = nodes.split_terminator(',').map(Into::into).collect();
        let (action, _) = *WORDS.iter().find(|(_, known)| *known == word)?;
        let (index, mark) = (index.parse().ok()?, mark.parse().ok()?);
        (nodes.len() <= farm_core::limits::NODES).then(|| Self {
            action,
            module: module.into(),
            nodes,
            index,
            mark,
        })
    }

    pub(super) fn id(&self) -> String {
        format!("{}:{}:{}:{}:{}", self.word(), self.module, self.nodes.join(","), self.index, self.mark)
    }

    fn word(&self) -> &'static str {
        WORDS.iter().find(|(action, _)| *action == self.action).map_or("", |(_, word)| word)
    }

    pub(super) fn compare(&self, status: &v1::StatusResponse, now_ms: u64) -> Operation {
        let server = |name: &String| {
            let (state, text) = self.step(status, name, now_ms);
            OperationServer { name: name.clone(), state, text }
        };
        let servers: Vec<OperationServer> = self.nodes.iter().map(server).collect();
        let object = if self.module.is_empty() { self.nodes.join(", ") } else { self.module.clone() };
        let state = servers.iter().map(|server| server.state).max().unwrap_or_default();
        Operation { id: self.id(), what: format!("{} {object}", self.word()), state, servers }
    }

    fn step(&self, status: &v1::StatusResponse, name: &str, now_ms: u64) -> Step {
        if !status.member || status.commit_index < self.index {
            return running("not known to the answering node yet; ask again, or ask another server");
        }
        let Some(node) = member(status, name) else {
            let state = if self.action == LongAction::Remove { Progress::Done } else { Progress::Failed };
            return (state, "not a member".into());
        };
        let life = life(status, &self.module, name);
        let state = State::of(node, status.epoch);
        let is_known =
            |entry: &v1::ModuleStatus| entry.module.as_ref().is_some_and(|m| m.name == self.module);
        match (self.action, life) {
            (LongAction::Remove, _) if id_of(node) == self.mark => running(state.label()),
            (LongAction::Remove, _) => (Progress::Done, "removed; a new node has its name".into()),
            (LongAction::RestartDaemon, _) => self.daemon_restart(node, state),
            (LongAction::Freeze, _) if now_ms < self.mark => running("the drill is in progress"),
            (LongAction::Freeze, _) if node.run.is_empty() || state.level() == Level::Red => {
                running(state.label())
            }
            (LongAction::Freeze, _) => (Progress::Done, state.label().into()),
            (_, None) if !status.modules.iter().any(is_known) => {
                (Progress::Failed, format!("there is no module {}", self.module))
            }
            (_, None) => running("the server has not reported the state of the application"),
            (LongAction::Kill, Some(life)) if life.since_ms <= self.mark => {
                running("the failure has not been detected yet")
            }
            (LongAction::Start | LongAction::Restart | LongAction::Kill, Some(life)) => start(status, life),
            (LongAction::Stop, Some(life)) => settled(life, life.place() == v1::Place::Stop),
            (LongAction::Primary, Some(life)) => takeover(status, name, life),
            (LongAction::Verify, Some(life)) => self.verification(life),
        }
    }

    fn daemon_restart(&self, node: &v1::NodeStatus, state: State) -> Step {
        if node.restarting || node.run.is_empty() {
            running(state.label())
        } else if run_of(node) == self.mark {
            (Progress::Failed, "the daemon was not restarted; see farmctl events".into())
        } else {
            (Progress::Done, state.label().into())
        }
    }

    fn verification(&self, life: &v1::ModuleLife) -> Step {
        let replica = life.replica.as_ref();
        let result = replica.and_then(|replica| replica.verified).filter(|result| result.at_ms != self.mark);
        match result.map(|result| result.different_bytes) {
            Some(0) => (Progress::Done, "both copies are equal".into()),
            Some(bytes) => (Progress::Failed, format!("{bytes} bytes differ")),
            None if replica.is_some_and(|replica| replica.verify.is_some()) => {
                running("comparing both copies")
            }
            None => (Progress::Failed, "the verification ended without a result".into()),
        }
    }
}

fn running(text: &str) -> Step {
    (Progress::Running, text.into())
}

fn start(status: &v1::StatusResponse, life: &v1::ModuleLife) -> Step {
    let no_primary = MirrorView::named(status, &life.module).is_some_and(|mirror| mirror.active().is_none());
    match settled(life, ends_a_start(life)) {
        (Progress::Done, _) if no_primary => running("waiting for a primary"),
        step => step,
    }
}

/// An application that rests in another state than the requested one has failed.
fn settled(life: &v1::ModuleLife, is_there: bool) -> Step {
    let state = match (in_transition(life), is_there) {
        (true, _) => Progress::Running,
        (false, true) => Progress::Done,
        (false, false) => Progress::Failed,
    };
    let place = farm_proto::json::word::<v1::Place>(life.place).to_uppercase();
    let detail = [&life.doing, &life.cause].into_iter().find(|text| !text.is_empty());
    match detail.filter(|_| state != Progress::Done) {
        Some(detail) => (state, format!("{place}: {detail}")),
        None => (state, place),
    }
}

fn takeover(status: &v1::StatusResponse, name: &str, life: &v1::ModuleLife) -> Step {
    let Some(mirror) = MirrorView::named(status, &life.module) else {
        return (Progress::Failed, format!("{} is not a mirror", life.module));
    };
    let serves = mirror.active().is_some_and(|server| server.name == name && server.is_ready());
    if serves && has_all_clients(status, life) {
        settled(life, true)
    } else if !in_transition(life) && (life.failed || !life.wanted) {
        settled(life, false)
    } else if mirror.agreed.primary != name && !mirror.agreed.handover {
        (Progress::Failed, format!("the primary is {}", mirror.agreed.primary))
    } else {
        running("taking over")
    }
}

/// A server that has rejoined is listed twice for a while. The higher id is the current one.
pub(super) fn member<'a>(status: &'a v1::StatusResponse, name: &str) -> Option<&'a v1::NodeStatus> {
    let is_named = |node: &v1::Node| node.name.eq_ignore_ascii_case(name);
    status
        .nodes
        .iter()
        .filter(|entry| entry.node.as_ref().is_some_and(is_named))
        .max_by_key(|entry| id_of(entry))
}

pub(super) fn life<'a>(
    status: &'a v1::StatusResponse,
    module: &str,
    name: &str,
) -> Option<&'a v1::ModuleLife> {
    let id = id_of(member(status, name)?);
    status.modules.iter().flat_map(|entry| &entry.lives).find(|life| life.module == module && life.node == id)
}

pub(super) fn id_of(entry: &v1::NodeStatus) -> u64 {
    entry.node.as_ref().map_or(0, |node| node.id)
}

/// A number that changes with each run of the node's daemon.
pub(super) fn run_of(entry: &v1::NodeStatus) -> u64 {
    entry.run.iter().fold(0, |sum: u64, byte| sum.rotate_left(8) ^ u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::Progress::{Done, Failed, Running};
    use super::*;

    /// `db` is a mirror whose primary is `a`; only `a` reports.
    fn status(life: v1::ModuleLife) -> v1::StatusResponse {
        let node = |(id, name): (u64, &str)| v1::NodeStatus {
            node: Some(v1::Node { id, name: name.into(), ..Default::default() }),
            ..Default::default()
        };
        let servers = vec!["a".into(), "b".into()];
        let module = v1::ModuleStatus {
            module: Some(v1::Module { name: "db".into(), ..Default::default() }),
            lives: vec![v1::ModuleLife { module: "db".into(), node: 1, wanted: true, ..life }],
            mirror: Some(v1::MirrorStatus { servers, primary: "a".into(), ..Default::default() }),
            ..Default::default()
        };
        let nodes = [(1, "a"), (2, "b")].map(node).into();
        v1::StatusResponse {
            member: true,
            commit_index: 7,
            nodes,
            modules: vec![module],
            ..Default::default()
        }
    }

    fn state(id: &str, life: v1::ModuleLife) -> Progress {
        let goal = Goal::parse(id).unwrap();
        assert_eq!(goal.id(), id);
        goal.compare(&status(life), 100).state
    }

    fn primary() -> v1::ModuleLife {
        let (place, status) = (v1::Place::Prim.into(), v1::LifeStatus::Ready.into());
        v1::ModuleLife { place, status, since_ms: 50, ..Default::default() }
    }

    #[test]
    fn the_state_follows_from_the_id_and_the_status() {
        for (id, expected) in [
            ("start:db:a:7:0", Done),
            ("start:db:a:8:0", Running),
            ("start:db:a,b:7:0", Running),
            ("start:gone:a:7:0", Failed),
            ("stop:db:a:7:0", Failed),
            ("promote:db:a:7:0", Done),
            ("kill:db:a:7:50", Running),
            ("kill:db:a:7:49", Done),
            ("freeze::a:7:101", Running),
            ("remove::b:7:2", Running),
            ("remove::b:7:1", Done),
            ("remove::c:7:3", Done),
            ("remove::c:8:3", Running),
        ] {
            assert_eq!(state(id, primary()), expected, "{id}");
        }
    }

    #[test]
    fn a_verification_needs_a_new_result_without_differences() {
        let with = |at_ms, different_bytes, verify| {
            let verified = Some(v1::Verification { at_ms, different_bytes });
            let replica = Some(v1::Replica { verify, verified, ..Default::default() });
            state("verify:db:a:7:5", v1::ModuleLife { replica, ..primary() })
        };
        assert_eq!(with(5, 0, Some(v1::ReplicaProgress::default())), Running);
        assert_eq!([with(6, 0, None), with(6, 512, None), with(5, 0, None)], [Done, Failed, Failed]);
    }
}
