//! The calls of `farm.v1.Farm`: who may make each one, whether it has a dry run, what the audit says about it, and its
//! handler. The table applies to all listeners: the Unix socket, gRPC on TCP, and HTTP.

use farm_core::access::Level;
use farm_core::command::Body;
use farm_core::{Fact, fact, limits};
use farm_proto::v1::farm_server::Farm;
use farm_proto::{Rpc, v1};
use tokio::task::spawn_blocking;
use tonic::{Request, Response, Status};

use super::audit::Action;
use super::dry_run::{self, DryRun};
use super::refuse::refused;
use super::{
    Api, Streamed, access, applog, backup, changes, collect, counters, doctor, drafts, events, explain,
    firewall, keys, levels, login, mirrors, modules, notify, preview, rolling, services, status, survival,
    tiebreak, users,
};

/// Implements [`Farm`] from rows of the form `LEVEL call(REQUEST) -> RESPONSE [, dry_run: KIND], audit: ACTION => HANDLER;`,
/// where `[RESPONSE]` is a stream. `here` is the name of this node. A call does not compile without a row.
macro_rules! calls {
    (@type [$item:ident]) => { Streamed<v1::$item> };
    (@type $message:ident) => { v1::$message };
    (@guard [$item:ident], $api:ident, $call:ident, $stream:expr) => { $api.while_allowed($call, $stream)? };
    (@guard $message:ident, $api:ident, $call:ident, $response:expr) => { $response };
    (@dry_run) => { DryRun::Refused };
    (@dry_run $kind:ident) => { DryRun::$kind };
    (|$api:ident, $call:ident, $here:ident| $(
        $level:ident $name:ident($message:tt: $input:ident) -> $output:tt $(, dry_run: $kind:ident)?,
        audit: $action:expr => $handler:expr;
    )*) => {
        /// What each call needs.
        pub const LEVELS: &[(Rpc, Level)] = &[$((Rpc::$name, Level::$level)),*];

        /// Whether the call is a change that the metadata `farm-dry-run` turns into a check.
        #[must_use]
        pub fn offers_dry_run(call: Rpc) -> bool {
            DryRun::Offered == match call { $(Rpc::$name => calls!(@dry_run $($kind)?)),* }
        }

        #[tonic::async_trait]
        impl Farm for Api {
            type BackupStream = Streamed<v1::BackupPart>;
            type CollectStream = Streamed<v1::CollectedPart>;
            type EventsStream = Streamed<v1::Event>;
            type ModuleApplogStream = Streamed<v1::ModuleLogLines>;
            type WatchStream = Streamed<v1::StatusResponse>;

            $(async fn $name(&self, request: Request<v1::$input>) -> Result<Response<calls!(@type $output)>, Status> {
                let (metadata, extensions, $message) = request.into_parts();
                let head = Request::from_parts(metadata, extensions, ());
                #[allow(unused_variables, reason = "few rows name this node")]
                let $here = self.daemon.config().name.as_str();
                let action: Option<Action> = $action.into();
                let ($api, $call) = (self, &self.admit(&head, Level::$level, action.as_ref())?);
                let is_dry_run = calls!(@dry_run $($kind)?).is_requested(Rpc::$name, head.metadata())?;
                let handled = dry_run::scope(is_dry_run, async { $handler });
                let response = $api.audit.record($call, action.filter(|_| !is_dry_run), handled).await?;
                Ok(Response::new(calls!(@guard $output, $api, $call, response)))
            })*
        }
    };
}

