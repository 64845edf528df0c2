//! What a long action is to achieve, and how far a status is from it. The id of an operation spells out its goal, so no
//! server stores anything about it.

use std::fmt;

use farm_proto::v1;

use crate::mirror::{MirrorView, ends_a_start, has_all_clients, in_transition};
use crate::{Level, Open, State, standby};

/// Conditions that do not delay the end of a drill: they may be left by single connections or by earlier events.
const HARMLESS: [&str; 3] = ["change_open", "unsteady", "node_unproven"];

/// An action has the greatest value of its servers.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Progress {
    /// The goal is reached.
    #[default]
    Done,
    /// It will not be reached without a further action.
    Failed,
    /// It may still be reached.
    Running,
}

/// How far one server is.
#[derive(Clone, PartialEq, Debug)]
pub struct Step<'a> {
    /// The result.
    pub progress: Progress,
    /// What it follows from.
    pub reason: Reason<'a>,
}

/// What decides a [`Step`].
#[allow(missing_docs, reason = "the text of each one follows")]
#[derive(Clone, PartialEq, Debug)]
pub enum Reason<'a> {
    NoServer,
    OldStatus,
    NotMember,
    Replaced,
    Node(State),
    NotRestarted,
    NoModule(&'a str),
    NotReported,
    Application(&'a v1::ModuleLife),
    NotMirror(&'a str),
    NoPrimary,
    OtherPrimary(&'a str),
    TakingOver,
    Comparing,
    Verified(v1::Verification),
    NoResult,
    Frozen,
    Undetected,
    NoShare,
    NotGreen(Vec<Open>),
    Rolling(&'a str),
}

impl fmt::Display for Step<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match &self.reason {
            Reason::NoServer => "nothing to do",
            Reason::OldStatus => "not known to the answering node yet; ask again, or ask another server",
            Reason::NotMember => "not a member",
            Reason::Replaced => "removed; a new node has its name",
            Reason::Node(state) => state.label(),
            Reason::NotRestarted => "the daemon was not restarted; see farmctl events",
            Reason::NoModule(module) => return write!(f, "there is no module {module}"),
            Reason::NotReported => "the server has not reported the state of the application",
            Reason::Application(life) => {
                let place = farm_proto::json::word::<v1::Place>(life.place).to_uppercase();
                let doing = Some(life.doing.clone()).filter(|doing| !doing.is_empty());
                let detail = doing.or_else(|| Some(cause(life)).filter(|cause| !cause.is_empty()));
                return match detail.filter(|_| self.progress != Progress::Done) {
                    Some(detail) => write!(f, "{place}: {detail}"),
                    None => f.write_str(&place),
                };
            }
            Reason::NotMirror(module) => return write!(f, "{module} is not a mirror"),
            Reason::NoPrimary => "waiting for a primary",
            Reason::OtherPrimary(primary) => return write!(f, "the primary is {primary}"),
            Reason::TakingOver => "taking over",
            Reason::Comparing => "comparing both copies",
            Reason::Verified(result) if result.different_bytes == 0 => "both copies are equal",
            Reason::Verified(result) => return write!(f, "{} bytes differ", result.different_bytes),
            Reason::NoResult => "the verification ended without a result",
            Reason::Frozen => "the drill is in progress",
            Reason::Undetected => "the failure has not been detected yet",
            Reason::NoShare => "the server has not got its share of the clients back",
            Reason::Rolling(text) => text,
            Reason::NotGreen(all) => {
                let all: Vec<_> =
                    all.iter().map(|open| format!("{}: {}", open.resource, open.word)).collect();
                return f.write_str(&all.join(", "));
            }
        })
    }
}

/// Why an application is in its state. If it cannot start, that is the checks which are down, and not the last request.
#[must_use]
pub fn cause(life: &v1::ModuleLife) -> String {
    let is_blocked = life.place() == v1::Place::Wait && life.status() == v1::LifeStatus::NotReady;
    let down = life.resources.iter().filter(|r| is_blocked && !r.off && r.state() == v1::ResourceState::Down);
    let down: Vec<String> = down.map(|r| format!("{} is down: {}", r.name, r.detail)).collect();
    if down.is_empty() { life.cause.clone() } else { down.join("; ") }
}

/// An action that continues after its call has returned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LongAction {
    /// Starts an application.
    Start,
    /// Stops it.
    Stop,
    /// Restarts it.
    Restart,
    /// The mark is the id of the rolling restart.
    Roll,
    /// Makes a server the primary of a mirror, or the active server of a standby module.
    Primary,
    /// Mounts the volume of a mirror without its application.
    Mount,
    /// The mark is the time of the previous result.
    Verify,
    /// The mark is the run of the daemon before.
    RestartDaemon,
    /// The mark is the id of the node, because a new node can take its name.
    Remove,
    /// The mark is the Unix time at which the daemon is thawed.
    Freeze,
    /// The mark is the `since_ms` of the application before.
    Kill,
}

