//! Applies a draft that has passed its review.

use std::time::Duration;

use farm_proto::v1;
use tokio::time::{Instant, sleep};

use super::changes::is_about_service;
use super::draft::Draft;
use super::review::{Review, request};
use crate::client::{Client, rpc};
use crate::console::url;
use crate::problem::{Problem, Result};

/// A removed service can be added again once every node has dropped it or lost its lease. The longest lease is far shorter.
const RETIRED_WITHIN: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Returns the URL of the page that follows the result.
pub(super) async fn apply(
    client: &Client,
    draft: &mut Draft,
    review: &Review,
    start: bool,
) -> Result<String> {
    let (module, mut epoch) = (draft.name.clone(), String::new());
    if !review.changes.is_empty() {
        let steps = review.interruption.iter().map(|first| &first.files).chain([&draft.files]);
        // In a task, so that a closed connection cannot end the change between its two steps.
        let task = tokio::spawn(apply_in_order(
            client.clone(),
            steps.map(|files| request(draft, files)).collect(),
            draft.revision,
        ));
        let (revision, result) =
            task.await.map_err(|error| Problem::new("outcome_unknown", error.to_string(), ""))?;
        draft.revision = revision;
        epoch = result?.to_string();
    }
    let adds_service = review.changes.iter().any(|change| is_about_service(change, "diff_added_with"));
    let (started, firewall) =
        tokio::join!(async { !start || start_everywhere(client, &module).await }, async {
            adds_service && has_firewall(client, &module).await
        });

    let flag = |is_set| if is_set { "1" } else { "" };
    Ok(url(
        &["modules", &module],
        &[("applied", &epoch), ("unstarted", flag(!started)), ("firewall", flag(firewall))],
    ))
}

/// Returns the revision that was reached, and the epoch of the last step.
async fn apply_in_order(
    client: Client,
    steps: Vec<v1::ModuleApplyRequest>,
    mut revision: u64,
) -> (u64, Result<u64>) {
    let mut epoch = 0;
    for step in steps {
        match apply_step(&client, v1::ModuleApplyRequest { expected_revision: Some(revision), ..step }).await
        {
            Ok(done) => (revision, epoch) = (done.revision, done.epoch),
            Err(problem) => return (revision, Err(problem)),
        }
    }
    (revision, Ok(epoch))
}

async fn apply_step(client: &Client, request: v1::ModuleApplyRequest) -> Result<v1::ModuleApplyResponse> {
    let deadline = Instant::now() + RETIRED_WITHIN;
    let done = loop {
        match rpc!(client, module_apply, request.clone()) {
            Err(problem) if problem.code == "service_retiring" && Instant::now() < deadline => {
                sleep(RETRY_PAUSE).await
            }
            result => break result?,
        }
    };
    let Some(finding) = done.findings.first() else { return Ok(done) };
    let mut problem = Problem::new("module_invalid", &finding.fact, &finding.remedy);
    problem.details.coded_fact.clone_from(&finding.coded_fact);
    problem.details.coded_remedy.clone_from(&finding.coded_remedy);
    Err(problem)
}

async fn start_everywhere(client: &Client, module: &str) -> bool {
    let request = v1::ModuleControlRequest {
        module: module.into(),
        action: v1::ModuleAction::Start.into(),
        ..Default::default()
    };
    rpc!(client, module_control, request)
        .is_ok_and(|response| response.nodes.iter().all(|node| node.failed.is_empty()))
}

async fn has_firewall(client: &Client, module: &str) -> bool {
    let checked = rpc!(client, firewall_check, v1::FirewallCheckRequest { module: module.into() });
    checked.is_ok_and(|response| response.nodes.iter().any(|node| !node.manager.is_empty()))
}