calls! {
    |api, call, here|
    // Login, FirstUser, PasswordChoose and Script write their own events, because only their handlers find out who calls.
    Public login(r: LoginRequest) -> LoginResponse, audit: None => login::login(api, call, r).await;
    Public who_am_i(_: WhoAmIRequest) -> Identity, audit: None => Ok(api.describe(&call.caller));
    Public first_user(r: FirstUserRequest) -> LoginResponse, audit: None => login::first_user(api, call, r).await;
    Public password_choose(r: PasswordChooseRequest) -> LoginResponse, audit: None
        => login::choose_password(api, call, r).await;
    Public authority(_: AuthorityRequest) -> AuthorityResponse, audit: None => users::authority(&*api.handles()?).await;

    Read status(_: StatusRequest) -> StatusResponse, audit: None => Ok(status::now(api, &call.caller).await);
    Read cluster_check(_: ClusterCheckRequest) -> ClusterCheckResponse, audit: None
        => Ok(survival::check(&*api.handles()?).await);
    Read module_template(r: ModuleTemplateRequest) -> ModuleFiles, audit: None
        => modules::template(api.daemon.handles().as_deref(), &r);
    Read explain(r: ExplainRequest) -> ExplainResponse, dry_run: Accepted, audit: None
        => explain::explain(&*api.handles()?, r).await;
    Read counters(_: CountersRequest) -> CountersResponse, audit: None => counters::counters(&*api.handles()?);
    Read events(r: EventsRequest) -> [Event], audit: None => events::stream(api.handles()?, r).await;
    Read why(r: WhyRequest) -> WhyResponse, audit: None => Ok(api.handles()?.health.why(r).await);
    Read watch(_: StatusRequest) -> [StatusResponse], audit: None => status::stream(api, &call.caller);
    Read access_show(_: AccessShowRequest) -> AccessShowResponse, audit: None => Ok(api.show_access());

    Monitor module_applog(r: ModuleApplogRequest) -> [ModuleLogLines], audit: None
        => applog::stream(api.handles()?, r, call.is_admin()).await;
    Monitor history(r: HistoryRequest) -> HistoryResponse, audit: None
        => super::history::traffic(&*api.handles()?, r).await;
    Monitor incidents(r: IncidentsRequest) -> IncidentsResponse, audit: None
        => super::history::incidents(&*api.handles()?, r).await;
    Monitor module_templates(_: ModuleTemplatesRequest) -> ModuleTemplatesResponse, audit: None => Ok(modules::templates());
    Monitor module_history(r: ModuleHistoryRequest) -> ModuleHistoryResponse, audit: None
        => modules::history(&*api.handles()?, r).await;
    Monitor login_renew(_: LoginRenewRequest) -> LoginResponse, audit: None => login::renew(api, call);
    Monitor logout(_: LogoutRequest) -> Done,
        audit: action(Verb::LogOut, "")
        => login::logout(&*api.handles()?, call).await;
    Monitor password_change(r: PasswordChangeRequest) -> LoginResponse,
        audit: action(Verb::Change, fact!("object_own_password", "the password of their account"))
        => login::change_password(api, call, r).await;

    Control tie_break_rehearse(_: TieBreakRehearseRequest) -> TieBreakResponse,
        audit: action(Verb::Test, fact!("object_tie_break", "the tie-break"))
        => tiebreak::self_test(&*api.handles()?).await;
    Control preview(r: PreviewRequest) -> Consequences, dry_run: Accepted, audit: None
        => preview::preview(&*api.handles()?, r).await;
    Control firewall_check(r: FirewallCheckRequest) -> FirewallCheckResponse, audit: None
        => firewall::check(&*api.handles()?, r).await;
    Control module_weight(r: ModuleWeightRequest) -> Done, dry_run: Offered,
        audit: action(Verb::Set, fact!("object_weight", "the weight of {node} for {module} to {weight}",
            node = shown(&r.node), module = shown(&r.module), weight = r.weight)).about(&r.module)
        => changes::module_weight(&*api.handles()?, r).await;
    Control module_weights(r: ModuleWeightsRequest) -> Done, dry_run: Offered,
        audit: action(Verb::Set, fact!("object_weights", "the weights of {module}", module = shown(&r.module)))
            .about(&r.module)
        => changes::module_weights(&*api.handles()?, r).await;
    Control module_control(r: ModuleControlRequest) -> ModuleControlResponse,
        audit: control(&r).about(&r.module)
        => modules::control(&*api.handles()?, r).await;
    Control module_rolling_restart(r: ModuleRollingRestartRequest) -> ModuleRollingRestartResponse, dry_run: Offered,
        audit: action(if r.cancel { Verb::End } else { Verb::Start },
            fact!("object_rolling_restart", "a rolling restart of {module}", module = shown(&r.module))).about(&r.module)
        => rolling::restart(&*api.handles()?, r).await;
    Control module_swap(r: ModuleSwapRequest) -> PrimaryChange,
        audit: action(Verb::Start, fact!("object_swap", "a swap of {module}", module = shown(&r.module)))
            .about(&r.module).unless(r.dry_run)
        => mirrors::swap(&*api.handles()?, r).await;
    Control module_prim(r: ModulePrimRequest) -> PrimaryChange,
        audit: action(Verb::Start, fact!("object_primary", "{module} as primary on {node}",
            module = shown(&r.module), node = shown(&r.node))).about(&r.module).unless(r.dry_run)
        => mirrors::prim(&*api.handles()?, r).await;
    Control module_verify(r: ModuleVerifyRequest) -> ModuleVerifyResponse,
        audit: action(Verb::Start, fact!("object_verification", "a verification of {module}", module = shown(&r.module)))
            .about(&r.module).unless(r.dry_run)
        => mirrors::verify(&*api.handles()?, r).await;
    Control node_restart(r: NodeRestartRequest) -> Done, dry_run: Offered,
        audit: action(Verb::Restart, fact!("object_daemon", "the daemon of {node}", node = shown(or(&r.node, here))))
        => changes::node_restart(&*api.handles()?, r).await;
    Control maintenance_on(r: MaintenanceOnRequest) -> Done, dry_run: Offered,
        audit: action(Verb::Start, if r.no_drain {
            fact!("object_maintenance_no_drain", "the maintenance of {node} without a drain", node = shown(or(&r.node, here)))
        } else {
            fact!("object_maintenance", "the maintenance of {node}", node = shown(or(&r.node, here)))
        })
        => changes::maintenance_on(&*api.handles()?, r).await;
    Control maintenance_off(r: MaintenanceOffRequest) -> Done, dry_run: Offered,
        audit: action(Verb::End, fact!("object_maintenance", "the maintenance of {node}", node = shown(or(&r.node, here))))
        => changes::maintenance_off(&*api.handles()?, r).await;
    Control collect(r: CollectRequest) -> [CollectedPart],
        audit: action(Verb::Download, fact!("object_snapshot", "a support snapshot"))
        => collect::collect(api.handles()?, r).map(|parts| access::support_file_for(call, parts));
    Control notify_test(_: NotifyTestRequest) -> NotifyTestResponse,
        audit: action(Verb::Test, fact!("object_notifications", "the notifications of {node}", node = shown(here)))
        => Ok(api.handles()?.notifier.test().await);
    Control drill(r: DrillRequest) -> DrillResponse,
        audit: action(Verb::Start, fact!("object_drill", "a drill of {target}",
            target = shown_or(or(&r.module, &r.node), fact!("the_leader", "the leader")))).unless(r.dry_run)
        => api.handles()?.peers.drill(r).await.map_err(|p| refused(&p));
    Control doctor(r: DoctorRequest) -> DoctorResponse, audit: None => doctor::doctor(&*api.handles()?, r).await;

    Admin invite(r: InviteRequest) -> InviteResponse,
        audit: action(Verb::Create, fact!("object_invitation", "an invitation"))
        => keys::invite(&*api.handles()?, &r).await;
    Admin leave(r: LeaveRequest) -> Done, dry_run: Offered,
        audit: action(if r.now { Verb::ShutOut } else { Verb::Remove }, shown(or(&r.node, here)))
        => keys::leave(&*api.handles()?, r).await;
    Admin node_set(r: NodeSetRequest) -> Done, dry_run: Offered,
        audit: action(Verb::Change, fact!("object_node_settings", "the addresses or the room of {node}",
            node = shown(&r.node)))
        => changes::node_set(&*api.handles()?, r).await;
    Admin tie_break_set(r: TieBreakRequest) -> TieBreakResponse,
        audit: action(if r.kind == 0 { Verb::Remove } else { Verb::Set }, fact!("object_tie_break", "the tie-break"))
        => tiebreak::set(&*api.handles()?, r).await;
    Admin tie_break_suggest(_: TieBreakSuggestRequest) -> TieBreakSuggestion, audit: None
        => Ok(crate::tiebreak::suggest(&api.handles()?.cluster.snapshot().state).await.unwrap_or_default());
    Admin firewall_open(r: FirewallOpenRequest) -> NodeFirewall,
        audit: action(Verb::Open, fact!("object_firewall", "ports in the firewall of {node}", node = shown(or(&r.node, here))))
        => firewall::open(&*api.handles()?, r).await;
    Admin service_add(r: ServiceAddRequest) -> Done, dry_run: Offered,
        audit: action(Verb::Add, fact!("object_new_service", "a service to {module}", module = shown(&r.module)))
            .about(&r.module)
        => services::add(&*api.handles()?, r).await;
    Admin service_remove(r: ServiceRemoveRequest) -> Done, dry_run: Offered,
        audit: action(Verb::Remove, fact!("object_old_service", "a service from {module}", module = shown(&r.module)))
            .about(&r.module)
        => services::remove(&*api.handles()?, r).await;
    Admin cluster_finalize(_: ClusterFinalizeRequest) -> Done, dry_run: Offered,
        audit: action(Verb::Raise, fact!("object_feature_level", "the feature level"))
        => levels::finalize(&*api.handles()?).await;
    Admin cluster_secure(_: ClusterSecureRequest) -> Done,
        audit: action(Verb::Secure, fact!("object_cluster", "the cluster"))
        => keys::secure(&*api.handles()?).await;
    Admin cluster_rename(r: ClusterRenameRequest) -> Done, dry_run: Offered,
        audit: action(Verb::Rename, fact!("object_cluster_name", "the cluster to {name}", name = shown(&r.name)))
        => changes::propose(&*api.handles()?, Body::ClusterRename(r.name)).await;
    Admin module_set(r: ModuleSetRequest) -> Done, dry_run: Offered,
        audit: action(Verb::Set, fact!("object_drain", "the drain timeout of {module}", module = shown(&r.module)))
            .about(&r.module)
        => changes::module_set(&*api.handles()?, r).await;
    Admin module_hold(r: ModuleHoldRequest) -> Done, dry_run: Offered,
        audit: action(Verb::Set, fact!("object_hold", "the hold time of {module}", module = shown(&r.module)))
            .about(&r.module)
        => changes::module_hold(&*api.handles()?, r).await;
    Admin module_apply(r: ModuleApplyRequest) -> ModuleApplyResponse,
        audit: action(Verb::Apply, shown(&r.module)).about(&r.module).unless(r.dry_run)
        => modules::apply(&*api.handles()?, r).await;
    Admin module_probe(r: ModuleProbeRequest) -> ModuleProbeResponse, audit: None
        => Ok(drafts::probe(&*api.handles()?, r).await);
    Admin unit_disable(r: UnitDisableRequest) -> ModuleProbeResponse,
        audit: action(Verb::Disable, fact!("object_unit", "the systemd unit {unit}", unit = shown(&r.unit)))
        => drafts::disable_unit(&*api.handles()?, r).await;
    Admin module_import(r: ModuleImportRequest) -> ModuleImportResponse, audit: None
        => spawn_blocking(move || drafts::import(&r)).await.map_err(|e| Status::internal(e.to_string()))?;
    Admin module_rollback(r: ModuleRollbackRequest) -> ModuleApplyResponse,
        audit: action(Verb::RollBack, shown(&r.module)).about(&r.module).unless(r.dry_run)
        => rolling::rollback(&*api.handles()?, r).await;
    Admin module_export(r: ModuleExportRequest) -> ModuleFiles,
        audit: action(Verb::Download, fact!("object_files", "the files of {module}", module = shown(&r.module)))
        => modules::export(&*api.handles()?, &r);
    Admin module_force(r: ModuleForceRequest) -> PrimaryChange,
        audit: action(Verb::Start, fact!("object_forced_primary", "{module} as primary on {node} by force",
            module = shown(&r.module), node = shown(&r.node))).about(&r.module).unless(r.dry_run)
        => mirrors::force(&*api.handles()?, r).await;
    Admin module_remove(r: ModuleRemoveRequest) -> Done,
        audit: action(Verb::Remove, fact!("object_module", "the module {module}", module = shown(&r.module))).about(&r.module)
        => modules::remove(&*api.handles()?, r).await;
    Admin profile_set(r: ProfileSetRequest) -> Done, dry_run: Offered,
        audit: action(Verb::Set, fact!("object_profile", "the timing profile to {profile}", profile = word(r.profile())))
        => changes::profile_set(&*api.handles()?, r).await;
    Admin notify_show(_: NotifyShowRequest) -> NotifyShowResponse, audit: None => notify::show(&*api.handles()?);
    Admin notify_set(r: NotifySetRequest) -> Done, dry_run: Offered,
        audit: action(if r.settings.is_some() { Verb::Set } else { Verb::Remove },
            fact!("object_farm_notifications", "the notifications of the farm"))
        => notify::set(&*api.handles()?, r).await;
    Admin backup(_: BackupRequest) -> [BackupPart],
        audit: action(Verb::Download, fact!("object_backup", "a backup"))
        => backup::parts(&*api.handles()?);
    Admin user_list(_: UserListRequest) -> UserListResponse, audit: None => Ok(users::list(&*api.handles()?));
    Admin user_add(r: UserAddRequest) -> Done,
        audit: action(Verb::Add, fact!("object_new_user", "the user {name} with the role {role}",
            name = shown(&r.name), role = word(r.role())))
        => users::add(&*api.handles()?, &api.passwords, r).await;
    Admin user_put(r: UserPutRequest) -> UserPutResponse,
        audit: action(Verb::Set, fact!("object_new_user", "the user {name} with the role {role}",
            name = shown(&r.name), role = word(r.role()))).unless(r.dry_run)
        => users::put(&*api.handles()?, &api.passwords, r).await;
    Admin user_set(r: UserSetRequest) -> Done,
        audit: user_set(&r)
        => users::set(&*api.handles()?, &api.passwords, r).await;
    Admin user_remove(r: UserRemoveRequest) -> Done,
        audit: action(Verb::Remove, fact!("object_user", "the user {name}", name = shown(&r.name)))
        => users::remove(&*api.handles()?, r).await;
    Admin password_link(r: PasswordLinkRequest) -> PasswordLinkResponse,
        audit: action(Verb::Create, fact!("object_password_link", "a password link for {name}", name = shown(&r.name)))
        => users::password_link(api, r).await;
    Admin token_list(_: TokenListRequest) -> TokenListResponse, audit: None => Ok(users::list_tokens(&*api.handles()?));
    Admin token_create(r: TokenCreateRequest) -> TokenCreateResponse,
        audit: action(Verb::Create, fact!("object_new_token", "the token {name} with the role {role}",
            name = shown(&r.name), role = word(r.role())))
        => users::create_token(&*api.handles()?, r).await;
    Admin token_revoke(r: TokenRevokeRequest) -> Done,
        audit: action(Verb::Revoke, fact!("object_token", "the token {name}", name = shown(&r.name)))
        => users::revoke_token(&*api.handles()?, r).await;
    Admin console_show(_: ConsoleShowRequest) -> ConsoleSettings, audit: None => Ok(api.daemon.console().show());
    Admin console_set(r: ConsoleSetRequest) -> ConsoleSettings,
        audit: action(Verb::Test, fact!("object_console", "new console settings on {node}", node = shown(here)))
        => api.daemon.console().set(r).await.map_err(|p| refused(&p));
    Admin console_confirm(_: ConsoleConfirmRequest) -> ConsoleSettings,
        audit: action(Verb::Apply, fact!("object_console", "new console settings on {node}", node = shown(here)))
        => api.daemon.console().confirm().await.map_err(|p| refused(&p));
    Admin access_set(r: AccessSetRequest) -> Done,
        audit: action(if r.open { Verb::Open } else { Verb::Close }, fact!("object_farm", "the farm"))
        => users::set_open(&*api.handles()?, r).await;

    Local init(r: InitRequest) -> InitResponse,
        audit: action(Verb::Create, fact!("object_cluster", "the cluster"))
        => api.daemon.clone().found(r).await.map_err(|p| refused(&p));
    Local join(r: JoinClusterRequest) -> JoinClusterResponse,
        audit: action(Verb::Add, fact!("object_joiner", "{node} to the cluster of {peer}",
            node = shown(here), peer = shown(&r.peer)))
        => api.daemon.clone().join(r).await.map_err(|p| refused(&p));
    Local script(r: ScriptRequest) -> ScriptResponse, audit: None => modules::script(&*api.handles()?, &r).await;
    Local setup_code(_: SetupCodeRequest) -> SetupCodeResponse, audit: None => login::show_setup_code(api);
}

