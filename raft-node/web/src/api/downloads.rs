//! The backup and the support archive. If one fails midway, the connection is closed without the last chunk, so the client
//! knows that the file is incomplete.

use std::time::SystemTime;

use axum::BoxError;
use axum::body::Body;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use farm_proto::v1;
use farm_view::Archive;
use futures::{StreamExt, TryStreamExt, stream};

use super::output::{Format, Output};
use super::route::Call;
use crate::client::{Streamed, rpc};
use crate::problem::Result;

const MEDIA_TYPE: &str = "application/octet-stream";

pub(super) async fn backup(call: Call, request: v1::BackupRequest) -> Result<Download> {
    let parts = rpc!(call.client, backup, request)?;
    let cluster = call.client.status().await?.name;
    let body = Body::from_stream(parts.map_ok(|part| part.content));
    Ok(Download { name: format!("farm-backup-{cluster}-{}.farm", now()), body })
}

pub(super) async fn support(call: Call, request: v1::CollectRequest) -> Result<Download> {
    let parts = rpc!(call.client, collect, request)?.inspect_ok(call.client.site.support.begin()).boxed();
    let (cluster, made) = (call.client.status().await?.name, now());
    let name = format!("farm-snapshot-{cluster}-{made}.tar.gz");
    let packing = Some((parts, Archive::new(Vec::new(), cluster, made)));
    Ok(Download { name, body: Body::from_stream(stream::try_unfold(packing, pack_next)) })
}

/// The remaining parts and their archive; `None` when it is complete.
type Packing = Option<(Streamed<v1::CollectedPart>, Archive<Vec<u8>>)>;

/// Compresses one part at a time, so that the archive is never in memory as a whole.
async fn pack_next(packing: Packing) -> std::result::Result<Option<(Vec<u8>, Packing)>, BoxError> {
    let Some((mut parts, mut archive)) = packing else { return Ok(None) };
    let Some(part) = parts.try_next().await? else { return Ok(Some((archive.finish()?.0, None))) };
    let mut archive = tokio::task::spawn_blocking(move || archive.add(&part).map(|()| archive)).await??;
    Ok(Some((std::mem::take(archive.writer()), Some((parts, archive)))))
}

fn now() -> String {
    humantime::format_rfc3339_seconds(SystemTime::now()).to_string()
}

pub(super) struct Download {
    name: String,
    body: Body,
}

impl Output for Download {
    const FORMAT: Format = Format::File(MEDIA_TYPE);
}

impl IntoResponse for Download {
    fn into_response(mut self) -> Response {
        self.name.retain(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
        let disposition = format!("attachment; filename=\"{}\"", self.name);
        ([(CONTENT_TYPE, MEDIA_TYPE), (CONTENT_DISPOSITION, &disposition)], self.body).into_response()
    }
}
