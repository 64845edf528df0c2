//! The gRPC services: `farm.v1.Farm` for clients in this file, and `farm.v1.Peer` for other nodes in [`peer`].
//!
//! The table at the end says who may make each call. It applies to all listeners: the Unix socket, gRPC on TCP, and HTTP.

mod access;
mod actions;
mod applog;
mod audit;
mod backup;
mod changes;
mod collect;
mod counters;
mod doctor;
mod drafts;
mod dry_run;
mod events;
mod explain;
mod files;
mod firewall;
mod keys;
mod levels;
mod login;
pub mod look;
mod mirrors;
mod modules;
mod passwords;
pub mod peer;
mod preview;
mod refuse;
pub mod socket;
pub mod standard;
mod status;
mod survival;
mod tiebreak;
mod users;
mod verbs;
mod zip;

use std::sync::Arc;

use farm_core::access::Level;
use farm_host::quota::Quota;
use farm_proto::v1;
use farm_proto::v1::farm_server::Farm;
use futures::stream::BoxStream;
use refuse::refused;
use tokio::task::spawn_blocking;
use tonic::{Request, Response, Status};

use self::actions::Audited;
use self::audit::Audit;
use self::passwords::Passwords;
use self::status::SharedStatus;
use crate::handles::{Handles, Lifecycle};

/// The service. All listeners must use clones of one value, so that they share its limits.
#[derive(Clone)]
pub struct Api {
    daemon: Arc<dyn Lifecycle>,
    audit: Arc<Audit>,
    passwords: Arc<Passwords>,
    status: Arc<SharedStatus>,
    streams: Quota,
}

type Streamed<T> = BoxStream<'static, Result<T, Status>>;

impl Api {
    /// Serves `daemon`.
    #[must_use]
    pub fn new(daemon: Arc<dyn Lifecycle>) -> Self {
        let audit = Arc::new(Audit::new(daemon.clone()));
        Self {
            daemon,
            audit,
            passwords: Arc::default(),
            status: Arc::default(),
            streams: access::stream_quota(),
        }
    }

    fn handles(&self) -> Result<Arc<Handles>, Status> {
        self.daemon.handles().ok_or_else(refuse::not_member)
    }
}

/// Implements [`Farm`] from rows of the form `LEVEL call(REQUEST) -> RESPONSE = HANDLER;`, where `[RESPONSE]` is a stream. A call
/// does not compile without a row, a level, and an entry in [`actions`].
macro_rules! calls {
    (@type [$item:ident]) => { Streamed<v1::$item> };
    (@type $message:ident) => { v1::$message };
    (@guard [$item:ident], $api:ident, $call:ident, $stream:expr) => { $api.while_allowed($call, $stream)? };
    (@guard $message:ident, $api:ident, $call:ident, $response:expr) => { $response };
    (|$api:ident, $call:ident| $($level:ident $name:ident($request:tt: $input:ident) -> $output:tt = $handler:expr;)*) => {
        /// What each call needs, by the name of its method.
        pub const LEVELS: &[(&str, Level)] = &[$((stringify!($name), Level::$level)),*];

        #[tonic::async_trait]
        impl Farm for Api {
            type BackupStream = Streamed<v1::BackupPart>;
            type CollectStream = Streamed<v1::CollectedPart>;
            type EventsStream = Streamed<v1::Event>;
            type ModuleApplogStream = Streamed<v1::ModuleLogLines>;
            type WatchStream = Streamed<v1::StatusResponse>;

            $(async fn $name(&self, request: Request<v1::$input>) -> Result<Response<calls!(@type $output)>, Status> {
                let action = Audited::action(request.get_ref(), &self.daemon.config().name);
                let ($api, $call) = (self, &self.admit(&request, Level::$level, action.as_ref())?);
                let is_dry_run = dry_run::is_requested(stringify!($name), request.metadata())?;
                let $request = request.into_inner();
                let handled = dry_run::scope(is_dry_run, async { $handler });
                let response = $api.audit.record($call, action.filter(|_| !is_dry_run), handled).await?;
                Ok(Response::new(calls!(@guard $output, $api, $call, response)))
            })*
        }
    };
}