/// These words are part of the ids, which servers of different versions must understand.
const WORDS: [(LongAction, &str); 11] = [
    (LongAction::Start, "start"),
    (LongAction::Stop, "stop"),
    (LongAction::Restart, "restart"),
    (LongAction::Roll, "rolling-restart"),
    (LongAction::Primary, "promote"),
    (LongAction::Mount, "mount"),
    (LongAction::Verify, "verify"),
    (LongAction::RestartDaemon, "restart-daemon"),
    (LongAction::Remove, "remove"),
    (LongAction::Freeze, "freeze"),
    (LongAction::Kill, "kill"),
];

/// An action with its object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Goal {
    /// What was requested.
    pub action: LongAction,
    /// Empty if the action is about a node.
    pub module: String,
    /// By name, because a node that rejoins meanwhile gets a new id.
    pub nodes: Vec<String>,
    /// A status below this index of the log is from before the action.
    pub index: u64,
    /// Distinguishes the state after the action from the state before it; see [`LongAction`].
    pub mark: u64,
    /// The buckets that the node of a drill must get back. The id has no place for them, so they are 0 in an operation.
    pub buckets: u32,
    /// A drill also waits until the rest of the farm is green. An operation does not, because it has no timeout.
    pub whole_farm: bool,
}

impl Goal {
    /// An action on one node.
    #[must_use]
    pub fn on(action: LongAction, module: &str, node: &str) -> Self {
        Self {
            action,
            module: module.into(),
            nodes: vec![node.into()],
            index: 0,
            mark: 0,
            buckets: 0,
            whole_farm: false,
        }
    }

    /// A start, stop or restart, on the servers that have accepted it.
    #[must_use]
    pub fn control(action: v1::ModuleAction, module: &str, servers: &[v1::ModuleControlled]) -> Self {
        let action = match action {
            v1::ModuleAction::Start => LongAction::Start,
            v1::ModuleAction::Stop | v1::ModuleAction::Unmount => LongAction::Stop,
            v1::ModuleAction::Mount => LongAction::Mount,
            _ => LongAction::Restart,
        };
        let nodes =
            servers.iter().filter(|server| server.failed.is_empty()).map(|server| server.name.clone());
        Self { nodes: nodes.collect(), ..Self::on(action, module, "") }
    }

    /// A rolling restart that has begun.
    #[must_use]
    pub fn roll(module: &str, begun: &v1::ModuleRollingRestartResponse) -> Self {
        Self {
            nodes: begun.servers.clone(),
            index: begun.index,
            mark: begun.index,
            ..Self::on(LongAction::Roll, module, "")
        }
    }

    /// A verification that has begun.
    #[must_use]
    pub fn verify(module: &str, begun: &v1::ModuleVerifyResponse) -> Self {
        let mark = begun.previous.map_or(0, |result| result.at_ms);
        Self { mark, ..Self::on(LongAction::Verify, module, &begun.node) }
    }

    /// The restart of a daemon, which began with the entry `index`.
    #[must_use]
    pub fn restart_daemon(before: &v1::StatusResponse, node: &str, index: u64) -> Self {
        Self {
            index,
            mark: member(before, node).map_or(0, run_of),
            ..Self::on(LongAction::RestartDaemon, "", node)
        }
    }

    /// The removal of a node, which began with the entry `index`.
    #[must_use]
    pub fn remove(before: &v1::StatusResponse, node: &str, index: u64) -> Self {
        Self { index, mark: member(before, node).map_or(0, id_of), ..Self::on(LongAction::Remove, "", node) }
    }

