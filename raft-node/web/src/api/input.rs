//! Merges the path, query and body of a request into one JSON object. What a route does not know is refused, because a
//! misspelled `node` or `dry_run` would otherwise turn a small action into a large one.

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{FromRequestParts, RawPathParams};
use axum::http::StatusCode;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE, IF_MATCH, IF_NONE_MATCH};
use axum::http::request::Parts;
use farm_core::{Fact, fact};
use farm_proto::schema::{Field, Shape};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use serde_json::{Map, Value};

use super::output::JSON;
use super::route::{BODY_BYTES, Call, DRY_RUN, Location, Route};
use crate::client::Client;
use crate::guard::header_text;
use crate::problem::{Problem, Result};

pub(super) const DRY_RUN_FIELD: Field =
    Field::new(DRY_RUN, Shape::Bool, "Only check the request; change nothing.");

type Values = Map<String, Value>;

/// Validates a request, and returns the arguments of its handler.
pub(super) async fn read(
    route: &Route,
    mut client: Client,
    mut head: Parts,
    body: Body,
) -> Result<(Call, Value)> {
    check_headers(route, &client, &head, &body)?;
    let path = RawPathParams::from_request_parts(&mut head, &()).await;
    let path = path.map_err(|_| Problem::bad_request("the path is not valid UTF-8"))?;
    let mut values = parameters(&route.fields(Location::Path), path.iter(), "path")?;
    let query = form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes());
    values.extend(parameters(
        &[route.fields(Location::Query), vec![DRY_RUN_FIELD]].concat(),
        query,
        "query",
    )?);
    if values.get(DRY_RUN) == Some(&Value::Bool(true)) {
        if !route.has_dry_run {
            let fact = format!("{} {} has no dry run; nothing was changed", route.method, route.path);
            return Err(Problem::new("no_dry_run", fact, "omit dry_run to carry out the request"));
        }
        client.dry_run = route.input.fields.iter().all(|field| field.name != DRY_RUN);
    }
    let body = parse(&read_body(body, body_limit(route, &client, &head).await?).await?)?;
    values.extend(object(&route.fields(Location::Body), body, "body")?);
    values.extend(route.fixed.map(|(field, value)| (field.to_owned(), value.into())));
    check_complete(route, &values)?;
    Ok((Call { client, headers: head.headers }, values.into()))
}

fn check_headers(route: &Route, client: &Client, head: &Parts, body: &Body) -> Result<()> {
    if route.method.is_safe() {
        return Ok(());
    }
    if !route.is_conditional && [IF_MATCH, IF_NONE_MATCH].iter().any(|name| head.headers.contains_key(name)) {
        return Err(Problem::bad_request("this request does not support If-Match or If-None-Match"));
    }
    // A second defence against CSRF: an HTML form cannot send this type.
    let media_type = header_text(&head.headers, CONTENT_TYPE).and_then(|value| value.split(';').next());
    let is_json = media_type.map_or(body.is_end_stream(), |name| name.trim().eq_ignore_ascii_case(JSON));
    if client.has_cookie() && !is_json {
        let problem =
            Problem::bad_request(format!("a request with the login cookie needs Content-Type: {JSON}"));
        return Err(problem.with_status(StatusCode::UNSUPPORTED_MEDIA_TYPE));
    }
    Ok(())
}

fn check_complete(route: &Route, values: &Values) -> Result<()> {
    if let Some(field) = route.required.iter().find(|field| !values.contains_key(**field)) {
        return Err(Problem::bad_request(format!("{field} is required")));
    }
    // The daemon reads an empty name as "all" or "any". In a script, it is more likely a variable that was not set.
    match ["node", "module"].into_iter().find(|field| values.get(*field).is_some_and(|name| name == "")) {
        Some(field) => Err(Problem::bad_request(format!("{field} must not be empty"))),
        None => Ok(()),
    }
}

/// Parsed JSON takes many times its size, so the sender of a large body is checked before it is read.
async fn body_limit(route: &Route, client: &Client, head: &Parts) -> Result<usize> {
    let length = header_text(&head.headers, CONTENT_LENGTH).and_then(|length| length.parse::<usize>().ok());
    if route.body_bytes == BODY_BYTES || length.is_some_and(|length| length <= BODY_BYTES) {
        return Ok(BODY_BYTES);
    }
    client.ensure_admin().await.map(|()| route.body_bytes)
}

