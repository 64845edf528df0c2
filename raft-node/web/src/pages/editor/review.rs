//! What the daemon says about a draft. Nothing here changes the farm.

use farm_module::Files;
use farm_module::draft::{Interruption, merge};
use farm_proto::v1;

use super::draft::{Draft, from_wire, to_wire};
use super::sections::has_code;
use super::texts::Texts;
use crate::client::{Client, rpc};
use crate::console::Visit;
use crate::problem::{Problem, Result};

#[derive(Default)]
pub(super) struct Review {
    /// The files that are applied now.
    pub(super) current: Option<Files>,
    pub(super) changes: Vec<v1::ModuleChange>,
    pub(super) installations: Vec<v1::Installation>,
    pub(super) interruption: Option<Interruption>,
    pub(super) findings: Vec<v1::Finding>,
    pub(super) name_error: Option<String>,
    pub(super) conflict: Option<Conflict>,
    pub(super) problem: Option<Problem>,
    pub(super) probe: Option<Result<v1::ModuleProbeResponse>>,
}

/// What another user has done since the draft was begun.
pub(super) enum Conflict {
    Removed,
    /// `base` has the files from which the draft was begun, if they are still stored.
    Changed {
        revision: v1::AppliedRevision,
        base: Option<Files>,
    },
}

impl Review {
    pub(super) async fn of(client: &Client, visit: &Visit, draft: &mut Draft) -> Self {
        let mut review = Self::default();
        review.problem = review.fill(client, visit, draft).await.err();
        review
    }

    async fn fill(&mut self, client: &Client, visit: &Visit, draft: &mut Draft) -> Result<()> {
        let (t, is_new) = (Texts(visit.language), !visit.path.has("module"));
        let current = match export(client, &draft.name, 0).await {
            Err(problem) if matches!(problem.code.as_str(), "unknown_module" | "no_definition") => None,
            current => Some(current?),
        };
        let revision = current.as_ref().map_or(0, |current| current.revision);
        self.current = current.map(|current| current.files);
        // The draft was applied, but the answer was lost.
        if self.current == Some(draft.files.clone().as_saved_on_unix()) {
            draft.revision = if is_new { 0 } else { revision };
            return Ok(());
        }
        if is_new && (revision != 0 || visit.module(&draft.name).is_ok()) {
            self.name_error = Some(t.name_taken(&draft.name));
            return Ok(());
        }
        if draft.revision != revision {
            self.conflict = Some(conflict(client, draft, revision).await);
            return Ok(());
        }
        self.interruption =
            self.current.as_ref().and_then(|old| Interruption::between(&draft.name, old, &draft.files));
        let mut response =
            dry_run(client, draft, self.interruption.as_ref().map_or(&draft.files, |first| &first.files))
                .await?;
        let invalid_names =
            response.findings.extract_if(.., |finding| has_code(finding, "module_name_invalid")).count();
        self.name_error = (invalid_names > 0).then(|| t.name_invalid());
        (self.changes, self.findings) = (response.changes, response.findings);
        self.installations = response.installations;
        Ok(())
    }

    pub(super) fn is_clean(&self) -> bool {
        self.findings.is_empty()
            && self.name_error.is_none()
            && self.conflict.is_none()
            && self.problem.is_none()
    }

    /// Reviews the draft again after `problem` has stopped the apply, because another user may have been faster.
    pub(super) async fn fail(&mut self, client: &Client, visit: &Visit, draft: &mut Draft, problem: Problem) {
        *self = Self::of(client, visit, draft).await;
        if self.is_clean() {
            self.problem = Some(problem);
        }
    }
}

async fn dry_run(client: &Client, draft: &Draft, files: &Files) -> Result<v1::ModuleApplyResponse> {
    rpc!(client, module_apply, v1::ModuleApplyRequest { dry_run: true, ..request(draft, files) })
}

pub(super) fn request(draft: &Draft, files: &Files) -> v1::ModuleApplyRequest {
    v1::ModuleApplyRequest {
        module: draft.name.clone(),
        files: to_wire(files),
        dry_run: false,
        expected_revision: Some(draft.revision),
    }
}

/// Revision 0 is the current one.
pub(super) async fn export(client: &Client, name: &str, revision: u64) -> Result<Draft> {
    let stored = rpc!(client, module_export, v1::ModuleExportRequest { module: name.into(), revision })?;
    Ok(Draft::new(name, stored.revision, from_wire(stored.files)))
}

async fn conflict(client: &Client, draft: &Draft, number: u64) -> Conflict {
    if number == 0 {
        return Conflict::Removed;
    }
    let history = rpc!(client, module_history, v1::ModuleHistoryRequest { module: draft.name.clone() })
        .unwrap_or_default();
    let known = history.revisions.into_iter().find(|revision| revision.number == number);
    let base = export(client, &draft.name, draft.revision).await.ok().filter(|_| draft.revision != 0);
    Conflict::Changed {
        revision: v1::AppliedRevision { number, ..known.unwrap_or_default() },
        base: base.map(|base| base.files),
    }
}

/// `revision` is the one that the user has seen. If there is a later one, the next review finds a new conflict.
pub(super) async fn rebase(client: &Client, draft: &mut Draft, revision: u64, merges: bool) -> Result<()> {
    if merges {
        let (base, theirs) = (
            export(client, &draft.name, draft.revision).await?,
            export(client, &draft.name, revision).await?,
        );
        draft.set_files(merge(&base.files, &draft.files, &theirs.files).files);
    }
    draft.revision = revision;
    Ok(())
}
