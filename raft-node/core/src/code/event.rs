//! The table of events.

use EventCode::{
    CheckUp, DrillOver, FilterAttached, FilterRestored, LeaseRegained, MaintenanceOff, ModuleOpened,
    ModuleRemoved, NodeBack, NodeHeard, NodeLeased, NodeReached, RestartEnded, ServiceRemoved,
    ServiceResumed,
};
use Part::{Asked, Changed, Ends, Fault, Follows};

/// How much an event matters to an operator.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Severity {
    /// Something has failed, or Farm has reacted to a failure.
    Problem,
    /// A request, a change, or the end of a problem.
    Normal,
    /// A step of the protocol.
    Routine,
}

/// The role of an event in an incident.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Part {
    /// Something broke: it begins one. Of two that come together the one with the smaller number is the cause. A red
    /// condition counts as 4, and a number from 6 on marks a symptom.
    Fault(u8),
    /// An operator's request. It starts an incident if nothing has failed.
    Asked,
    /// A change of settings. It is shown if a failure follows soon.
    Changed,
    /// It follows.
    Follows,
    /// It is the end of something.
    Ends,
    /// It says nothing about incidents.
    Nothing,
}

/// What the code of an event means.
#[derive(Clone, Copy, Debug)]
pub struct EventRow {
    /// How much it matters.
    pub severity: Severity,
    /// It triggers a notification by itself, because no lasting condition reflects it.
    pub notifies: bool,
    pub(crate) part: Part,
    /// Without any, it is over when it is not repeated.
    pub(crate) ended_by: &'static [EventCode],
    /// Connections that were open there are lost.
    pub(crate) cuts: bool,
}

const PROBLEM: EventRow = EventRow {
    severity: Severity::Problem,
    notifies: false,
    part: Part::Nothing,
    ended_by: &[],
    cuts: false,
};
const NORMAL: EventRow = EventRow { severity: Severity::Normal, ..PROBLEM };
const ROUTINE: EventRow = EventRow { severity: Severity::Routine, ..PROBLEM };

impl EventRow {
    /// A code without a row is that of an error, or comes from a later version. It counts as a problem, so no filter hides it.
    #[must_use]
    pub fn of(code: &str) -> Self {
        EventCode::parse(code).map_or(PROBLEM, EventCode::row)
    }

    /// The priority in syslog: 4 is a warning, 5 a notice, 6 information.
    #[must_use]
    pub const fn priority(self) -> u8 {
        match (self.severity, self.part) {
            (Severity::Problem, _) => 4,
            (_, Asked | Ends) => 5,
            _ => 6,
        }
    }

    /// Whether the record of incidents keeps the event.
    #[must_use]
    pub const fn is_recorded(self) -> bool {
        !matches!(self.part, Part::Nothing)
    }

    /// Whether it is a request of an operator, or a change of settings.
    #[must_use]
    pub const fn is_change(self) -> bool {
        matches!(self.part, Asked | Changed)
    }

    const fn part(self, part: Part) -> Self {
        Self { part, ..self }
    }

    const fn ended_by(self, ended_by: &'static [EventCode]) -> Self {
        Self { ended_by, ..self }
    }

    const fn cuts(self) -> Self {
        Self { cuts: true, ..self }
    }

    const fn notifies(self) -> Self {
        Self { notifies: true, ..self }
    }
}

