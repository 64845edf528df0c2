//! What the audit says about each call.

use std::any::Any;

use farm_core::{Fact, fact, limits};
use farm_proto::v1;

use super::verbs::Verb;

/// A change, or the download of something secret.
pub(super) struct Action {
    verb: Verb,
    object: Fact,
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

    pub(super) fn done(&self) -> Fact {
        self.verb.done(&self.object)
    }

    pub(super) fn tried(&self) -> Fact {
        self.verb.tried(&self.object)
    }
}

/// A request.
pub(super) trait Audited {
    /// What it does when it is sent to the node `here`; `None` if it is not recorded.
    fn action(&self, _here: &str) -> Option<Action> {
        None
    }
}

/// Every name in `object` that comes from the client must have passed [`shown`].
fn action(verb: Verb, object: impl Into<Fact>) -> Action {
    Action { verb, object: object.into(), module: None }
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
    ConsoleShowRequest FirewallCheckRequest ModuleHistoryRequest ModuleImportRequest ModuleProbeRequest PreviewRequest TieBreakSuggestRequest
    // Their handlers write events, because only they find out who calls.
    FirstUserRequest LoginRequest PasswordChooseRequest ScriptRequest
}

audited! {
    InitRequest(_, _) => action(Verb::Create, fact!("object_cluster", "the cluster"));
    JoinClusterRequest(r, here) =>
        action(Verb::Add, fact!("object_joiner", "{node} to the cluster of {peer}",
            node = shown(here), peer = shown(&r.peer)));
    InviteRequest(_, _) => action(Verb::Create, fact!("object_invitation", "an invitation"));
    LeaveRequest(r, here) => action(if r.now { Verb::ShutOut } else { Verb::Remove }, shown(or(&r.node, here)));
    NodeSetRequest(r, _) =>
        action(Verb::Change, fact!("object_node_settings", "the addresses or the room of {node}",
            node = shown(&r.node)));
    NodeRestartRequest(r, here) =>
        action(Verb::Restart, fact!("object_daemon", "the daemon of {node}", node = shown(or(&r.node, here))));
    MaintenanceOnRequest(r, here) => action(Verb::Start, if r.no_drain {
        fact!("object_maintenance_no_drain", "the maintenance of {node} without a drain", node = shown(or(&r.node, here)))
    } else {
        fact!("object_maintenance", "the maintenance of {node}", node = shown(or(&r.node, here)))
    });
    MaintenanceOffRequest(r, here) =>
        action(Verb::End, fact!("object_maintenance", "the maintenance of {node}", node = shown(or(&r.node, here))));
    ClusterFinalizeRequest(_, _) => action(Verb::Raise, fact!("object_feature_level", "the feature level"));
    ClusterSecureRequest(_, _) => action(Verb::Secure, fact!("object_cluster", "the cluster"));
    ClusterRenameRequest(r, _) =>
        action(Verb::Rename, fact!("object_cluster_name", "the cluster to {name}", name = shown(&r.name)));
    ProfileSetRequest(r, _) =>
        action(Verb::Set, fact!("object_profile", "the timing profile to {profile}", profile = word(r.profile())));
    TieBreakRequest(r, _) =>
        action(if r.kind == 0 { Verb::Remove } else { Verb::Set }, fact!("object_tie_break", "the tie-break"));
    TieBreakRehearseRequest(_, _) => action(Verb::Test, fact!("object_tie_break", "the tie-break"));
    NotifyTestRequest(_, here) =>
        action(Verb::Test, fact!("object_notifications", "the notifications of {node}", node = shown(here)));
    DrillRequest(r, _) =>
        action(Verb::Start, fact!("object_drill", "a drill of {target}",
            target = shown_or(or(&r.module, &r.node), fact!("the_leader", "the leader"))))
            .unless(r.dry_run);
    FirewallOpenRequest(r, here) =>
        action(Verb::Open, fact!("object_firewall", "ports in the firewall of {node}",
            node = shown(or(&r.node, here))));
    BackupRequest(_, _) => action(Verb::Download, fact!("object_backup", "a backup"));
    CollectRequest(_, _) => action(Verb::Download, fact!("object_snapshot", "a support snapshot"));

    ServiceAddRequest(r, _) =>
        action(Verb::Add, fact!("object_new_service", "a service to {module}", module = shown(&r.module)))
            .about(&r.module);
    ServiceRemoveRequest(r, _) =>
        action(Verb::Remove, fact!("object_old_service", "a service from {module}", module = shown(&r.module)))
            .about(&r.module);
    ModuleApplyRequest(r, _) => action(Verb::Apply, shown(&r.module)).about(&r.module).unless(r.dry_run);
    ModuleRollbackRequest(r, _) => action(Verb::RollBack, shown(&r.module)).about(&r.module).unless(r.dry_run);
    ModuleExportRequest(r, _) =>
        action(Verb::Download, fact!("object_files", "the files of {module}", module = shown(&r.module)));
    ModuleRemoveRequest(r, _) =>
        action(Verb::Remove, fact!("object_module", "the module {module}", module = shown(&r.module))).about(&r.module);
    ModuleSetRequest(r, _) =>
        action(Verb::Set, fact!("object_drain", "the drain timeout of {module}", module = shown(&r.module)))
            .about(&r.module);
    ModuleControlRequest(r, _) => control(r).about(&r.module);
    ModuleSwapRequest(r, _) =>
        action(Verb::Start, fact!("object_swap", "a swap of {module}", module = shown(&r.module)))
            .about(&r.module).unless(r.dry_run);
    ModulePrimRequest(r, _) =>
        action(Verb::Start, fact!("object_primary", "{module} as primary on {node}",
            module = shown(&r.module), node = shown(&r.node))).about(&r.module).unless(r.dry_run);
    ModuleForceRequest(r, _) =>
        action(Verb::Start, fact!("object_forced_primary", "{module} as primary on {node} by force",
            module = shown(&r.module), node = shown(&r.node))).about(&r.module).unless(r.dry_run);
    ModuleVerifyRequest(r, _) =>
        action(Verb::Start, fact!("object_verification", "a verification of {module}", module = shown(&r.module)))
            .about(&r.module).unless(r.dry_run);
    ModuleWeightsRequest(r, _) =>
        action(Verb::Set, fact!("object_weights", "the weights of {module}", module = shown(&r.module))).about(&r.module);
    UnitDisableRequest(r, _) => action(Verb::Disable, fact!("object_unit", "the systemd unit {unit}", unit = shown(&r.unit)));
    ModuleWeightRequest(r, _) =>
        action(Verb::Set, fact!("object_weight", "the weight of {node} for {module} to {weight}",
            node = shown(&r.node), module = shown(&r.module), weight = r.weight)).about(&r.module);

    LogoutRequest(_, _) => action(Verb::LogOut, "");
    PasswordChangeRequest(_, _) => action(Verb::Change, fact!("object_own_password", "the password of their account"));
    UserAddRequest(r, _) =>
        action(Verb::Add, fact!("object_new_user", "the user {name} with the role {role}",
            name = shown(&r.name), role = word(r.role())));
    PasswordLinkRequest(r, _) =>
        action(Verb::Create, fact!("object_password_link", "a password link for {name}", name = shown(&r.name)));
    UserSetRequest(r, _) => user_set(r);
    UserRemoveRequest(r, _) => action(Verb::Remove, fact!("object_user", "the user {name}", name = shown(&r.name)));
    TokenCreateRequest(r, _) =>
        action(Verb::Create, fact!("object_new_token", "the token {name} with the role {role}",
            name = shown(&r.name), role = word(r.role())));
    TokenRevokeRequest(r, _) => action(Verb::Revoke, fact!("object_token", "the token {name}", name = shown(&r.name)));
    ConsoleSetRequest(_, here) => action(Verb::Test, fact!("object_console", "new console settings on {node}", node = shown(here)));
    ConsoleConfirmRequest(_, here) => action(Verb::Apply, fact!("object_console", "new console settings on {node}", node = shown(here)));
    AccessSetRequest(r, _) => action(if r.open { Verb::Open } else { Verb::Close }, fact!("object_farm", "the farm"));
}

