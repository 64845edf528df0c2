//! The files of modules. The ETag of a module is the number of its revision.

use std::collections::BTreeSet;

use axum::http::header::{ETAG, IF_MATCH, IF_NONE_MATCH};
use axum::http::{HeaderMap, StatusCode};
use data_encoding::BASE64;
use farm_proto::schema::{Described, Shape};
use farm_proto::v1;

use super::modules;
use super::output::Json;
use super::route::{Call, object};
use crate::client::rpc;
use crate::guard::header_text;
use crate::problem::{Problem, Result};

/// Limit on a request with all files. A module has at most 768 KiB, and JSON escapes may triple a text.
pub(super) const BODY_BYTES: usize = 2_560 << 10;
const FILES: Shape = Shape::List(&Shape::Object(File::OBJECT));

object! {
    /// A file of a module. It has either `content` or `base64`.
    File: Serialize, Deserialize {
        /// Relative to the module's directory, with slashes.
        path: String = Shape::Text,
        /// The text, if it is UTF-8.
        content: Option<String> = Shape::Nullable(&Shape::Text),
        /// The bytes of any other file.
        base64: Option<String> = Shape::Nullable(&Shape::Text),
        executable: bool = Shape::Bool,
    }
}

impl From<v1::ModuleFile> for File {
    fn from(file: v1::ModuleFile) -> Self {
        let content =
            str::from_utf8(&file.content).ok().filter(|text| !text.contains('\0')).map(str::to_owned);
        let base64 = content.is_none().then(|| BASE64.encode(&file.content));
        Self { path: file.path, content, base64, executable: file.executable }
    }
}

impl File {
    fn decode(self) -> Result<v1::ModuleFile> {
        let Self { path, content, base64, executable } = self;
        let content = match (content, base64) {
            (Some(text), None) => text.into_bytes(),
            // The program base64 breaks its output into lines.
            (None, Some(encoded)) => {
                BASE64.decode(encoded.replace(['\r', '\n'], "").as_bytes()).map_err(|error| {
                    Problem::bad_request(format!("the file {path:?} is not valid base64: {error}"))
                })?
            }
            _ => {
                return Err(Problem::bad_request(format!(
                    "the file {path:?} needs either content or base64"
                )));
            }
        };
        Ok(v1::ModuleFile { path, content: content.into(), executable })
    }
}

object! {
    /// All files of a module or of a template.
    Directory: Serialize {
        module: String = Shape::Text,
        /// 0 for a template.
        revision: u64 = Shape::Unsigned(u64::MAX),
        files: Vec<File> = FILES,
    }
}

pub(super) async fn export(call: Call, request: v1::ModuleExportRequest) -> Result<Json<Directory>> {
    rpc!(call.client, module_export, request).map(directory)
}

pub(super) async fn template(call: Call, request: v1::ModuleTemplateRequest) -> Result<Json<Directory>> {
    rpc!(call.client, module_template, request).map(directory)
}

fn directory(v1::ModuleFiles { module, revision, files }: v1::ModuleFiles) -> Json<Directory> {
    let files = files.into_iter().map(File::from).collect();
    Json { body: Directory { module, revision, files }, headers: etag(revision) }
}

object! {
    /// A file that is not listed is removed.
    Upload: Deserialize {
        module: String = Shape::Text,
        files: Vec<File> = FILES,
        dry_run: bool = Shape::Bool,
    }
}

pub(super) async fn apply(call: Call, upload: Upload) -> Result<Json<v1::ModuleApplyResponse>> {
    let Upload { module, files, dry_run } = upload;
    let files = decode_all(files)?;
    let expected_revision = expected_revision(&call.headers)?;
    if expected_revision.is_none() {
        modules::find(&call.client, &module).await?;
    }
    let request = v1::ModuleApplyRequest { module, files, dry_run, expected_revision };
    applied(
        rpc!(call.client, module_apply, request)
            .map_err(|problem| explain_conflict(problem, &call.headers))?,
    )
}

fn decode_all(files: Vec<File>) -> Result<Vec<v1::ModuleFile>> {
    let mut paths = BTreeSet::new();
    if let Some(file) = files.iter().find(|file| !paths.insert(&file.path)) {
        return Err(Problem::bad_request(format!("the file {:?} is listed twice", file.path)));
    }
    files.into_iter().map(File::decode).collect()
}

