//! One GET over HTTP/1.1 (RFC 9110, RFC 9112).

use std::ops::RangeInclusive;

use bytes::Bytes;
use farm_core::{Fact, fact};
use futures::future::{Either, select};
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper::header::{CONNECTION, HOST, USER_AGENT};
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use regex::bytes::Regex;

use super::early::Early;
use super::{Found, Limit, Target, bad, tcp, unknown};

/// Status line and fields of an answer; servers mostly send less than 1 KiB.
const HEAD_BYTES: usize = 64 << 10;
/// The limit for a body. Health pages are small.
const BODY_BYTES: usize = 1 << 20;

/// The request and the expected response.
#[derive(Clone, Debug)]
pub struct Page<'a> {
    /// The field `Host`; the target where it is empty.
    pub host: &'a str,
    /// Path and query, with the `/` it begins with.
    pub path: &'a str,
    /// The status codes that pass.
    pub status: RangeInclusive<u16>,
    /// Must be found in the body: all of it, or its first MiB.
    pub body: Option<&'a Regex>,
}

pub(super) async fn check(to: &Target, wanted: &Page<'_>, limit: Limit) -> Found {
    let asked = format!("GET http://{to}{}", wanted.path);
    let request = request(to, wanted).or_else(|error| {
        unknown(fact!("page_not_requested", "{asked}: the request cannot be sent: {error}", asked, error))
    })?;
    let stream = tcp::connect(to, limit).await?;
    let exchange = async {
        let mut client = Builder::new();
        client.max_buf_size(HEAD_BYTES);
        // Only status and body count: a malformed header field is no reason to restart an application.
        client.allow_spaces_after_header_name_in_responses(true);
        client.allow_obsolete_multiline_headers_in_responses(true).ignore_invalid_headers_in_responses(true);
        let (sender, connection) =
            client.handshake(TokioIo::new(Early::new(stream))).await.or_else(|e| bad(broken(&asked, &e)))?;
        // The connection future drives the exchange. When it ends, all data has arrived.
        match select(Box::pin(converse(sender, request, wanted, &asked)), Box::pin(connection)).await {
            Either::Left((found, _)) => found,
            Either::Right((_, exchange)) => exchange.await,
        }
    };
    limit
        .of(exchange, || fact!("page_timed_out", "{asked}: no complete answer within {limit}", asked, limit))
        .await
}

fn request(to: &Target, wanted: &Page<'_>) -> Result<Request<Empty<Bytes>>, hyper::http::Error> {
    let target = to.to_string();
    let host = if wanted.host.is_empty() { target.as_str() } else { wanted.host };
    let request = Request::get(wanted.path).header(HOST, host).header(USER_AGENT, "farm-check");
    request.header(CONNECTION, "close").body(Empty::new())
}

async fn converse(
    mut sender: SendRequest<Empty<Bytes>>,
    request: Request<Empty<Bytes>>,
    wanted: &Page<'_>,
    asked: &str,
) -> Found {
    let response = sender.send_request(request).await.or_else(|error| bad(broken(asked, &error)))?;
    let status = response.status();
    if !wanted.status.contains(&status.as_u16()) {
        return bad(fact!(
            "page_status",
            "{asked}: {status}, expected {expected}",
            asked,
            status = named(status),
            expected = range(&wanted.status)
        ));
    }
    match wanted.body {
        Some(pattern) => body(response, pattern, asked).await,
        None => Ok(()),
    }
}

/// The body is searched only when it is complete, because a pattern may match its end.
async fn body(mut response: Response<Incoming>, pattern: &Regex, asked: &str) -> Found {
    let mut body = Vec::new();
    while let Some(frame) = response.frame().await {
        let frame = frame.or_else(|error| bad(broken(asked, &error)))?;
        let data = frame.into_data().unwrap_or_default();
        let room = BODY_BYTES - body.len();
        body.extend_from_slice(&data[..room.min(data.len())]);
        if room <= data.len() {
            break;
        }
    }
    if pattern.is_match(&body) {
        return Ok(());
    }
    let part = if body.len() < BODY_BYTES {
        fact!("page_body", "the body")
    } else {
        fact!("page_body_start", "the first MiB of the body")
    };
    bad(fact!(
        "page_mismatch",
        "{asked}: {part} ({bytes} bytes) does not match {pattern}",
        asked,
        part,
        bytes = body.len(),
        pattern
    ))
}

fn named(status: StatusCode) -> String {
    match status.canonical_reason() {
        Some(_) => status.to_string(),
        None => status.as_str().to_owned(),
    }
}

fn range(status: &RangeInclusive<u16>) -> String {
    if status.start() == status.end() {
        return status.start().to_string();
    }
    format!("{}-{}", status.start(), status.end())
}

/// What was wrong with the answer.
fn broken(asked: &str, error: &hyper::Error) -> Fact {
    if error.is_parse() {
        let most = HEAD_BYTES >> 10;
        return fact!(
            "page_malformed",
            "{asked}: the answer is not valid HTTP/1.1, or has a header of more than {most} KiB: {error}",
            asked,
            most,
            error
        );
    }
    fact!("page_incomplete", "{asked}: the connection was closed before the answer was complete", asked)
}