/// Defines [`Verb`] and [`action`] from rows of the form `VERB => DONE, TRIED;`.
macro_rules! verbs {
    (|$object:ident| $($verb:ident => $done:expr, $tried:expr;)*) => {
        /// What a call does to its object.
        enum Verb { $($verb),* }

        /// Every name in `object` that comes from the client must have passed [`shown`].
        fn action(verb: Verb, object: impl Into<Fact>) -> Action {
            let $object: &Fact = &object.into();
            match verb { $(Verb::$verb => Action { done: $done, tried: $tried, module: None }),* }
        }
    };
}

verbs! {
    |object|
    Add => fact!("did_add", "added {object}", object), fact!("tried_add", "tried to add {object}", object);
    Apply => fact!("did_apply", "applied {object}", object), fact!("tried_apply", "tried to apply {object}", object);
    Change => fact!("did_change", "changed {object}", object), fact!("tried_change", "tried to change {object}", object);
    Close => fact!("did_close", "closed {object}", object), fact!("tried_close", "tried to close {object}", object);
    Create => fact!("did_create", "created {object}", object), fact!("tried_create", "tried to create {object}", object);
    Disable => fact!("did_disable", "disabled {object}", object), fact!("tried_disable", "tried to disable {object}", object);
    Download => fact!("did_download", "downloaded {object}", object), fact!("tried_download", "tried to download {object}", object);
    Enable => fact!("did_enable", "enabled {object}", object), fact!("tried_enable", "tried to enable {object}", object);
    End => fact!("did_end", "ended {object}", object), fact!("tried_end", "tried to end {object}", object);
    Open => fact!("did_open", "opened {object}", object), fact!("tried_open", "tried to open {object}", object);
    Raise => fact!("did_raise", "raised {object}", object), fact!("tried_raise", "tried to raise {object}", object);
    Remove => fact!("did_remove", "removed {object}", object), fact!("tried_remove", "tried to remove {object}", object);
    Rename => fact!("did_rename", "renamed {object}", object), fact!("tried_rename", "tried to rename {object}", object);
    Restart => fact!("did_restart", "restarted {object}", object), fact!("tried_restart", "tried to restart {object}", object);
    Revoke => fact!("did_revoke", "revoked {object}", object), fact!("tried_revoke", "tried to revoke {object}", object);
    RollBack => fact!("did_roll_back", "rolled back {object}", object), fact!("tried_roll_back", "tried to roll back {object}", object);
    Secure => fact!("did_secure", "secured {object}", object), fact!("tried_secure", "tried to secure {object}", object);
    Set => fact!("did_set", "set {object}", object), fact!("tried_set", "tried to set {object}", object);
    ShutOut => fact!("did_shut_out", "shut out {object}", object), fact!("tried_shut_out", "tried to shut out {object}", object);
    Start => fact!("did_start", "started {object}", object), fact!("tried_start", "tried to start {object}", object);
    Stop => fact!("did_stop", "stopped {object}", object), fact!("tried_stop", "tried to stop {object}", object);
    Test => fact!("did_test", "tested {object}", object), fact!("tried_test", "tried to test {object}", object);
    LogOut => fact!("did_log_out", "logged out"), fact!("tried_log_out", "tried to log out");
}

impl Action {
    fn about(self, module: &str) -> Self {
        Self { module: Some(shown(module)), ..self }
    }

    fn unless(self, dry_run: bool) -> Option<Self> {
        (!dry_run).then_some(self)
    }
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
        v1::ModuleAction::Start | v1::ModuleAction::Mount => of_module(Verb::Start),
        v1::ModuleAction::Stop
        | v1::ModuleAction::Shutdown
        | v1::ModuleAction::Kill
        | v1::ModuleAction::Unmount => of_module(Verb::Stop),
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
