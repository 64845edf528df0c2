//! The OpenAPI 3.1 description. `docs/openapi.json` is a copy.

use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use farm_auth::access::Level;
use farm_proto::schema::{Described, Field, Object, Shape};
use farm_proto::v1;
use serde_json::{Map, Value, json};

use super::input::DRY_RUN_FIELD;
use super::operations::{BEGUN, PREFER};
use super::output::{EVENT_STREAM, Format, JSON, JSON_LINES, Output};
use super::route::{Call, Location, Route};
use super::{PREFIX, table};
use crate::problem::{self, Problem, Result};
use crate::{Settings, cookie};

const ABOUT: &str = "Responses have the fields of `farmctl --json`, including `schema`. Within v1, fields and words are added, but \
                     never changed. Omit `node` and `module` instead of sending empty strings. `x-access` is the lowest role for \
                     an operation; `read` means monitor, or everyone while the farm is open. `x-calls` names its gRPC calls.";
const CONDITIONS: [Field; 2] = [
    Field::new(
        "If-Match",
        Shape::Text,
        "The ETag of the revision to replace, or `*`. Required if the module exists.",
    ),
    Field::new("If-None-Match", Shape::Text, "`*`: only create the module."),
];

pub(super) struct Description(Value);

impl Output for Description {
    const FORMAT: Format = Format::File(JSON);
}

impl IntoResponse for Description {
    fn into_response(self) -> Response {
        ([(CONTENT_TYPE, JSON)], format!("{:#}\n", self.0)).into_response()
    }
}

pub(super) async fn serve(call: Call, _: v1::AccessShowRequest) -> Result<Description> {
    call.client.ensure_reader().await?;
    Ok(describe(&call.client.site.settings))
}

fn describe(settings: &Settings) -> Description {
    let (mut schemas, mut paths) = (Schemas::default(), json!({}));
    for route in table::routes(settings.offers_dry_run) {
        let level =
            settings.levels.iter().find(|(call, _)| *call == route.label.calls[0]).map(|(_, level)| *level);
        paths[route.path][route.method.as_str().to_lowercase()] = schemas.operation(&route, level);
    }
    let problem = json!({ problem::MEDIA_TYPE: { "schema": schemas.reference(Problem::OBJECT) } });
    Description(json!({
        "openapi": "3.1.0",
        "info": { "title": "Farm", "version": "1", "description": ABOUT },
        "servers": [{ "url": PREFIX }],
        "security": [{ "token": [] }, { "login": [] }],
        "paths": paths,
        "components": {
            "schemas": schemas.0,
            "responses": { "Problem": { "description": "The request failed.", "content": problem } },
            "securitySchemes": {
                "token": { "type": "http", "scheme": "bearer" },
                "login": { "type": "apiKey", "in": "cookie", "name": cookie::NAME },
            },
        },
    }))
}

/// The objects that have been referred to so far.
#[derive(Default)]
struct Schemas(Map<String, Value>);

impl Schemas {
    fn operation(&mut self, route: &Route, level: Option<Level>) -> Value {
        let success =
            json!({ "description": route.status.canonical_reason(), "content": self.content(&route.output) });
        let mut operation = json!({
            "operationId": route.label.id,
            "summary": route.label.summary.trim(),
            "x-access": level.map(Level::name),
            "x-calls": route.label.calls.iter().map(|call| call.name()).collect::<Vec<_>>(),
            "parameters": self.parameters(route),
            "responses": { route.status.as_str(): success, "default": { "$ref": "#/components/responses/Problem" } },
        });
        if level == Some(Level::Public) {
            operation["security"] = json!([{}, { "token": [] }, { "login": [] }]);
        }
        if let fields @ [_, ..] = &route.fields(Location::Body)[..] {
            let mut schema = self.object(fields);
            schema["required"] = json!(route.required);
            schema["additionalProperties"] = false.into();
            operation["requestBody"] =
                json!({ "required": !route.required.is_empty(), "content": { JSON: { "schema": schema } } });
        }
        with_description(operation, route.input.about)
    }

    fn parameters(&mut self, route: &Route) -> Vec<Value> {
        let mut query = route.fields(Location::Query);
        query.extend(route.has_dry_run.then_some(DRY_RUN_FIELD));
        let mut headers = if route.is_conditional { CONDITIONS.to_vec() } else { Vec::new() };
        headers.extend(route.can_wait().then_some(PREFER));
        let mut parameters = Vec::new();
        for (location, fields) in
            [("path", route.fields(Location::Path)), ("query", query), ("header", headers)]
        {
            for Field { name, about, shape } in fields {
                let required = location == "path" || route.required.contains(&name);
                let parameter = json!({ "name": name, "in": location, "required": required, "schema": self.shape(shape) });
                parameters.push(with_description(parameter, about));
            }
        }
        parameters
    }

    fn content(&mut self, format: &Format) -> Value {
        match *format {
            Format::Object(object) => json!({ JSON: { "schema": self.reference(object) } }),
            Format::Accepted(object) => {
                json!({ JSON: { "schema": { "allOf": [self.reference(object), self.reference(BEGUN)] } } })
            }
            Format::ObjectOrStream(object) => {
                let content = json!({ "schema": self.reference(object) });
                json!({ JSON: content, JSON_LINES: content, EVENT_STREAM: {} })
            }
            Format::Stream(item) => {
                json!({ JSON_LINES: { "schema": self.reference(item) }, EVENT_STREAM: {} })
            }
            Format::File(media_type) => json!({ media_type: {} }),
        }
    }

    fn reference(&mut self, object: &Object) -> Value {
        if !self.0.contains_key(object.name) {
            let schema = with_description(self.object(object.fields), object.about);
            self.0.insert(object.name.into(), schema);
        }
        json!({ "$ref": format!("#/components/schemas/{}", object.name) })
    }

    fn object(&mut self, fields: &[Field]) -> Value {
        let property = |field: &Field| (field.name, with_description(self.shape(field.shape), field.about));
        json!({ "type": "object", "properties": fields.iter().map(property).collect::<Value>() })
    }

    fn shape(&mut self, shape: Shape) -> Value {
        match shape {
            Shape::Bool => json!({ "type": "boolean" }),
            Shape::Unsigned(u64::MAX) => json!({ "type": "integer", "format": "int64", "minimum": 0 }),
            Shape::Unsigned(max) => json!({ "type": "integer", "minimum": 0, "maximum": max }),
            Shape::Signed => json!({ "type": "integer", "format": "int64" }),
            Shape::Text => json!({ "type": "string" }),
            // Not `enum`, because generated clients would then reject `unspecified` and the words of later versions.
            Shape::Word(words) => {
                json!({ "type": "string", "x-extensible-enum": words.iter().map(|(word, _)| *word).collect::<Value>() })
            }
            Shape::Object(object) => self.reference(object),
            Shape::List(item) => json!({ "type": "array", "items": self.shape(*item) }),
            Shape::Nullable(value) => json!({ "anyOf": [self.shape(*value), { "type": "null" }] }),
        }
    }
}

fn with_description(mut item: Value, about: &str) -> Value {
    if !about.is_empty() {
        item["description"] = about.trim().into();
    }
    item
}