    /// The recovery from a drill of the application of `module` or, if that is empty, of the node.
    #[must_use]
    pub fn drill(before: &v1::StatusResponse, module: &str, node: &str) -> Self {
        let action = if module.is_empty() { LongAction::Freeze } else { LongAction::Kill };
        let mark = life(before, module, node).map_or(0, |life| life.since_ms);
        let buckets = member(before, node).map_or(0, |node| buckets(before, node) * 9 / 10);
        Self { mark, buckets, whole_farm: true, ..Self::on(action, module, node) }
    }

    /// Reads the result of [`Goal::id`].
    #[must_use]
    pub fn parse(id: &str) -> Option<Self> {
        let [word, module, nodes, index, mark] = id.split(':').collect::<Vec<_>>()[..] else { return None };
        let nodes = nodes.split_terminator(',').map(Into::into).collect();
        let (action, _) = *WORDS.iter().find(|(_, known)| *known == word)?;
        Some(Self {
            nodes,
            index: index.parse().ok()?,
            mark: mark.parse().ok()?,
            ..Self::on(action, module, "")
        })
    }

    /// The id of its operation.
    #[must_use]
    pub fn id(&self) -> String {
        format!("{}:{}:{}:{}:{}", self.word(), self.module, self.nodes.join(","), self.index, self.mark)
    }

