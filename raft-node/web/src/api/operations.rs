//! Operations: the progress of a long action, now, after a wait, or as a stream.

use std::future::ready;
use std::time::Duration;

use axum::http::header::LOCATION;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use farm_proto::schema::{Described, Field, Object, Shape};
use farm_proto::v1;
use farm_telemetry::journal::now_ms;
use farm_view::goal::{Goal, Progress};
use futures::{StreamExt, stream};
use serde::Serialize;

use super::PREFIX;
use super::farm::member_status;
use super::output::{Format, Json, Output, stamped};
use super::route::{Call, object};
use super::streams::{Lines, wants_events};
use crate::client::{Client, Streamed, rpc};
use crate::problem::{Problem, Result};

/// Limit on `Prefer: wait`. A wait writes nothing, so it keeps its stream permit even if the client has gone.
const WAIT_MAX: Duration = Duration::from_secs(60);

pub(super) const PREFER: Field = Field::new(
    "Prefer",
    Shape::Text,
    "`wait=N`: answer when the operation has ended, or after N seconds (at most 60).",
);

const STATE: Shape = Shape::Word(&[("running", 0), ("done", 1), ("failed", 2)]);

object! {
    /// How far the farm is now from what a long action asked for.
    Operation: Serialize {
        /// For GET /operations/{id} on any server.
        id: String = Shape::Text,
        what: String = Shape::Text,
        /// `running` while that is true of any server, then `failed` if any has failed.
        state: Progress = STATE,
        servers: Vec<OperationServer> = Shape::List(&Shape::Object(OperationServer::OBJECT)),
    }
}

object! {
    OperationServer: Serialize {
        name: String = Shape::Text,
        state: Progress = STATE,
        /// For people; the wording can change.
        text: String = Shape::Text,
    }
}

impl Operation {
    fn of(goal: &Goal, status: &v1::StatusResponse) -> Self {
        let steps = goal.nodes.iter().zip(goal.steps(status, now_ms()));
        let servers: Vec<_> = steps
            .map(|(name, step)| OperationServer {
                name: name.clone(),
                state: step.progress,
                text: step.to_string(),
            })
            .collect();
        let object = if goal.module.is_empty() { goal.nodes.join(", ") } else { goal.module.clone() };
        let state = servers.iter().map(|server| server.state).max().unwrap_or_default();
        Self { id: goal.id(), what: format!("{} {object}", goal.word()), state, servers }
    }

    fn is_running(&self) -> bool {
        self.state == Progress::Running
    }
}

/// What [`Accepted`] adds to a response.
pub(super) const BEGUN: &Object = &Object {
    name: "Begun",
    about: "",
    fields: &[Field::new(
        "operation",
        Shape::Nullable(&Shape::Object(Operation::OBJECT)),
        "Null after a dry run.",
    )],
};

/// The response to a long action.
#[derive(Serialize)]
pub(super) struct Accepted<T> {
    #[serde(flatten)]
    body: T,
    operation: Option<Operation>,
    #[serde(skip)]
    location: Option<String>,
}

impl<T> Accepted<T> {
    /// Without a goal, the action was a dry run. This cannot fail, because the action has already begun.
    pub(super) async fn new(call: &Call, body: T, goal: Option<Goal>) -> Self {
        let status = if goal.is_some() { call.client.status().await.ok() } else { None };
        Self::with_status(call, body, goal, &status.unwrap_or_default()).await
    }

    /// The same without a call of `Status`, for an action that soon ends this daemon.
    pub(super) async fn with_status(
        call: &Call,
        body: T,
        goal: Option<Goal>,
        status: &v1::StatusResponse,
    ) -> Self {
        let Some(mut goal) = goal else { return Self { body, operation: None, location: None } };
        goal.index = goal.index.max(status.commit_index);
        let mut operation = Operation::of(&goal, status);
        // If the wait fails, the client gets the last known state and can ask again.
        let _ = wait(call, &goal, &mut operation).await;
        Self {
            body,
            operation: Some(operation),
            location: Some(format!("{PREFIX}/operations/{}", goal.id())),
        }
    }
}

impl<T: Serialize + Described> Output for Accepted<T> {
    const FORMAT: Format = Format::Accepted(T::OBJECT);
}

