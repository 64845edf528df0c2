//! The dry run of calls whose only effect is one command: the handler runs as usual, and its command is checked but not proposed.

use farm_core::fact;
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::refuse::invalid;

/// The calls whose handlers change nothing except through [`super::changes::submit`].
const CALLS: [&str; 15] = [
    "cluster_finalize",
    "cluster_rename",
    "explain",
    "leave",
    "maintenance_off",
    "maintenance_on",
    "module_set",
    "module_weight",
    "module_weights",
    "node_restart",
    "node_set",
    "preview",
    "profile_set",
    "service_add",
    "service_remove",
];

tokio::task_local! {
    static ACTIVE: bool;
}

/// Whether the client asks for a dry run. Any value except `false` does, so that a typing error changes nothing.
pub(super) fn is_requested(call: &str, metadata: &MetadataMap) -> Result<bool, Status> {
    let requested = metadata.get(farm_proto::DRY_RUN).is_some_and(|value| value != "false");
    if requested && !CALLS.contains(&call) {
        let fact = fact!(
            "no_dry_run",
            "{call} does not support the metadata {key}: nothing was changed",
            call,
            key = farm_proto::DRY_RUN
        );
        return Err(invalid("no_dry_run", fact, "farmctl help no_dry_run"));
    }
    Ok(requested)
}

pub(super) fn scope<F: Future>(active: bool, handler: F) -> impl Future<Output = F::Output> {
    ACTIVE.scope(active, handler)
}

/// Whether the current call is a dry run.
pub(super) fn is_active() -> bool {
    ACTIVE.try_with(|active| *active).unwrap_or(false)
}