codes! {
    /// The kind of an event.
    EventCode: EventRow;
    AccessClosed = "access_closed" => NORMAL;
    AccessDenied = "access_denied" => PROBLEM;
    AccessOpened = "access_opened" => NORMAL;
    AddressNotRestored = "address_not_restored" => PROBLEM;
    AddressRestored = "address_restored" => NORMAL.part(Ends);
    ApiTokenCreated = "api_token_created" => NORMAL;
    ApiTokenRevoked = "api_token_revoked" => NORMAL;
    Audit = "audit" => NORMAL;
    AuthorityReplaced = "authority_replaced" => NORMAL;
    BackupFailed = "backup_failed" => PROBLEM;
    BucketsActivated = "buckets_activated" => ROUTINE.part(Follows);
    BucketsAssigned = "buckets_assigned" => ROUTINE;
    BucketsKept = "buckets_kept" => ROUTINE;
    BucketsMoved = "buckets_moved" => ROUTINE.part(Follows);
    BucketsPrepared = "buckets_prepared" => ROUTINE;
    BucketsSettled = "buckets_settled" => ROUTINE;
    CheckDown = "check_down" => PROBLEM.part(Fault(1)).ended_by(&[CheckUp, ModuleOpened]).cuts();
    CheckOff = "check_off" => NORMAL;
    CheckOn = "check_on" => NORMAL;
    CheckUnknown = "check_unknown" => PROBLEM;
    CheckUp = "check_up" => NORMAL.part(Ends);
    ClientsNotReset = "clients_not_reset" => PROBLEM;
    ClientsReset = "clients_reset" => ROUTINE.part(Follows);
    ClusterFounded = "cluster_founded" => NORMAL;
    ClusterRenamed = "cluster_renamed" => NORMAL;
    ConnectionsUnlisted = "connections_unlisted" => PROBLEM;
    ConsoleReverted = "console_reverted" => PROBLEM;
    ContestBegun = "contest_begun" => PROBLEM;
    ContestLost = "contest_lost" => PROBLEM.part(Fault(2)).ended_by(&[LeaseRegained]).cuts();
    ContestMissed = "contest_missed" => PROBLEM;
    ContestOver = "contest_over" => NORMAL;
    ContestWon = "contest_won" => NORMAL.part(Follows);
    CopyRefused = "copy_refused" => PROBLEM;
    DataDir = "data_dir" => PROBLEM;
    DataKeyReplaced = "data_key_replaced" => NORMAL;
    DrainSet = "drain_set" => NORMAL;
    DrillBegan = "drill_began" => PROBLEM.part(Fault(0)).ended_by(&[DrillOver, ModuleOpened]).cuts().notifies();
    DrillFailed = "drill_failed" => PROBLEM.notifies();
    DrillOver = "drill_over" => NORMAL.part(Ends);
    ElectorsChanged = "electors_changed" => ROUTINE.part(Follows);
    ElectorsJoint = "electors_joint" => ROUTINE;
    ElectorsKept = "electors_kept" => ROUTINE;
    ElectorsSealed = "electors_sealed" => ROUTINE;
    FilterAttached = "filter_attached" => NORMAL.part(Ends);
    FilterLost = "filter_lost" => PROBLEM.part(Fault(1)).ended_by(&[FilterRestored]).cuts();
    FilterNotRestored = "filter_not_restored" => PROBLEM.part(Follows);
    FilterRestored = "filter_restored" => NORMAL.part(Ends);
    GuardKnown = "guard_known" => NORMAL;
    GuardUnknown = "guard_unknown" => PROBLEM;
    HandOverIncomplete = "hand_over_incomplete" => PROBLEM;
    HoldSet = "hold_set" => NORMAL;
    HostRefused = "host_refused" => PROBLEM;
    KeeperFailed = "keeper_failed" => PROBLEM.part(Fault(1)).ended_by(&[ModuleOpened]).notifies();
    LeaseLost = "lease_lost" => PROBLEM.part(Fault(2)).ended_by(&[LeaseRegained]).cuts();
    LeaseRegained = "lease_regained" => NORMAL.part(Ends);
    Left = "left" => NORMAL;
    LevelFinalized = "level_finalized" => NORMAL;
    LinkChanged = "link_changed" => PROBLEM.part(Fault(1));
    MachineChanged = "machine_changed" => PROBLEM;
    MaintenanceOff = "maintenance_off" => NORMAL.part(Ends);
    MaintenanceOn = "maintenance_on" => NORMAL.part(Asked).ended_by(&[MaintenanceOff]);
    MirrorAlone = "mirror_alone" => PROBLEM.part(Follows);
    MirrorDoubt = "mirror_doubt" => PROBLEM.part(Follows);
    MirrorFailover = "mirror_failover" => PROBLEM.part(Follows).notifies();
    MirrorForced = "mirror_forced" => PROBLEM.part(Follows).notifies();
    MirrorFresh = "mirror_fresh" => NORMAL.part(Ends);
    MirrorHandover = "mirror_handover" => NORMAL.part(Follows);
    MirrorHandoverCancelled = "mirror_handover_cancelled" => NORMAL.part(Follows);
    MirrorMovedOut = "mirror_moved_out" => NORMAL;
    MirrorPrimary = "mirror_primary" => NORMAL.part(Follows);
    MirrorUpgrade = "mirror_upgrade" => NORMAL.part(Follows);
    MirrorVerified = "mirror_verified" => NORMAL;
    ModuleApplied = "module_applied" => NORMAL.part(Changed);
    ModuleClosed = "module_closed" => NORMAL.part(Follows);
    ModuleClosing = "module_closing" => NORMAL.part(Asked).ended_by(&[ModuleOpened]);
    ModuleCreated = "module_created" => NORMAL;
    ModuleForgetful = "module_forgetful" => PROBLEM;
    ModuleOpened = "module_opened" => NORMAL.part(Ends);
    ModuleRemoved = "module_removed" => NORMAL.part(Asked);
    ModuleState = "module_state" => ROUTINE.part(Follows);
    ModuleUnusable = "module_unusable" => PROBLEM.part(Fault(1)).ended_by(&[ModuleOpened]).notifies();
    NameChanged = "name_changed" => NORMAL;
    NoFilter = "no_filter" => PROBLEM.part(Fault(1)).ended_by(&[FilterAttached]);
    NodeAway = "node_away" => NORMAL.part(Asked).ended_by(&[NodeBack]);
    NodeBack = "node_back" => NORMAL.part(Ends);
    NodeHeard = "node_heard" => NORMAL.part(Ends);
    NodeIdle = "node_idle" => PROBLEM.part(Fault(4)).ended_by(&[NodeLeased]);
    NodeJoined = "node_joined" => NORMAL;
    NodeLeased = "node_leased" => NORMAL.part(Ends);
    NodeLeaving = "node_leaving" => NORMAL.part(Asked);
    NodeOverruled = "node_overruled" => PROBLEM;
    NodeReached = "node_reached" => NORMAL.part(Ends);
    NodeRemoved = "node_removed" => NORMAL;
    NodeShutOut = "node_shut_out" => NORMAL;
    NodeSilent = "node_silent" => PROBLEM.part(Fault(3)).ended_by(&[NodeHeard, NodeBack]).cuts();
    NodeUnreached = "node_unreached" => PROBLEM.part(Fault(5)).ended_by(&[NodeReached, NodeBack]).cuts();
    NodeUpdated = "node_updated" => NORMAL;
    NotifyFailed = "notify_failed" => PROBLEM;
    NotifySent = "notify_sent" => NORMAL;
    NotifySet = "notify_set" => NORMAL;
    PeersAtOdds = "peers_at_odds" => PROBLEM;
    ProcessDown = "process_down" => PROBLEM.part(Fault(1)).ended_by(&[ModuleOpened]).cuts();
    ProfileSet = "profile_set" => NORMAL.part(Changed);
    QuorumLost = "quorum_lost" => PROBLEM.part(Fault(1)).ended_by(&[LeaseRegained]).cuts();
    Recovered = "recovered" => NORMAL;
    Rejoining = "rejoining" => PROBLEM.part(Fault(1)).ended_by(&[LeaseRegained, NodeHeard]);
    RestartBegun = "restart_begun" => NORMAL.part(Asked).ended_by(&[RestartEnded]);
    RestartEnded = "restart_ended" => NORMAL.part(Ends);
    RestartFailed = "restart_failed" => PROBLEM.part(Fault(1)).notifies();
    RestartHasty = "restart_hasty" => PROBLEM;
    Restarting = "restarting" => NORMAL;
    Restored = "restored" => NORMAL;
    RoleChanged = "role_changed" => NORMAL;
    RollingRestart = "rolling_restart" => NORMAL;
    RollingRestartFailed = "rolling_restart_failed" => PROBLEM;
    RouterAnswers = "router_answers" => NORMAL;
    RouterSilent = "router_silent" => PROBLEM;
    ScriptError = "script_error" => PROBLEM.part(Fault(1)).ended_by(&[ModuleOpened]);
    ScriptFailed = "script_failed" => PROBLEM.part(Fault(1)).ended_by(&[ModuleOpened]).cuts();
    ScriptLog = "script_log" => NORMAL;
    SecretEnded = "secret_ended" => NORMAL;
    ServedAlone = "served_alone" => PROBLEM.part(Follows);
    ServiceAdded = "service_added" => NORMAL;
    ServiceRemoved = "service_removed" => NORMAL.part(Asked);
    ServiceResumed = "service_resumed" => NORMAL.part(Ends);
    ServiceStopped = "service_stopped" => PROBLEM.part(Fault(7)).ended_by(&[ServiceResumed, ServiceRemoved, ModuleRemoved]);
    SocketsElsewhere = "sockets_elsewhere" => ROUTINE;
    SocketsHere = "sockets_here" => ROUTINE;
    SocketsUnknown = "sockets_unknown" => PROBLEM;
    StandbyActive = "standby_active" => NORMAL.part(Follows);
    StandbyChosen = "standby_chosen" => NORMAL.part(Follows);
    StandbyEvicted = "standby_evicted" => PROBLEM.part(Follows);
    StandbyExpired = "standby_expired" => PROBLEM.part(Follows);
    TakeOverRefused = "take_over_refused" => PROBLEM;
    TakenOver = "taken_over" => PROBLEM.part(Follows);
    TieBreakRehearsed = "tie_break_rehearsed" => NORMAL;
    TieBreakSet = "tie_break_set" => NORMAL.part(Changed);
    UserAdded = "user_added" => NORMAL;
    UserChanged = "user_changed" => NORMAL;
    UserRemoved = "user_removed" => NORMAL;
    VipDuplicate = "vip_duplicate" => PROBLEM.part(Fault(1));
    WeightSet = "weight_set" => NORMAL.part(Asked);
}
