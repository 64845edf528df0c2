//! Style sheets, scripts and the icon. Their URLs contain a hash of all of them, so browsers keep them until an upgrade.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::LazyLock;

use axum::extract::Path;
use axum::http::StatusCode;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};

macro_rules! files {
    ($($name:literal)+) => { &[$(($name, include_str!(concat!("../../assets/", $name)))),+] };
}

const FILES: &[(&str, &str)] = files! {
    "code.js" "console.js" "copy.js" "drafts.js" "editor.css" "editor.js" "farm.css" "farm.svg" "forms.js" "live.js"
    "merge.js" "tie-break.css" "weights.js"
};

static VERSION: LazyLock<String> = LazyLock::new(|| {
    let mut hasher = DefaultHasher::new();
    FILES.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
});

/// The version is a directory, so that it also applies to the scripts that a script imports.
pub(super) fn url(name: &str) -> String {
    format!("/assets/{}/{name}", *VERSION)
}

pub(crate) async fn serve(Path((version, name)): Path<(String, String)>) -> Response {
    let Some((_, content)) = FILES.iter().find(|(known, _)| *known == name) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let media_type = match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        _ => "image/svg+xml",
    };
    // During an upgrade, the page may come from another version.
    let caching = if version == *VERSION { "max-age=31536000, immutable" } else { "no-store" };
    ([(CONTENT_TYPE, media_type), (CACHE_CONTROL, caching)], *content).into_response()
}