    /// The action, as in the id.
    #[must_use]
    pub fn word(&self) -> &'static str {
        WORDS.iter().find(|(action, _)| *action == self.action).map_or("", |(_, word)| word)
    }

    /// The step that decides the whole action. The caller of a drill must first wait for the end of the outage.
    #[must_use]
    pub fn check<'a>(&'a self, status: &'a v1::StatusResponse) -> Step<'a> {
        // A secondary waits because its primary has failed, so the failure is the better explanation.
        let rank = |step: &Step<'_>| {
            (step.progress, matches!(step.reason, Reason::Application(life) if life.failed))
        };
        self.steps(status, u64::MAX).into_iter().rev().max_by_key(rank).unwrap_or(done(Reason::NoServer))
    }

    /// One step for each of `nodes`.
    #[must_use]
    pub fn steps<'a>(&'a self, status: &'a v1::StatusResponse, now_ms: u64) -> Vec<Step<'a>> {
        let mut steps: Vec<_> = self.nodes.iter().map(|name| self.step(status, name, now_ms)).collect();
        let starts = matches!(self.action, LongAction::Start | LongAction::Restart | LongAction::Kill);
        // After a failure, no primary is going to come.
        if starts
            && steps.iter().all(|step| step.progress != Progress::Failed)
            && let Some(missing) = self.missing_primary(status)
        {
            for step in steps.iter_mut().filter(|step| step.progress == Progress::Done) {
                *step = missing.clone();
            }
        }
        steps
    }

    /// Why the application is not up on the server that is to run it. After a failover, that is none of `nodes`.
    fn missing_primary<'a>(&self, status: &'a v1::StatusResponse) -> Option<Step<'a>> {
        if let Some((module, standby)) = standby::named(status, &self.module) {
            let is_expected = !standby.active.is_empty() || !standby.ready.is_empty();
            return (is_expected && !standby::is_served(status, module)).then(|| running(Reason::NoPrimary));
        }
        let mirror = MirrorView::named(status, &self.module)?;
        if let Some(life) = mirror.fails_on_both().filter(|life| life.failed) {
            return Some(settled(life, false));
        }
        mirror
            .active()
            .and_then(|server| server.life)
            .is_none_or(in_transition)
            .then(|| running(Reason::NoPrimary))
    }

    fn step<'a>(&'a self, status: &'a v1::StatusResponse, name: &str, now_ms: u64) -> Step<'a> {
        if !status.member || status.commit_index < self.index {
            return running(Reason::OldStatus);
        }
        let Some(node) = member(status, name) else {
            return ended(self.action == LongAction::Remove, Reason::NotMember);
        };
        let state = State::of(node, status.epoch);
        let (is_red, state) = (state.level() == Level::Red, Reason::Node(state));
        let is_known =
            |entry: &v1::ModuleStatus| entry.module.as_ref().is_some_and(|m| m.name == self.module);
        match (self.action, life(status, &self.module, name)) {
            (LongAction::Remove, _) if id_of(node) == self.mark => running(state),
            (LongAction::Remove, _) => done(Reason::Replaced),
            (LongAction::RestartDaemon, _) if node.restarting || node.run.is_empty() => running(state),
            (LongAction::RestartDaemon, _) if run_of(node) == self.mark => failed(Reason::NotRestarted),
            (LongAction::RestartDaemon, _) => done(state),
            (LongAction::Freeze, _) if now_ms < self.mark => running(Reason::Frozen),
            (LongAction::Freeze, _) if node.run.is_empty() || is_red => running(state),
            (LongAction::Freeze, _) => self.recovery(status, node, state),
            (_, None) if !status.modules.iter().any(is_known) => failed(Reason::NoModule(&self.module)),
            (LongAction::Roll, life) => self.turn(status, name, life),
            (LongAction::Primary, life) => self.takeover(status, name, life),
            (LongAction::Verify, life) => self.verification(status, name, life),
            (_, None) => running(Reason::NotReported),
            (LongAction::Kill, Some(life)) if life.since_ms <= self.mark => running(Reason::Undetected),
            (LongAction::Kill, Some(life)) => match settled(life, ends_a_start(life)) {
                Step { progress: Progress::Done, reason } if life.status() != v1::LifeStatus::Ready => {
                    running(reason)
                }
                Step { progress: Progress::Done, reason } => self.recovery(status, node, reason),
                step => step,
            },
            (LongAction::Start | LongAction::Restart, Some(life)) => settled(life, ends_a_start(life)),
            (LongAction::Mount, Some(life)) => self.mount(status, life),
            (LongAction::Stop, Some(life)) => settled(life, life.place() == v1::Place::Stop),
        }
    }

    fn turn<'a>(
        &self,
        status: &'a v1::StatusResponse,
        name: &str,
        life: Option<&'a v1::ModuleLife>,
    ) -> Step<'a> {
        let mut all = status.modules.iter().filter_map(|entry| entry.rolling_restart.as_ref());
        let Some(rolling) = all.find(|rolling| rolling.id == self.mark) else {
            return failed(Reason::Rolling("the result is no longer known; see farmctl module log"));
        };
        let turn = rolling.servers.iter().find(|server| server.name == name).map(v1::RollingServer::state);
        // The operation has failed, even if its last server has recovered since.
        let is_last = rolling.servers.last().is_some_and(|server| server.name == name);
        match turn.unwrap_or_default() {
            _ if is_last && !rolling.cause.is_empty() => failed(Reason::Rolling(&rolling.cause)),
            v1::RollingTurn::Done => done(Reason::Rolling("restarted")),
            v1::RollingTurn::Skipped => {
                done(Reason::Rolling("skipped: it did not respond, or did not run the application"))
            }
            _ if !rolling.cause.is_empty() => failed(Reason::Rolling(&rolling.cause)),
            v1::RollingTurn::Restarting => running(life.map_or(Reason::NotReported, Reason::Application)),
            v1::RollingTurn::Waiting | v1::RollingTurn::Failed | v1::RollingTurn::Unspecified => {
                running(Reason::Rolling("waiting for its turn"))
            }
        }
    }

    /// The end of a drill whose target runs again, as `reason` says.
    fn recovery<'a>(
        &self,
        status: &v1::StatusResponse,
        node: &v1::NodeStatus,
        reason: Reason<'a>,
    ) -> Step<'a> {
        let mut open = Open::all(status);
        open.retain(|open| self.whole_farm && !open.chosen && !HARMLESS.contains(&open.word.as_str()));
        if buckets(status, node) < self.buckets {
            running(Reason::NoShare)
        } else if open.is_empty() {
            done(reason)
        } else {
            running(Reason::NotGreen(open))
        }
    }

    fn takeover<'a>(
        &'a self,
        status: &'a v1::StatusResponse,
        name: &str,
        life: Option<&'a v1::ModuleLife>,
    ) -> Step<'a> {
        if let Some((module, standby)) = standby::named(status, &self.module) {
            return match life {
                _ if standby.active == name && standby::is_served(status, module) => {
                    done(life.map_or(Reason::Node(State::Ready), Reason::Application))
                }
                _ if standby.requested == name => running(Reason::TakingOver),
                Some(life) if !standby.ready.iter().any(|ready| ready == name) => {
                    failed(Reason::Application(life))
                }
                _ => failed(Reason::OtherPrimary(&standby.active)),
            };
        }
        let Some(mirror) = MirrorView::named(status, &self.module) else {
            return failed(Reason::NotMirror(&self.module));
        };
        let serves = mirror.active().is_some_and(|server| server.name == name && server.is_ready());
        match life {
            Some(life) if serves && has_all_clients(status, life) => done(Reason::Application(life)),
            _ if serves => running(Reason::TakingOver),
            Some(life) if !in_transition(life) && (life.failed || !life.wanted) => {
                failed(Reason::Application(life))
            }
            _ if mirror.agreed.primary != name && !mirror.agreed.handover => {
                failed(Reason::OtherPrimary(&mirror.agreed.primary))
            }
            Some(_) => running(Reason::TakingOver),
            None => running(Reason::NotReported),
        }
    }

    fn mount<'a>(&self, status: &v1::StatusResponse, life: &'a v1::ModuleLife) -> Step<'a> {
        if MirrorView::named(status, &self.module).is_some_and(|mirror| mirror.mounted_only().is_some()) {
            done(Reason::Application(life))
        } else if life.place() == v1::Place::Second {
            running(Reason::NoPrimary)
        } else {
            settled(life, false)
        }
    }

    fn verification(
        &self,
        status: &v1::StatusResponse,
        name: &str,
        life: Option<&v1::ModuleLife>,
    ) -> Step<'static> {
        let replica = life.and_then(|life| life.replica.as_ref());
        let is_primary =
            MirrorView::named(status, &self.module).is_some_and(|mirror| mirror.agreed.primary == name);
        match replica.and_then(|replica| replica.verified).filter(|result| result.at_ms != self.mark) {
            Some(result) => ended(result.different_bytes == 0, Reason::Verified(result)),
            None if replica.is_some_and(|replica| replica.verify.is_some()) => running(Reason::Comparing),
            // A busy server can miss one status.
            None if life.is_none() && is_primary => running(Reason::NotReported),
            None => failed(Reason::NoResult),
        }
    }
}

