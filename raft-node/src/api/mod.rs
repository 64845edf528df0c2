//! The gRPC services: `farm.v1.Farm` for clients in this file, and `farm.v1.Peer` for other nodes in [`peer`].
//!
//! The Unix socket has full access, because its file mode is the permission. TCP is read-only.

mod applog;
mod backup;
mod changes;
mod collect;
mod counters;
mod doctor;
mod events;
mod explain;
mod files;
mod keys;
mod levels;
pub mod look;
mod modules;
pub mod peer;
mod refuse;
pub mod socket;
pub mod standard;
mod status;
mod survival;
mod tiebreak;

use std::sync::Arc;

use farm_proto::v1;
use farm_proto::v1::farm_server::Farm;
use futures::stream::BoxStream;
use refuse::refused;
use tonic::{Request, Response, Status};

use crate::handles::{Handles, Lifecycle};

/// What a listener allows, and what a call needs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Access {
    /// TCP and HTTP, which are not authenticated.
    ReadOnly,
    /// The Unix socket.
    Full,
}

/// The service behind one listener.
#[derive(Clone)]
pub struct Api {
    daemon: Arc<dyn Lifecycle>,
    access: Access,
}

type Streamed<T> = BoxStream<'static, Result<T, Status>>;

impl Api {
    /// Serves `daemon`.
    #[must_use]
    pub fn new(daemon: Arc<dyn Lifecycle>, access: Access) -> Self {
        Self { daemon, access }
    }

    fn handles(&self) -> Result<Arc<Handles>, Status> {
        self.daemon.handles().ok_or_else(refuse::not_member)
    }

    fn authorize(&self, needed: Access) -> Result<(), Status> {
        if self.access >= needed {
            return Ok(());
        }
        Err(refuse::invalid(
            "read_only",
            "this address is read-only; make changes through the Unix socket of a node",
            "farmctl --socket /run/farm/farmd.sock cluster status",
        ))
    }
}

/// Implements [`Farm`] from rows of the form `ACCESS call(REQUEST) -> RESPONSE = HANDLER;`. A call without a row, or a row
/// without an access level, does not compile.
macro_rules! calls {
    (|$api:ident| $($access:ident $call:ident($request:tt: $input:ident) -> $output:ty = $handler:expr;)*) => {
        #[tonic::async_trait]
        impl Farm for Api {
            type BackupStream = Streamed<v1::BackupPart>;
            type CollectStream = Streamed<v1::CollectedPart>;
            type EventsStream = Streamed<v1::Event>;
            type ModuleApplogStream = Streamed<v1::ModuleLogLines>;
            type WatchStream = Streamed<v1::StatusResponse>;

            $(async fn $call(&self, request: Request<v1::$input>) -> Result<Response<$output>, Status> {
                let ($api, $request) = (self, request.into_inner());
                $api.authorize(Access::$access)?;
                $handler.map(Response::new)
            })*
        }
    };
}