calls! {
    |api, call|
    Public login(request: LoginRequest) -> LoginResponse =
        login::login(api, call, request).await;
    Public who_am_i(_: WhoAmIRequest) -> Identity =
        Ok(api.describe(&call.caller));
    Public first_user(request: FirstUserRequest) -> LoginResponse =
        login::first_user(api, call, request).await;
    Public password_choose(request: PasswordChooseRequest) -> LoginResponse = login::choose_password(api, call, request).await;
    Public authority(_: AuthorityRequest) -> AuthorityResponse =
        users::authority(&*api.handles()?).await;

    Read status(_: StatusRequest) -> StatusResponse =
        Ok(status::now(api, &call.caller).await);
    Read cluster_check(_: ClusterCheckRequest) -> ClusterCheckResponse =
        Ok(survival::check(&*api.handles()?).await);
    Read module_template(request: ModuleTemplateRequest) -> ModuleFiles =
        modules::template(api.daemon.handles().as_deref(), &request);
    Read explain(request: ExplainRequest) -> ExplainResponse =
        explain::explain(&*api.handles()?, request).await;
    Read counters(_: CountersRequest) -> CountersResponse =
        counters::counters(&*api.handles()?);
    Read events(request: EventsRequest) -> [Event] =
        events::stream(api.handles()?, request).await;
    Read why(request: WhyRequest) -> WhyResponse =
        Ok(api.handles()?.health.why(request).await);
    Read watch(_: StatusRequest) -> [StatusResponse] =
        status::stream(api, &call.caller);
    Read access_show(_: AccessShowRequest) -> AccessShowResponse =
        Ok(api.show_access());

    Monitor module_applog(request: ModuleApplogRequest) -> [ModuleLogLines] =
        applog::stream(api.handles()?, request, call.is_admin()).await;
    Monitor module_templates(_: ModuleTemplatesRequest) -> ModuleTemplatesResponse =
        Ok(modules::templates());
    Monitor module_history(request: ModuleHistoryRequest) -> ModuleHistoryResponse =
        modules::history(&*api.handles()?, request).await;
    Monitor login_renew(_: LoginRenewRequest) -> LoginResponse =
        login::renew(api, call);
    Monitor logout(_: LogoutRequest) -> Done =
        login::logout(&*api.handles()?, call).await;
    Monitor password_change(request: PasswordChangeRequest) -> LoginResponse =
        login::change_password(api, call, request).await;

    Control tie_break_rehearse(_: TieBreakRehearseRequest) -> TieBreakResponse =
        tiebreak::self_test(&*api.handles()?).await;
    Control preview(request: PreviewRequest) -> Consequences =
        preview::preview(&*api.handles()?, request).await;
    Control firewall_check(request: FirewallCheckRequest) -> FirewallCheckResponse =
        firewall::check(&*api.handles()?, request).await;
    Control module_weight(request: ModuleWeightRequest) -> Done =
        changes::module_weight(&*api.handles()?, request).await;
    Control module_weights(request: ModuleWeightsRequest) -> Done = changes::module_weights(&*api.handles()?, request).await;
    Control module_control(request: ModuleControlRequest) -> ModuleControlResponse =
        modules::control(&*api.handles()?, request).await;
    Control module_swap(request: ModuleSwapRequest) -> PrimaryChange = mirrors::swap(&*api.handles()?, request).await;
    Control module_prim(request: ModulePrimRequest) -> PrimaryChange = mirrors::prim(&*api.handles()?, request).await;
    Control module_verify(request: ModuleVerifyRequest) -> ModuleVerifyResponse =
        mirrors::verify(&*api.handles()?, request).await;
    Control node_restart(request: NodeRestartRequest) -> Done =
        changes::node_restart(&*api.handles()?, request).await;
    Control maintenance_on(request: MaintenanceOnRequest) -> Done =
        changes::maintenance_on(&*api.handles()?, request).await;
    Control maintenance_off(request: MaintenanceOffRequest) -> Done =
        changes::maintenance_off(&*api.handles()?, request).await;
    Control collect(request: CollectRequest) -> [CollectedPart] =
        collect::collect(api.handles()?, request).map(|parts| access::support_file_for(call, parts));
    Control notify_test(_: NotifyTestRequest) -> NotifyTestResponse =
        Ok(api.handles()?.notifier.test().await);
    Control drill(request: DrillRequest) -> DrillResponse =
        api.handles()?.peers.drill(request).await.map_err(|p| refused(&p));
    Control doctor(request: DoctorRequest) -> DoctorResponse =
        doctor::doctor(&*api.handles()?, request).await;

    Admin invite(request: InviteRequest) -> InviteResponse =
        keys::invite(&*api.handles()?, &request).await;
    Admin leave(request: LeaveRequest) -> Done =
        keys::leave(&*api.handles()?, request).await;
    Admin node_set(request: NodeSetRequest) -> Done =
        changes::node_set(&*api.handles()?, request).await;
    Admin tie_break_set(request: TieBreakRequest) -> TieBreakResponse =
        tiebreak::set(&*api.handles()?, request).await;
    Admin tie_break_suggest(_: TieBreakSuggestRequest) -> TieBreakSuggestion =
        Ok(crate::tiebreak::suggest(&api.handles()?.cluster.snapshot().state).await.unwrap_or_default());
    Admin firewall_open(request: FirewallOpenRequest) -> NodeFirewall =
        firewall::open(&*api.handles()?, request).await;
    Admin service_add(request: ServiceAddRequest) -> Done =
        changes::service_add(&*api.handles()?, request).await;
    Admin service_remove(request: ServiceRemoveRequest) -> Done =
        changes::service_remove(&*api.handles()?, request).await;
    Admin cluster_finalize(_: ClusterFinalizeRequest) -> Done =
        levels::finalize(&*api.handles()?).await;
    Admin cluster_secure(_: ClusterSecureRequest) -> Done =
        keys::secure(&*api.handles()?).await;
    Admin cluster_rename(request: ClusterRenameRequest) -> Done =
        levels::rename(&*api.handles()?, request).await;
    Admin module_set(request: ModuleSetRequest) -> Done =
        changes::module_set(&*api.handles()?, request).await;
    Admin module_apply(request: ModuleApplyRequest) -> ModuleApplyResponse =
        modules::apply(&*api.handles()?, request).await;
    Admin module_probe(request: ModuleProbeRequest) -> ModuleProbeResponse =
        Ok(drafts::probe(&*api.handles()?, request).await);
    Admin unit_disable(request: UnitDisableRequest) -> ModuleProbeResponse = drafts::disable_unit(&*api.handles()?, request).await;
    Admin module_import(request: ModuleImportRequest) -> ModuleImportResponse =
        spawn_blocking(move || drafts::import(&request)).await.map_err(|e| Status::internal(e.to_string()))?;
    Admin module_rollback(request: ModuleRollbackRequest) -> ModuleApplyResponse =
        modules::rollback(&*api.handles()?, request).await;
    Admin module_export(request: ModuleExportRequest) -> ModuleFiles =
        modules::export(&*api.handles()?, &request);
    Admin module_force(request: ModuleForceRequest) -> PrimaryChange = mirrors::force(&*api.handles()?, request).await;
    Admin module_remove(request: ModuleRemoveRequest) -> Done =
        modules::remove(&*api.handles()?, request).await;
    Admin profile_set(request: ProfileSetRequest) -> Done =
        changes::profile_set(&*api.handles()?, request).await;
    Admin backup(_: BackupRequest) -> [BackupPart] =
        backup::parts(&*api.handles()?);
    Admin user_list(_: UserListRequest) -> UserListResponse =
        Ok(users::list(&*api.handles()?));
    Admin user_add(request: UserAddRequest) -> Done =
        users::add(&*api.handles()?, &api.passwords, request).await;
    Admin user_set(request: UserSetRequest) -> Done =
        users::set(&*api.handles()?, &api.passwords, request).await;
    Admin user_remove(request: UserRemoveRequest) -> Done =
        users::remove(&*api.handles()?, request).await;
    Admin password_link(request: PasswordLinkRequest) -> PasswordLinkResponse = users::password_link(api, request).await;
    Admin token_list(_: TokenListRequest) -> TokenListResponse =
        Ok(users::list_tokens(&*api.handles()?));
    Admin token_create(request: TokenCreateRequest) -> TokenCreateResponse =
        users::create_token(&*api.handles()?, request).await;
    Admin token_revoke(request: TokenRevokeRequest) -> Done =
        users::revoke_token(&*api.handles()?, request).await;
    Admin console_show(_: ConsoleShowRequest) -> ConsoleSettings = Ok(api.daemon.console().show());
    Admin console_set(request: ConsoleSetRequest) -> ConsoleSettings = api.daemon.console().set(request).await.map_err(|p| refused(&p));
    Admin console_confirm(_: ConsoleConfirmRequest) -> ConsoleSettings = api.daemon.console().confirm().await.map_err(|p| refused(&p));
    Admin access_set(request: AccessSetRequest) -> Done =
        users::set_open(&*api.handles()?, request).await;

    Local init(request: InitRequest) -> InitResponse =
        api.daemon.clone().found(request).await.map_err(|p| refused(&p));
    Local join(request: JoinClusterRequest) -> JoinClusterResponse =
        api.daemon.clone().join(request).await.map_err(|p| refused(&p));
    Local script(request: ScriptRequest) -> ScriptResponse =
        modules::script(&*api.handles()?, &request).await;
    Local setup_code(_: SetupCodeRequest) -> SetupCodeResponse =
        login::show_setup_code(api);
}
