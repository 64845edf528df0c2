//! What the audit says about each call.

use std::any::Any;

use farm_core::limits;
use farm_proto::v1;

/// The infinitive and the past tense.
type Verb = (&'static str, &'static str);

const ADD: Verb = ("add", "added");
const CHANGE: Verb = ("change", "changed");
const CREATE: Verb = ("create", "created");
const DOWNLOAD: Verb = ("download", "downloaded");
const REMOVE: Verb = ("remove", "removed");
const RESTART: Verb = ("restart", "restarted");
const SET: Verb = ("set", "set");
const START: Verb = ("start", "started");
const TEST: Verb = ("test", "tested");

/// A change, or the download of something secret.
pub(super) struct Action {
    verb: Verb,
    object: String,
    /// The module in whose log it appears.
    pub(super) module: Option<String>,
}

impl Action {
    fn about(self, module: &str) -> Self {
        Self { module: Some(shown(module)), ..self }
    }

    fn unless(self, dry_run: bool) -> Option<Self> {
        (!dry_run).then_some(self)
    }

    pub(super) fn done(&self) -> String {
        format!("{} {}", self.verb.1, self.object)
    }

    pub(super) fn tried(&self) -> String {
        format!("tried to {} {}", self.verb.0, self.object)
    }
}

/// A request.
pub(super) trait Audited {
    /// What it does when it is sent to the node `here`; `None` if it is not recorded.
    fn action(&self, _here: &str) -> Option<Action> {
        None
    }
}

/// Builds an [`Action`] from a verb and a format, whose arguments come from the client.
macro_rules! action {
    ($verb:expr, $format:literal $(, $argument:expr)*) => {
        Action { verb: $verb, object: std::fmt::format(format_args!($format $(, shown(&$argument))*)), module: None }
    };
}

macro_rules! audited {
    ($($request:ident($r:tt, $here:tt) => $action:expr;)*) => {
        $(impl Audited for v1::$request {
            fn action(&self, $here: &str) -> Option<Action> {
                let $r = self;
                $action.into()
            }
        })*
    };
}

macro_rules! not_audited {
    ($($request:ident)*) => { $(impl Audited for v1::$request {})* };
}

not_audited! {
    AccessShowRequest AuthorityRequest ClusterCheckRequest CountersRequest DoctorRequest EventsRequest ExplainRequest
    LoginRenewRequest ModuleApplogRequest ModuleTemplateRequest ModuleTemplatesRequest SetupCodeRequest StatusRequest
    TokenListRequest UserListRequest WhoAmIRequest WhyRequest
    // Their handlers write events, because only they find out who calls.
    FirstUserRequest LoginRequest ScriptRequest
}