calls! {
    |api|
    Full init(request: InitRequest) -> v1::InitResponse =
        api.daemon.clone().found(request).await.map_err(|p| refused(&p));
    Full join(request: JoinClusterRequest) -> v1::JoinClusterResponse =
        api.daemon.clone().join(request).await.map_err(|p| refused(&p));
    Full invite(request: InviteRequest) -> v1::InviteResponse =
        keys::invite(&*api.handles()?, &request);
    Full leave(request: LeaveRequest) -> v1::Done =
        keys::leave(&*api.handles()?, request).await;
    ReadOnly status(_: StatusRequest) -> v1::StatusResponse =
        Ok(status::now(&*api.daemon).await);
    Full node_set(request: NodeSetRequest) -> v1::Done =
        changes::node_set(&*api.handles()?, request).await;
    Full tie_break_set(request: TieBreakRequest) -> v1::TieBreakResponse =
        tiebreak::set(&*api.handles()?, request).await;
    Full tie_break_rehearse(_: TieBreakRehearseRequest) -> v1::TieBreakResponse =
        tiebreak::self_test(&*api.handles()?).await;
    ReadOnly cluster_check(_: ClusterCheckRequest) -> v1::ClusterCheckResponse =
        Ok(survival::check(&*api.handles()?).await);
    Full service_add(request: ServiceAddRequest) -> v1::Done =
        changes::service_add(&*api.handles()?, request).await;
    Full service_remove(request: ServiceRemoveRequest) -> v1::Done =
        changes::service_remove(&*api.handles()?, request).await;
    Full module_weight(request: ModuleWeightRequest) -> v1::Done =
        changes::module_weight(&*api.handles()?, request).await;
    Full cluster_finalize(_: ClusterFinalizeRequest) -> v1::Done =
        levels::finalize(&*api.handles()?).await;
    Full cluster_secure(_: ClusterSecureRequest) -> v1::Done =
        keys::secure(&*api.handles()?).await;
    Full cluster_rename(request: ClusterRenameRequest) -> v1::Done =
        levels::rename(&*api.handles()?, request).await;
    Full module_set(request: ModuleSetRequest) -> v1::Done =
        changes::module_set(&*api.handles()?, request).await;
    Full module_apply(request: ModuleApplyRequest) -> v1::ModuleApplyResponse =
        modules::apply(&*api.handles()?, request).await;
    Full module_rollback(request: ModuleRollbackRequest) -> v1::ModuleApplyResponse =
        modules::rollback(&*api.handles()?, request).await;
    // Needs full access because scripts and their environment may contain secrets.
    Full module_export(request: ModuleExportRequest) -> v1::ModuleFiles =
        modules::export(&*api.handles()?, &request);
    ReadOnly module_template(request: ModuleTemplateRequest) -> v1::ModuleFiles =
        modules::template(&request);
    Full module_remove(request: ModuleRemoveRequest) -> v1::Done =
        modules::remove(&*api.handles()?, request).await;
    Full module_control(request: ModuleControlRequest) -> v1::ModuleControlResponse =
        modules::control(&*api.handles()?, request).await;
    // Needs full access because application logs may contain secrets.
    Full module_applog(request: ModuleApplogRequest) -> Streamed<v1::ModuleLogLines> =
        applog::stream(api.handles()?, request).await;
    Full script(request: ScriptRequest) -> v1::ScriptResponse =
        modules::script(&*api.handles()?, &request).await;
    Full node_restart(request: NodeRestartRequest) -> v1::Done =
        changes::node_restart(&*api.handles()?, request).await;
    Full maintenance_on(request: MaintenanceOnRequest) -> v1::Done =
        changes::maintenance_on(&*api.handles()?, request).await;
    Full maintenance_off(request: MaintenanceOffRequest) -> v1::Done =
        changes::maintenance_off(&*api.handles()?, request).await;
    Full profile_set(request: ProfileSetRequest) -> v1::Done =
        changes::profile_set(&*api.handles()?, request).await;
    ReadOnly explain(request: ExplainRequest) -> v1::ExplainResponse =
        explain::explain(&*api.handles()?, request).await;
    ReadOnly counters(_: CountersRequest) -> v1::CountersResponse =
        counters::counters(&*api.handles()?);
    ReadOnly events(request: EventsRequest) -> Streamed<v1::Event> =
        events::stream(api.handles()?, request).await;
    ReadOnly why(request: WhyRequest) -> v1::WhyResponse =
        Ok(api.handles()?.health.why(request).await);
    Full collect(request: CollectRequest) -> Streamed<v1::CollectedPart> =
        collect::collect(api.handles()?, request);
    Full backup(_: BackupRequest) -> Streamed<v1::BackupPart> =
        backup::parts(&*api.handles()?);
    Full notify_test(_: NotifyTestRequest) -> v1::NotifyTestResponse =
        Ok(api.handles()?.notifier.test().await);
    Full drill(request: DrillRequest) -> v1::DrillResponse =
        api.handles()?.peers.drill(request).await.map_err(|p| refused(&p));
    // Needs full access because it briefly puts load on the nodes.
    Full doctor(request: DoctorRequest) -> v1::DoctorResponse =
        doctor::doctor(&*api.handles()?, request).await;
    ReadOnly watch(_: StatusRequest) -> Streamed<v1::StatusResponse> =
        Ok(status::stream(api.handles()?.health.clone()));
}
