//! A file in a form. Pages read it from the fields `upload` (base64) and `upload-name`.
//!
//! `assets/editor.js` sends these fields. Without JavaScript, the browser sends `multipart/form-data`, which [`as_form`] converts.

use axum::Extension;
use axum::body::Body;
use axum::extract::Request;
use axum::http::header::CONTENT_TYPE;
use axum::middleware::Next;
use axum::response::Response;
use data_encoding::BASE64;
use farm_core::fact;
use futures::stream;
use maud::{Markup, html};

use crate::api::input::read_body;
use crate::client::Client;
use crate::console::Form;
use crate::guard::header_text;

pub(super) const MULTIPART: &str = "multipart/form-data";
/// Limit on the body of an administrator: an archive, or the largest draft with one more file.
const BODY_BYTES: usize = 2 << 20;
/// Limit on the body of other callers: enough to keep a usual draft when the login has expired.
const GUEST_BODY_BYTES: usize = 128 << 10;

pub(super) struct Upload {
    pub(super) name: String,
    pub(super) bytes: Vec<u8>,
}

impl Upload {
    pub(super) fn of(form: &Form) -> Option<Self> {
        let name = form.get("upload-name").filter(|name| !name.is_empty())?.into();
        Some(Self { name, bytes: BASE64.decode(form.get("upload")?.as_bytes()).ok()? })
    }
}

pub(super) fn field(label: &str, most_bytes: usize, too_large: &str) -> Markup {
    html! {
        div.field {
            label for="upload" { (label) }
            input #upload type="file" name="upload" data-limit=(most_bytes) data-too-large=(too_large);
        }
    }
}

/// The new body is lazy, so the page checks the origin first, applies its timeout, and shows any error.
pub(super) async fn as_form(Extension(client): Extension<Client>, request: Request, next: Next) -> Response {
    let parameters =
        header_text(request.headers(), CONTENT_TYPE).and_then(|media| media.strip_prefix(MULTIPART));
    let Some((_, boundary)) = parameters.and_then(|parameters| parameters.split_once("boundary=")) else {
        return next.run(request).await;
    };
    let boundary = boundary.trim_matches('"').to_owned();
    let convert = move |body| async move {
        let limit = if client.ensure_admin().await.is_ok() { BODY_BYTES } else { GUEST_BODY_BYTES };
        let body = read_body(body, limit).await.map_err(|problem| problem.observed())?;
        urlencode(&body, &boundary)
            .ok_or_else(|| fact!("upload_malformed", "it is not valid {format}", format = MULTIPART))
    };
    next.run(request.map(|body| Body::from_stream(stream::once(convert(body))))).await
}

/// Reads the parts as browsers write them (RFC 7578). A boundary has at most 70 characters (RFC 2046 §5.1.1).
pub(super) fn urlencode(body: &[u8], boundary: &str) -> Option<String> {
    let delimiter = (boundary.len() <= 70).then(|| format!("\r\n--{boundary}").into_bytes())?;
    let mut form = form_urlencoded::Serializer::new(String::new());
    let mut rest = body.strip_prefix(&delimiter[2..])?;
    while !rest.starts_with(b"--") {
        let (part, after) = split(rest, &delimiter)?;
        let (head, content) = split(part, b"\r\n\r\n")?;
        let head = String::from_utf8_lossy(head);
        let parameter = |name: &str| head.split_once(&format!("; {name}=\""))?.1.split('"').next();
        let name = parameter("name")?;
        match parameter("filename") {
            Some(file) => {
                form.append_pair(name, &BASE64.encode(content)).append_pair(&format!("{name}-name"), file)
            }
            None => form.append_pair(name, &String::from_utf8_lossy(content)),
        };
        rest = after;
    }
    Some(form.finish())
}

fn split<'a>(bytes: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let at = bytes.windows(separator.len()).position(|window| window == separator)?;
    Some((&bytes[..at], &bytes[at + separator.len()..]))
}