pub(super) async fn probe(
    call: Call,
    Upload { module, files, .. }: Upload,
) -> Result<Json<v1::ModuleProbeResponse>> {
    let response =
        rpc!(call.client, module_probe, v1::ModuleProbeRequest { module, files: decode_all(files)? })?;
    ensure_valid(&response.findings).map(|()| Json::new(response))
}

object! {
    UnitOfDraft: Deserialize {
        module: String = Shape::Text,
        unit: String = Shape::Text,
        files: Vec<File> = FILES,
    }
}

pub(super) async fn disable_unit(
    call: Call,
    UnitOfDraft { module, unit, files }: UnitOfDraft,
) -> Result<Json<v1::ModuleProbeResponse>> {
    let request = v1::UnitDisableRequest { module, files: decode_all(files)?, unit };
    let response = rpc!(call.client, unit_disable, request)?;
    ensure_valid(&response.findings).map(|()| Json::new(response))
}

object! {
    SafeKitUpload: Deserialize {
        /// The name of the new module.
        module: String = Shape::Text,
        /// A .safe file, or only its userconfig.xml.
        base64: String = Shape::Text,
    }
}

object! {
    /// A draft for PUT /modules/{module}, and what became of each part of the SafeKit module.
    Imported: Serialize {
        files: Vec<File> = FILES,
        notes: Vec<v1::ImportNote> = Shape::List(&Shape::Object(v1::ImportNote::OBJECT)),
    }
}

pub(super) async fn import(
    call: Call,
    SafeKitUpload { module, base64 }: SafeKitUpload,
) -> Result<Json<Imported>> {
    let archive =
        File { path: format!("{module}.safe"), base64: Some(base64), ..File::default() }.decode()?.content;
    let response = rpc!(call.client, module_import, v1::ModuleImportRequest { module, archive })?;
    ensure_valid(&response.findings)?;
    Ok(Json::new(Imported {
        files: response.files.into_iter().map(File::from).collect(),
        notes: response.notes,
    }))
}

pub(super) async fn rollback(
    call: Call,
    request: v1::ModuleRollbackRequest,
) -> Result<Json<v1::ModuleApplyResponse>> {
    applied(rpc!(call.client, module_rollback, request)?)
}

/// `None` means any revision, and 0 a new module.
fn expected_revision(headers: &HeaderMap) -> Result<Option<u64>> {
    let wrong = || Problem::bad_request("send either If-Match with one ETag or *, or If-None-Match: *");
    match (header_text(headers, IF_MATCH), header_text(headers, IF_NONE_MATCH)) {
        (None, None | Some("*")) => Ok(Some(0)),
        (Some("*"), None) => Ok(None),
        // A proxy that compresses marks the ETag as weak, and a shell removes its quotes.
        (Some(tag), None) => {
            tag.trim_start_matches("W/").trim_matches('"').parse().map(Some).map_err(|_| wrong())
        }
        (_, Some(_)) => Err(wrong()),
    }
}

fn explain_conflict(mut problem: Problem, headers: &HeaderMap) -> Problem {
    if problem.status == StatusCode::PRECONDITION_FAILED {
        problem.remedy =
            "GET the module, apply your change to its files, and send its ETag as If-Match".into();
        if !headers.contains_key(IF_MATCH) && !headers.contains_key(IF_NONE_MATCH) {
            problem.status = StatusCode::PRECONDITION_REQUIRED;
        }
    }
    problem
}

fn applied(response: v1::ModuleApplyResponse) -> Result<Json<v1::ModuleApplyResponse>> {
    ensure_valid(&response.findings)?;
    Ok(Json { headers: etag(response.revision), body: response })
}

fn ensure_valid(findings: &[v1::Finding]) -> Result<()> {
    let Some(first) = findings.first() else { return Ok(()) };
    let mut problem =
        Problem::new("module_invalid", format!("{}: {}", first.file, first.fact), &first.remedy);
    problem.details.findings = findings.into();
    Err(problem.with_status(StatusCode::UNPROCESSABLE_ENTITY))
}

fn etag(revision: u64) -> HeaderMap {
    let tag = format!("\"{revision}\"").parse().ok().filter(|_| revision != 0);
    tag.into_iter().map(|tag| (ETAG, tag)).collect()
}