fn control(request: &v1::ModuleControlRequest) -> Action {
    let (module, node) = (&request.module, shown_or(&request.node, fact!("all_servers", "all servers")));
    let of_module =
        |verb| action(verb, fact!("object_application", "{module} on {node}", module = shown(module), node));
    let of_check = |verb| {
        action(
            verb,
            fact!(
                "object_check",
                "the check {check} of {module} on {node}",
                check = shown(&request.resource),
                module = shown(module),
                node
            ),
        )
    };
    match request.action() {
        v1::ModuleAction::Start => of_module(Verb::Start),
        v1::ModuleAction::Stop | v1::ModuleAction::Shutdown | v1::ModuleAction::Kill => of_module(Verb::Stop),
        v1::ModuleAction::Restart | v1::ModuleAction::Stopstart => of_module(Verb::Restart),
        v1::ModuleAction::CheckOff => of_check(Verb::Disable),
        v1::ModuleAction::CheckOn => of_check(Verb::Enable),
        v1::ModuleAction::Verify => of_module(Verb::Test),
        v1::ModuleAction::Unspecified => of_module(Verb::Change),
    }
}

fn user_set(request: &v1::UserSetRequest) -> Action {
    match (request.role(), &request.password) {
        (v1::UserRole::Unspecified, _) => action(
            Verb::Change,
            fact!("object_password", "the password of {name}", name = shown(&request.name)),
        ),
        (role, None) => action(
            Verb::Change,
            fact!(
                "object_role",
                "the role of {name} to {role}",
                name = shown(&request.name),
                role = word(role)
            ),
        ),
        (role, Some(_)) => action(
            Verb::Change,
            fact!(
                "object_password_and_role",
                "the password of {name}, and the role to {role}",
                name = shown(&request.name),
                role = word(role)
            ),
        ),
    }
}

/// The failure that two calls report in their response instead of their status.
pub(super) fn failure_in(response: &dyn Any) -> Option<Fact> {
    if let Some(applied) = response.downcast_ref::<v1::ModuleApplyResponse>() {
        return (!applied.findings.is_empty()).then(|| fact!("files_have_errors", "its files have errors"));
    }
    let nodes = &response.downcast_ref::<v1::ModuleControlResponse>()?.nodes;
    let failed: Vec<&str> =
        nodes.iter().filter(|node| !node.failed.is_empty()).map(|node| &*node.name).collect();
    (!failed.is_empty()).then(|| fact!("failed_on", "failed on {nodes}", nodes = failed.join(", ")))
}

/// The revision that a call has stored.
pub(super) fn revision_in(response: &dyn Any) -> Option<u64> {
    response
        .downcast_ref::<v1::ModuleApplyResponse>()
        .map(|applied| applied.revision)
        .filter(|revision| *revision != 0)
}

fn or<'a>(name: &'a str, default: &'a str) -> &'a str {
    if name.is_empty() { default } else { name }
}

fn shown_or(name: &str, default: Fact) -> Fact {
    if name.is_empty() { default } else { shown(name).into() }
}

fn word(value: impl std::fmt::Debug) -> String {
    format!("{value:?}").to_lowercase()
}

/// A name that has not been validated yet. It must neither fill the journal nor forge a line in it.
fn shown(name: &str) -> String {
    name.chars().flat_map(char::escape_debug).take(limits::NAME).collect()
}
