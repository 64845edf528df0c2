//! What handlers return.

use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use farm_proto::schema::{Described, Object};
use farm_view::Stamped;
use serde::Serialize;

pub(crate) const JSON: &str = "application/json";
pub(crate) const JSON_LINES: &str = "application/x-ndjson";
pub(super) const EVENT_STREAM: &str = "text/event-stream";

/// The body of a successful response, for the description.
pub(super) enum Format {
    Object(&'static Object),
    /// The object, with the operation of a long action.
    Accepted(&'static Object),
    Stream(&'static Object),
    ObjectOrStream(&'static Object),
    /// A file of this media type.
    File(&'static str),
}

/// A response that knows its format.
pub(super) trait Output: IntoResponse {
    const FORMAT: Format;
}

/// One object.
pub(super) struct Json<T> {
    pub(super) body: T,
    pub(super) headers: HeaderMap,
}

impl<T> Json<T> {
    pub(super) fn new(body: T) -> Self {
        Self { body, headers: HeaderMap::new() }
    }
}

impl<T: Serialize + Described> Output for Json<T> {
    const FORMAT: Format = Format::Object(T::OBJECT);
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        (self.headers, [(CONTENT_TYPE, JSON)], stamped(&self.body) + "\n").into_response()
    }
}

/// `body` as `farmctl --json` prints it.
pub(crate) fn stamped<T: Serialize>(body: &T) -> String {
    // These types have string keys and cannot fail.
    serde_json::to_string(&Stamped::new(body)).unwrap_or_default()
}
