//! Events, logs and the live status: one JSON object per line, or server-sent events if the client asks for them.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::http::HeaderMap;
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use farm_proto::schema::Described;
use farm_proto::v1;
use futures::{StreamExt, stream};
use serde::Serialize;
use serde_json::json;
use tokio::sync::OwnedSemaphorePermit;

use super::output::{EVENT_STREAM, Format, JSON_LINES, Output, stamped};
use super::route::Call;
use crate::client::{Streamed, rpc};
use crate::guard::header_text;
use crate::problem::{Problem, Result};

/// An idle stream sends an empty line this often, because only a write reveals that the client has gone.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

pub(super) async fn events(call: Call, request: v1::EventsRequest) -> Result<Lines<v1::Event>> {
    let endless = request.follow;
    Lines::new(rpc!(call.client, events, request)?, &call, endless)
}

pub(super) async fn output(
    call: Call,
    request: v1::ModuleApplogRequest,
) -> Result<Lines<v1::ModuleLogLines>> {
    let endless = request.follow;
    Lines::new(rpc!(call.client, module_applog, request)?, &call, endless)
}

pub(super) async fn live(call: Call, request: v1::StatusRequest) -> Result<Lines<v1::StatusResponse>> {
    Lines::new(rpc!(call.client, watch, request)?, &call, true)
}

pub(super) fn wants_events(headers: &HeaderMap) -> bool {
    header_text(headers, ACCEPT).is_some_and(|types| types.contains(EVENT_STREAM))
}

pub(super) struct Lines<T> {
    items: Streamed<T>,
    as_events: bool,
    _permit: Option<OwnedSemaphorePermit>,
}

impl<T: Serialize + Send + 'static> Lines<T> {
    pub(super) fn new(items: Streamed<T>, call: &Call, endless: bool) -> Result<Self> {
        let as_events = wants_events(&call.headers);
        Ok(Self { items, as_events, _permit: endless.then(|| call.client.stream_permit()).transpose()? })
    }

    async fn next(&mut self) -> Option<String> {
        let Ok(item) = tokio::time::timeout(KEEP_ALIVE, self.items.next()).await else {
            return Some("\n".into());
        };
        let line = match item? {
            Ok(item) => stamped(&item),
            Err(refusal) => {
                self.items = stream::empty().boxed();
                stamped(&json!({ "error": Problem::from(refusal).to_json() }))
            }
        };
        Some(if self.as_events { format!("data: {line}\n\n") } else { line + "\n" })
    }
}

impl<T: Serialize + Described + Send + 'static> Output for Lines<T> {
    const FORMAT: Format = Format::Stream(T::OBJECT);
}

impl<T: Serialize + Send + 'static> IntoResponse for Lines<T> {
    fn into_response(self) -> Response {
        let media_type = if self.as_events { EVENT_STREAM } else { JSON_LINES };
        let lines = stream::unfold(self, |mut lines| async { Some((lines.next().await?, lines)) });
        ([(CONTENT_TYPE, media_type)], Body::from_stream(lines.map(Ok::<_, Infallible>))).into_response()
    }
}
