//! One row of the table of routes. Its input and output are derived from the types of its handler.

use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::Response;
use farm_proto::Rpc;
use farm_proto::schema::{Described, Field, Object};
use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::output::{Format, Output};
use crate::client::Client;
use crate::problem::{Problem, Result};

/// Limit on an ordinary body. The largest one has two passwords of 1024 characters.
pub(super) const BODY_BYTES: usize = 16 << 10;
/// The query parameter, and the field of the messages that have their own dry run.
pub(super) const DRY_RUN: &str = "dry_run";

/// Defines a JSON object that is not a message of `farm.v1`. Each field has its Rust type and its JSON shape.
macro_rules! object {
    ($(#[doc = $about:literal])* $name:ident: $($derive:ident),+ {
        $($(#[doc = $comment:literal])* $field:ident: $type:ty = $shape:expr,)*
    }) => {
        $(#[doc = $about])*
        #[derive(Default, $(serde::$derive),+)]
        #[serde(default)]
        pub(super) struct $name {
            $($(#[doc = $comment])* $field: $type,)*
        }

        impl farm_proto::schema::Described for $name {
            const OBJECT: &'static farm_proto::schema::Object = &farm_proto::schema::Object {
                name: stringify!($name),
                about: concat!($($about),*),
                fields: &[$(farm_proto::schema::Field::new(stringify!($field), $shape, concat!($($comment),*))),*],
            };
        }
    };
}
pub(super) use object;

/// What a handler gets besides its input.
pub(super) struct Call {
    pub(super) client: Client,
    pub(super) headers: HeaderMap,
}

/// Where a request carries a field.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Location {
    Path,
    Query,
    Body,
}

/// How the description presents a route.
pub(super) struct Label {
    pub(super) id: &'static str,
    pub(super) summary: &'static str,
    /// The calls of `farm.v1` behind the route. The first one determines who may use it.
    pub(super) calls: &'static [Rpc],
}

type Handler = Box<dyn Fn(Call, Value) -> BoxFuture<'static, Result<Response>> + Send + Sync>;

pub(super) struct Route {
    pub(super) method: Method,
    pub(super) path: &'static str,
    pub(super) label: Label,
    pub(super) input: &'static Object,
    pub(super) required: &'static [&'static str],
    /// Fields of `input` that the client cannot set.
    hidden: Vec<&'static str>,
    pub(super) fixed: Option<(&'static str, i32)>,
    /// It accepts `?dry_run=true`, which other routes refuse.
    pub(super) has_dry_run: bool,
    pub(super) is_conditional: bool,
    pub(super) body_bytes: usize,
    pub(super) status: StatusCode,
    pub(super) output: Format,
    pub(super) handler: Handler,
}

impl Route {
    pub(super) fn new<I, O, F>(
        method: Method,
        path: &'static str,
        label: Label,
        offers_dry_run: fn(Rpc) -> bool,
        handler: fn(Call, I) -> F,
    ) -> Self
    where
        I: Described + DeserializeOwned + Send + 'static,
        O: Output,
        F: Future<Output = Result<O>> + Send + 'static,
    {
        let handler: Handler = Box::new(move |call, input| {
            Box::pin(async move {
                let input = serde_json::from_value(input).map_err(|e| Problem::bad_request(e.to_string()))?;
                handler(call, input).await.map(O::into_response)
            })
        });
        let has_dry_run =
            offers_dry_run(label.calls[0]) || I::OBJECT.fields.iter().any(|field| field.name == DRY_RUN);
        Self {
            method,
            path,
            label,
            input: I::OBJECT,
            required: &[],
            hidden: vec![DRY_RUN],
            fixed: None,
            has_dry_run,
            is_conditional: false,
            body_bytes: BODY_BYTES,
            status: if matches!(O::FORMAT, Format::Accepted(_)) {
                StatusCode::ACCEPTED
            } else {
                StatusCode::OK
            },
            output: O::FORMAT,
            handler,
        }
    }

    /// Fields without a default. Protobuf would read a forgotten weight as 0.
    pub(super) fn require(self, required: &'static [&'static str]) -> Self {
        Self { required, ..self }
    }

    /// Leaves these fields at their defaults.
    pub(super) fn without(mut self, fields: &[&'static str]) -> Self {
        self.hidden.extend(fields);
        self
    }

    /// Sets an enumeration that the path implies.
    pub(super) fn fix(self, field: &'static str, value: impl Into<i32>) -> Self {
        Self { fixed: Some((field, value.into())), ..self }.without(&[field])
    }

    /// Has a dry run although its call has none, because its handler then calls only `Preview`.
    pub(super) fn previewed(self) -> Self {
        Self { has_dry_run: true, ..self }
    }

    /// Accepts `If-Match` and `If-None-Match`, which other changes refuse.
    pub(super) fn conditional(self) -> Self {
        Self { is_conditional: true, ..self }
    }

    /// Accepts a larger body from administrators.
    pub(super) fn body_limit(self, body_bytes: usize) -> Self {
        Self { body_bytes, ..self }
    }

    /// Whether it follows `Prefer: wait`.
    pub(super) fn can_wait(&self) -> bool {
        matches!(self.output, Format::Accepted(_) | Format::ObjectOrStream(_))
    }

    /// The fields that a client sends at `location`.
    pub(super) fn fields(&self, location: Location) -> Vec<Field> {
        let visible = self.input.fields.iter().filter(|field| !self.hidden.contains(&field.name));
        visible.filter(|field| self.location(field.name) == location).copied().collect()
    }

    fn location(&self, field: &str) -> Location {
        if self.path.contains(&format!("{{{field}}}")) {
            Location::Path
        } else if [Method::GET, Method::DELETE].contains(&self.method) {
            Location::Query
        } else {
            Location::Body
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_names_only_fields_that_exist() {
        for route in crate::api::table::routes(|_| false) {
            let in_path = route.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
            let named = route.required.iter().chain(&route.hidden).copied().chain(in_path);
            for name in named.filter(|name| *name != DRY_RUN) {
                assert!(
                    route.input.fields.iter().any(|field| field.name == name),
                    "{}: {name}",
                    route.label.id
                );
            }
        }
    }
}