const fn running(reason: Reason<'_>) -> Step<'_> {
    Step { progress: Progress::Running, reason }
}

const fn done(reason: Reason<'_>) -> Step<'_> {
    ended(true, reason)
}

const fn failed(reason: Reason<'_>) -> Step<'_> {
    ended(false, reason)
}

const fn ended(is_done: bool, reason: Reason<'_>) -> Step<'_> {
    Step { progress: if is_done { Progress::Done } else { Progress::Failed }, reason }
}

/// An application that rests in another state than the requested one has failed.
fn settled(life: &v1::ModuleLife, is_there: bool) -> Step<'_> {
    let reason = Reason::Application(life);
    if in_transition(life) { running(reason) } else { ended(is_there, reason) }
}

/// The buckets that `node` owns. Mirrors and standby modules do not count, because they stay on the server that took over.
fn buckets(status: &v1::StatusResponse, node: &v1::NodeStatus) -> u32 {
    let shares = status
        .modules
        .iter()
        .filter(|module| module.mirror.is_none() && module.standby.is_none())
        .flat_map(|module| &module.shares);
    shares.filter(|share| share.node == id_of(node)).map(|share| share.buckets).sum()
}

/// The node with this name. A server that has rejoined is listed twice for a while; the higher id is the current one.
#[must_use]
pub fn member<'a>(status: &'a v1::StatusResponse, name: &str) -> Option<&'a v1::NodeStatus> {
    let is_named = |node: &v1::Node| node.name.eq_ignore_ascii_case(name);
    status
        .nodes
        .iter()
        .filter(|entry| entry.node.as_ref().is_some_and(is_named))
        .max_by_key(|entry| id_of(entry))
}

fn life<'a>(status: &'a v1::StatusResponse, module: &str, name: &str) -> Option<&'a v1::ModuleLife> {
    let id = id_of(member(status, name)?);
    status.modules.iter().flat_map(|entry| &entry.lives).find(|life| life.module == module && life.node == id)
}

