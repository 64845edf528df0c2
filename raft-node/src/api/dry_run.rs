//! The dry run of calls whose only effect is one command: the handler runs as usual, and its command is checked but not proposed.

use farm_core::fact;
use farm_proto::Rpc;
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::refuse::invalid;

/// What a call does with the metadata `farm-dry-run`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DryRun {
    /// It fails. A field `dry_run` in its request is a separate matter, which its handler deals with.
    Refused,
    /// It only checks its change. Its handler must change nothing except through [`super::changes::submit`].
    Offered,
    /// It never changes anything, and can be a step in the dry run of an HTTP request.
    Accepted,
}

impl DryRun {
    /// Whether the client asks for a dry run. Any value except `false` does, so that a typing error changes nothing.
    pub(super) fn is_requested(self, call: Rpc, metadata: &MetadataMap) -> Result<bool, Status> {
        let requested = metadata.get(farm_proto::DRY_RUN).is_some_and(|value| value != "false");
        if requested && self == Self::Refused {
            let fact = fact!(
                "no_dry_run",
                "{call} does not support the metadata {key}: nothing was changed",
                call = call.name(),
                key = farm_proto::DRY_RUN
            );
            return Err(invalid("no_dry_run", fact, "farmctl help no_dry_run"));
        }
        Ok(requested)
    }
}

tokio::task_local! {
    static ACTIVE: bool;
}

pub(super) fn scope<F: Future>(active: bool, handler: F) -> impl Future<Output = F::Output> {
    ACTIVE.scope(active, handler)
}

/// Whether the current call is a dry run.
pub(super) fn is_active() -> bool {
    ACTIVE.try_with(|active| *active).unwrap_or(false)
}