impl<T: Serialize> IntoResponse for Accepted<T> {
    fn into_response(self) -> Response {
        let location = self.location.iter().filter_map(|path| Some((LOCATION, path.parse().ok()?)));
        Json { headers: location.collect(), body: self }.into_response()
    }
}

object! {
    OperationQuery: Deserialize {
        /// From the response to a long action.
        id: String = Shape::Text,
        /// Stream each change until the operation has ended. `Accept: text/event-stream` implies it.
        follow: bool = Shape::Bool,
    }
}

pub(super) struct Shown(Response);

impl Output for Shown {
    const FORMAT: Format = Format::ObjectOrStream(Operation::OBJECT);
}

impl IntoResponse for Shown {
    fn into_response(self) -> Response {
        self.0
    }
}

pub(super) async fn show(call: Call, query: OperationQuery) -> Result<Shown> {
    let status = member_status(&call.client).await?;
    let goal = Goal::parse(&query.id).filter(|goal| goal.nodes.len() <= farm_core::limits::NODES);
    let goal = goal.ok_or_else(|| {
        let fact = format!("\"{:.64}\" is not the id of an operation", query.id);
        Problem::new("unknown_operation", fact, "use operation.id from the response to the action")
            .with_status(StatusCode::NOT_FOUND)
    })?;
    let mut operation = Operation::of(&goal, &status);
    if query.follow || wants_events(&call.headers) {
        let later = changes(&call.client, goal, &operation).await?;
        let all = stream::once(ready(Ok(operation))).chain(later).boxed();
        return Ok(Shown(Lines::new(all, &call, true)?.into_response()));
    }
    wait(&call, &goal, &mut operation).await?;
    Ok(Shown(Json::new(operation).into_response()))
}

/// Updates `operation` for as long as the client prefers to wait.
async fn wait(call: &Call, goal: &Goal, operation: &mut Operation) -> Result<()> {
    let limit = preferred_wait(&call.headers);
    if limit.is_zero() || !operation.is_running() {
        return Ok(());
    }
    let _permit = call.client.stream_permit()?;
    let mut later =
        changes(&call.client, goal.clone(), operation).await?.take_until(Box::pin(tokio::time::sleep(limit)));
    while let Some(next) = later.next().await {
        *operation = next?;
    }
    Ok(())
}

/// The changes after `first`, up to the end of the operation. `first` must come from a call of `Status`, because that call
/// replaces the older status with which `Watch` could begin.
async fn changes(client: &Client, goal: Goal, first: &Operation) -> Result<Streamed<Operation>> {
    let pending = |operation: &Operation| operation.is_running().then(|| stamped(operation));
    let start = (rpc!(client, watch, v1::StatusRequest {})?, goal, pending(first));
    let changes = stream::unfold(start, move |(mut states, goal, last)| async move {
        let last = last?;
        loop {
            let next = states.next().await?.map(|status| Operation::of(&goal, &status));
            let shown = next.as_ref().ok().and_then(pending);
            if shown.as_ref() != Some(&last) {
                return Some((next, (states, goal, shown)));
            }
        }
    });
    Ok(changes.boxed())
}

/// RFC 7240 requires a server to ignore a preference that it does not understand.
pub(super) fn preferred_wait(headers: &HeaderMap) -> Duration {
    let lines = headers.get_all("prefer").iter().filter_map(|line| line.to_str().ok());
    let seconds = lines.flat_map(|line| line.split(',')).find_map(|preference| {
        let (name, value) = preference.split(';').next()?.split_once('=')?;
        value.trim().trim_matches('"').parse().ok().filter(|_| name.trim().eq_ignore_ascii_case("wait"))
    });
    Duration::from_secs(seconds.unwrap_or(0)).min(WAIT_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_is_found_among_other_preferences_and_is_limited() {
        let seconds = |line: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("prefer", line.parse().unwrap());
            preferred_wait(&headers).as_secs()
        };
        let lines = ["wait=5", "respond-async, Wait = \"7\"; x=1", "wait=86400", "wait=-1", "other=3"];
        assert_eq!(lines.map(seconds), [5, 7, 60, 0, 0]);
    }
}