fn id_of(entry: &v1::NodeStatus) -> u64 {
    entry.node.as_ref().map_or(0, |node| node.id)
}

/// A number that changes with each run of the node's daemon.
fn run_of(entry: &v1::NodeStatus) -> u64 {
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
            heard: true,
            run: vec![1].into(),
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
        goal.steps(&status(life), 100).iter().map(|step| step.progress).max().unwrap()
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

    #[test]
    fn a_failed_start_ends_the_wait_for_a_primary() {
        let secondary = v1::ModuleLife { place: v1::Place::Second.into(), ..primary() };
        let mut status = status(secondary);
        let goal = Goal::parse("start:db:a,b:7:0").unwrap();
        let peer = v1::ModuleLife { node: 2, ..status.modules[0].lives[0].clone() };
        status.modules[0].lives.push(peer);
        assert_eq!(goal.check(&status), running(Reason::NoPrimary));

        let lives = &mut status.modules[0].lives;
        (lives[0].place, lives[0].failed) = (v1::Place::Stop.into(), true);
        assert_eq!(goal.check(&status), failed(Reason::Application(&status.modules[0].lives[0])));
        status.modules[0].lives[1].place = v1::Place::Wait.into();
        assert_eq!(goal.check(&status), failed(Reason::Application(&status.modules[0].lives[0])));
    }

    #[test]
    fn a_server_that_does_not_report_fails_once_it_is_not_the_primary() {
        let mut status = status(primary());
        status.modules[0].lives.clear();
        for (id, expected) in [
            ("promote:db:a:7:0", Running),
            ("promote:db:b:7:0", Failed),
            ("verify:db:a:7:0", Running),
            ("verify:db:b:7:0", Failed),
        ] {
            assert_eq!(Goal::parse(id).unwrap().check(&status).progress, expected, "{id}");
        }
    }

    #[test]
    fn a_drill_ends_when_the_server_has_its_share_and_the_farm_is_green() {
        let farm = |since_ms, buckets, conditions: &[&str]| {
            let mut status = status(v1::ModuleLife { place: v1::Place::Up.into(), since_ms, ..primary() });
            let condition = |code: &&str| v1::Condition { code: (*code).into(), ..Default::default() };
            status.conditions = conditions.iter().map(condition).collect();
            status.modules[0].shares = vec![v1::Share { node: 1, buckets, weight: 100 }];
            status.modules[0].mirror = None;
            status
        };
        let goals = ["", "db"].map(|module| Goal::drill(&farm(50, 1000, &[]), module, "a"));
        let after = |status| goals.each_ref().map(|goal| goal.check(&status).progress);
        assert_eq!(after(farm(51, 900, &["unsteady"])), [Done; 2]);
        assert_eq!(after(farm(50, 900, &[])), [Done, Running]);
        assert_eq!(after(farm(51, 899, &[])), [Running; 2]);
        assert_eq!(after(farm(51, 900, &["no_owner"])), [Running; 2]);
        let operations = goals.map(|goal| Goal::parse(&goal.id()).unwrap());
        assert_eq!(operations.map(|goal| goal.check(&farm(51, 900, &["no_owner"])).progress), [Done; 2]);
    }

    #[test]
    fn a_start_that_is_blocked_names_the_check() {
        let check = |name: &str, off| v1::Resource {
            name: name.into(),
            state: v1::ResourceState::Down.into(),
            detail: "no answer".into(),
            off,
            ..Default::default()
        };
        let mut life = v1::ModuleLife {
            place: v1::Place::Wait.into(),
            status: v1::LifeStatus::NotReady.into(),
            cause: "start was requested".into(),
            resources: vec![check("ping.old", true), check("ping.router", false)],
            ..Default::default()
        };
        assert_eq!(failed(Reason::Application(&life)).to_string(), "WAIT: ping.router is down: no answer");
        life.place = v1::Place::Stop.into();
        assert_eq!(cause(&life), "start was requested");
    }
}