audited! {
    InitRequest(_, _) => action!(CREATE, "the cluster");
    JoinClusterRequest(r, here) => action!(ADD, "{} to the cluster of {}", here, r.peer);
    InviteRequest(_, _) => action!(CREATE, "an invitation");
    LeaveRequest(r, here) => action!(if r.now { ("shut out", "shut out") } else { REMOVE }, "{}", or(&r.node, here));
    NodeSetRequest(r, _) => action!(CHANGE, "the addresses or the room of {}", r.node);
    NodeRestartRequest(r, here) => action!(RESTART, "the daemon of {}", or(&r.node, here));
    MaintenanceOnRequest(r, here) => action!(START, "the maintenance of {}", or(&r.node, here));
    MaintenanceOffRequest(r, here) => action!(("end", "ended"), "the maintenance of {}", or(&r.node, here));
    ClusterFinalizeRequest(_, _) => action!(("raise", "raised"), "the feature level");
    ClusterSecureRequest(_, _) => action!(("secure", "secured"), "the cluster");
    ClusterRenameRequest(r, _) => action!(("rename", "renamed"), "the cluster to {}", r.name);
    ProfileSetRequest(r, _) => action!(SET, "the timing profile to {}", word(r.profile()));
    TieBreakRequest(r, _) => action!(if r.kind == 0 { REMOVE } else { SET }, "the tie-break");
    TieBreakRehearseRequest(_, _) => action!(TEST, "the tie-break");
    NotifyTestRequest(_, here) => action!(TEST, "the notifications of {}", here);
    DrillRequest(r, _) => action!(START, "a drill of {}", or(&r.module, or(&r.node, "the leader"))).unless(r.dry_run);
    BackupRequest(_, _) => action!(DOWNLOAD, "a backup");
    CollectRequest(_, _) => action!(DOWNLOAD, "a support snapshot");

    ServiceAddRequest(r, _) => action!(ADD, "a service to {}", r.module).about(&r.module);
    ServiceRemoveRequest(r, _) => action!(REMOVE, "a service from {}", r.module).about(&r.module);
    ModuleApplyRequest(r, _) => action!(("apply", "applied"), "{}", r.module).about(&r.module).unless(r.dry_run);
    ModuleRollbackRequest(r, _) => action!(("roll", "rolled"), "back {}", r.module).about(&r.module).unless(r.dry_run);
    ModuleExportRequest(r, _) => action!(DOWNLOAD, "the files of {}", r.module);
    ModuleRemoveRequest(r, _) => action!(REMOVE, "the module {}", r.module).about(&r.module);
    ModuleSetRequest(r, _) => action!(SET, "the drain timeout of {}", r.module).about(&r.module);
    ModuleControlRequest(r, _) => control(r).about(&r.module);
    ModuleWeightRequest(r, _) =>
        action!(SET, "the weight of {} for {} to {}", r.node, r.module, r.weight.to_string()).about(&r.module);

    LogoutRequest(_, _) => action!(("log", "logged"), "out");
    PasswordChangeRequest(_, _) => action!(CHANGE, "the password of their account");
    UserAddRequest(r, _) => action!(ADD, "the user {} with the role {}", r.name, word(r.role()));
    UserSetRequest(r, _) => user_set(r);
    UserRemoveRequest(r, _) => action!(REMOVE, "the user {}", r.name);
    TokenCreateRequest(r, _) => action!(CREATE, "the token {} with the role {}", r.name, word(r.role()));
    TokenRevokeRequest(r, _) => action!(("revoke", "revoked"), "the token {}", r.name);
    AccessSetRequest(r, _) => action!(if r.open { ("open", "opened") } else { ("close", "closed") }, "the farm");
}

fn control(request: &v1::ModuleControlRequest) -> Action {
    let (module, node) = (&request.module, or(&request.node, "all servers"));
    let of_module = |verb| action!(verb, "{} on {}", module, node);
    let of_check = |verb| action!(verb, "the check {} of {} on {}", request.resource, module, node);
    match request.action() {
        v1::ModuleAction::Start => of_module(START),
        v1::ModuleAction::Stop | v1::ModuleAction::Shutdown | v1::ModuleAction::Kill => {
            of_module(("stop", "stopped"))
        }
        v1::ModuleAction::Restart | v1::ModuleAction::Stopstart => of_module(RESTART),
        v1::ModuleAction::CheckOff => of_check(("disable", "disabled")),
        v1::ModuleAction::CheckOn => of_check(("enable", "enabled")),
        v1::ModuleAction::Unspecified => of_module(CHANGE),
    }
}

fn user_set(request: &v1::UserSetRequest) -> Action {
    match (request.role(), &request.password) {
        (v1::UserRole::Unspecified, _) => action!(CHANGE, "the password of {}", request.name),
        (role, None) => action!(CHANGE, "the role of {} to {}", request.name, word(role)),
        (role, Some(_)) => {
            action!(CHANGE, "the password of {}, and the role to {}", request.name, word(role))
        }
    }
}

/// The failure that two calls report in their response instead of their status.
pub(super) fn failure_in(response: &dyn Any) -> Option<String> {
    if let Some(applied) = response.downcast_ref::<v1::ModuleApplyResponse>() {
        return (!applied.findings.is_empty()).then(|| "its files have errors".into());
    }
    let nodes = &response.downcast_ref::<v1::ModuleControlResponse>()?.nodes;
    let failed: Vec<&str> =
        nodes.iter().filter(|node| !node.failed.is_empty()).map(|node| &*node.name).collect();
    (!failed.is_empty()).then(|| format!("failed on {}", failed.join(", ")))
}

fn or<'a>(name: &'a str, default: &'a str) -> &'a str {
    if name.is_empty() { default } else { name }
}

fn word(value: impl std::fmt::Debug) -> String {
    format!("{value:?}").to_lowercase()
}

/// A name that has not been validated yet. It must neither fill the journal nor forge a line in it.
fn shown(name: &str) -> String {
    name.chars().flat_map(char::escape_debug).take(limits::NAME).collect()
}