/// Reads at most `limit` bytes.
pub(crate) async fn read_body(body: Body, limit: usize) -> Result<Bytes> {
    let too_large = || {
        Problem::new(
            "too_large",
            fact!("body_too_large", "the request body is larger than {kib} KiB", kib = limit >> 10),
            fact!("send_less", "send less data"),
        )
        .with_status(StatusCode::PAYLOAD_TOO_LARGE)
    };
    match Limited::new(body, limit).collect().await {
        Ok(body) => Ok(body.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => Err(too_large()),
        Err(error) => Err(Problem::bad_request(fact!(
            "body_incomplete",
            "the request body is incomplete: {error}",
            error = Fact::of_error(&*error)
        ))),
    }
}

fn parse(body: &[u8]) -> Result<Values> {
    // PowerShell writes a byte order mark.
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    if body.trim_ascii().is_empty() {
        return Ok(Values::new());
    }
    match serde_json::from_slice(body) {
        Ok(Value::Object(values)) => Ok(values),
        Ok(_) => Err(Problem::bad_request("the body must be a JSON object")),
        Err(error) => Err(Problem::bad_request(format!("the body is not valid JSON in UTF-8: {error}"))),
    }
}

/// Converts the texts of a path or a query.
fn parameters<T: AsRef<str>>(
    fields: &[Field],
    pairs: impl Iterator<Item = (T, T)>,
    at: &str,
) -> Result<Values> {
    let mut values = Values::new();
    for (name, text) in pairs {
        let (name, text) = (name.as_ref(), text.as_ref());
        if values.insert(name.into(), from_text(field(fields, name, at)?.shape, text)).is_some() {
            return Err(Problem::bad_request(format!("{at}.{name} is given twice")));
        }
    }
    object(fields, values, at)
}

/// A text that does not fit stays a string, which [`convert`] then refuses.
fn from_text(shape: Shape, text: &str) -> Value {
    match (shape, text.to_ascii_lowercase().as_str()) {
        (Shape::Bool, "true" | "1") => true.into(),
        (Shape::Bool, "false" | "0") => false.into(),
        (Shape::Unsigned(_), _) => text.parse::<u64>().map_or_else(|_| text.into(), Value::from),
        (Shape::Nullable(inner), _) => from_text(*inner, text),
        _ => text.into(),
    }
}

fn field<'a>(fields: &'a [Field], name: &str, at: &str) -> Result<&'a Field> {
    fields.iter().find(|field| field.name == name).ok_or_else(|| {
        let known: Vec<&str> = fields.iter().map(|field| field.name).collect();
        let known = if known.is_empty() { "none".into() } else { known.join(", ") };
        let hint = if name == DRY_RUN { "; for a dry run, add ?dry_run=true to the URL" } else { "" };
        Problem::bad_request(format!("unknown field \"{name:.64}\" in {at} (known fields: {known}){hint}"))
    })
}

fn object(fields: &[Field], values: Values, at: &str) -> Result<Values> {
    let entry = |(name, value): (String, Value)| {
        let value = convert(field(fields, &name, at)?.shape, value, &format!("{at}.{name}"))?;
        Ok((name, value))
    };
    values.into_iter().map(entry).collect()
}

/// Checks `value`, and replaces words by their numbers. Errors do not quote the value, because it may be a password.
fn convert(shape: Shape, value: Value, at: &str) -> Result<Value> {
    let wrong = || Problem::bad_request(format!("{at} must be {}", expected(shape)));
    match (shape, value) {
        (Shape::Bool, value @ Value::Bool(_))
        | (Shape::Text, value @ Value::String(_))
        | (Shape::Nullable(_), value @ Value::Null) => Ok(value),
        (Shape::Unsigned(max), value) if value.as_u64().is_some_and(|number| number <= max) => Ok(value),
        (Shape::Signed, value) if value.is_i64() => Ok(value),
        (Shape::Word(words), Value::String(given)) => {
            let found = words.iter().find(|(word, _)| word.eq_ignore_ascii_case(&given));
            found.map(|(_, number)| (*number).into()).ok_or_else(wrong)
        }
        (Shape::Object(inner), Value::Object(values)) => object(inner.fields, values, at).map(Value::Object),
        (Shape::List(inner), Value::Array(items)) => items
            .into_iter()
            .enumerate()
            .map(|(i, item)| convert(*inner, item, &format!("{at}[{i}]")))
            .collect(),
        (Shape::Nullable(inner), value) => convert(*inner, value, at),
        _ => Err(wrong()),
    }
}

fn expected(shape: Shape) -> String {
    match shape {
        Shape::Bool => "true or false".into(),
        Shape::Unsigned(max) => format!("a whole number from 0 to {max}"),
        Shape::Signed => "a whole number".into(),
        Shape::Text => "a string".into(),
        Shape::Word(words) => {
            format!("one of: {}", words.iter().map(|(word, _)| *word).collect::<Vec<_>>().join(", "))
        }
        Shape::Object(_) => "an object".into(),
        Shape::List(_) => "an array".into(),
        Shape::Nullable(inner) => expected(*inner),
    }
}
