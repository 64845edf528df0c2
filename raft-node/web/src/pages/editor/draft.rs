//! The files that are being edited, and how the form carries them.
//!
//! | field | content |
//! |---|---|
//! | `revision` | the revision on which the draft is based; 0 for a new module |
//! | `lf:PATH`, `crlf:PATH`, `base64:PATH` | a file, by its [`Encoding`] |
//! | `run:PATH` | present if it is executable |
//! | `shown` | the `module.toml` from which the fields were rendered |
//! | `set:KEY` | a field; if it differs from `shown`, the user has changed it |

use data_encoding::BASE64;
use farm_module::draft::{Key, SettingsText, TablePath};
use farm_module::{Definition, FILE_BYTES, File, Files, SETTINGS, TOTAL_BYTES};
use farm_proto::v1;
use maud::{Markup, html};

use super::fields::{Fields, KINDS, REPLICATE};
use super::import::Note;
use super::texts::Texts;
use super::upload::Upload;
use crate::console::Visit;
use crate::problem::{Problem, Result};
use crate::ui;

const NEW_SCRIPT: &str = "#!/bin/sh\nset -eu\n";

/// How a file travels in the form, so that it returns with the same bytes. Browsers change all line breaks of a text area.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    Lf,
    CrLf,
    /// For a file that is not UTF-8, or that mixes line breaks. It cannot be edited.
    Base64,
}

impl Encoding {
    pub(super) fn encode(file: &File) -> (Self, String) {
        match file.as_text().map(|text| (text, text.replace('\r', ""))) {
            Some((text, plain)) if plain == text => (Self::Lf, plain),
            Some((text, plain)) if plain.replace('\n', "\r\n") == text => (Self::CrLf, plain),
            _ => (Self::Base64, BASE64.encode(&file.bytes)),
        }
    }

    pub(super) fn prefix(self) -> &'static str {
        match self {
            Self::Lf => "lf:",
            Self::CrLf => "crlf:",
            Self::Base64 => "base64:",
        }
    }

    fn decode(self, text: &str) -> Option<Vec<u8>> {
        match self {
            Self::Lf => Some(text.into()),
            Self::CrLf => Some(text.replace('\n', "\r\n").into()),
            Self::Base64 => BASE64.decode(text.as_bytes()).ok(),
        }
    }
}

#[derive(Default)]
pub(super) struct Draft {
    pub(super) name: String,
    pub(super) revision: u64,
    pub(super) files: Files,
    /// The last `module.toml` without a syntax error, so that the fields stay in place while one is corrected.
    pub(super) settings: SettingsText,
    /// The fields cannot be used, because `module.toml` has a syntax error.
    pub(super) is_locked: bool,
    /// The fields of this request that are shown as they were typed, because the cursor may be in them.
    pub(super) typed: Vec<(Key, String)>,
    /// Why a part of the input is not in the draft.
    pub(super) rejected: Vec<String>,
    /// The field or the file that this request has added.
    pub(super) added: Option<String>,
    pub(super) report: Vec<Note>,
}

impl Draft {
    pub(super) fn new(name: &str, revision: u64, files: Files) -> Self {
        let mut draft = Self { name: name.into(), revision, ..Self::default() };
        draft.set_files(files);
        draft
    }

    /// Clears the example address, which works in no network.
    pub(super) fn from_template(name: &str, files: Files) -> Self {
        let mut draft = Self::new(name, 0, files);
        for vip in draft.settings.list("vip") {
            draft.edit_settings(|settings| settings.set(&vip.key("address"), ""));
        }
        draft
    }

    pub(super) fn empty() -> Self {
        let scripts = ["bin/start_both", "bin/stop_both"]
            .map(|path| (path.into(), File { bytes: NEW_SCRIPT.into(), executable: true }));
        let mut draft = Self::new("application", 0, Files(scripts.into()));
        draft.edit_settings(|settings| settings.set(&TablePath::Root.key("kind"), "farm"));
        draft.add_table("vip", "");
        draft
    }

    /// `None` if the form has no draft yet.
    pub(super) fn read(visit: &Visit) -> Result<Option<Self>> {
        let (t, form) = (Texts(visit.language), &visit.form);
        let Some(revision) = form.get("revision") else { return Ok(None) };
        let damaged = || Problem::new("bad_request", t.damaged(), "");
        let mut files = Files::default();
        for encoding in [Encoding::Lf, Encoding::CrLf, Encoding::Base64] {
            for (path, text) in
                form.pairs().filter_map(|(name, text)| Some((name.strip_prefix(encoding.prefix())?, text)))
            {
                let bytes = encoding.decode(text).ok_or_else(damaged)?;
                files.0.insert(path.into(), File { bytes, executable: form.has(&format!("run:{path}")) });
            }
        }
        let shown = SettingsText::parse(&form.value("shown")).ok_or_else(damaged)?;
        let mut draft = Self {
            name: visit.path.get("module").map_or_else(|| form.trimmed("name"), String::from),
            revision: revision.parse().map_err(|_| damaged())?,
            settings: shown.clone(),
            report: serde_json::from_str(&form.value("report")).unwrap_or_default(),
            ..Self::default()
        };
        draft.set_files(files);
        draft.take_fields(visit, &shown);
        Ok(Some(draft))
    }

    /// Writes the changed fields into `module.toml`. Where the text was changed too, the text wins.
    fn take_fields(&mut self, visit: &Visit, shown: &SettingsText) {
        let (t, text) = (Texts(visit.language), self.settings.clone());
        let servers = visit.servers().map(|(node, _)| node.name.as_str());
        for field in Fields::of(t, shown).with_servers(t, shown, servers).all() {
            let Some(typed) = visit.form.get(&field.name()).filter(|typed| *typed != field.value) else {
                continue;
            };
            let is_moved = match field.key.table {
                TablePath::Listed(list, _) => text.list(list).len() != shown.list(list).len(),
                TablePath::Root | TablePath::Named(_) => false,
            };
            if self.is_locked || is_moved || text.get(&field.source) != shown.get(&field.source) {
                self.rejected.push(t.field_rejected(typed, &field.label));
                continue;
            }
            self.edit_settings(|settings| field.write(typed, settings));
            if !visit.form.has("do") {
                self.typed.push((field.key.clone(), typed.into()));
            }
        }
    }

    pub(super) fn hidden_fields(&self) -> Markup {
        html! {
            (ui::hidden("revision", self.revision))
            (ui::hidden("shown", self.settings.as_str()))
            (ui::hidden("report", serde_json::to_string(&self.report).unwrap_or_default()))
        }
    }

    pub(super) fn set_files(&mut self, files: Files) {
        self.files = files;
        let text = farm_module::text(&self.files.0.entry(SETTINGS.into()).or_default().bytes);
        let parsed =
            Some(text).filter(|text| text.len() <= FILE_BYTES).and_then(|text| SettingsText::parse(&text));
        self.is_locked = parsed.is_none();
        if let Some(settings) = parsed {
            self.settings = settings;
        }
    }

    pub(super) fn edit_settings(&mut self, change: impl FnOnce(&mut SettingsText)) {
        if !self.is_locked {
            change(&mut self.settings);
            self.files.0.entry(SETTINGS.into()).or_default().bytes = self.settings.as_str().into();
        }
    }

    pub(super) fn choose_unused_name(&mut self, visit: &Visit) {
        let (wanted, mut number) = (self.name.clone(), 1);
        while visit.module(&self.name).is_ok() {
            number += 1;
            self.name = format!("{wanted}{number}");
        }
    }

    /// Gives a new mirror the field for its two servers, if the farm has more.
    pub(super) fn ask_for_servers(&mut self, visit: &Visit) {
        if visit.servers().count() > 2 && !self.settings.keys(REPLICATE).is_empty() {
            self.edit_settings(|settings| settings.set_texts(&REPLICATE.key("nodes"), &[]));
        }
    }

    /// `kind` is the key that says what a new check tests.
    pub(super) fn add_table(&mut self, list: &str, kind: &str) {
        let (list, key) = match (list, KINDS.iter().find(|known| known.key == kind)) {
            ("vip", _) => ("vip", "address"),
            ("service", _) => ("service", "port"),
            (_, Some(kind)) => (kind.list, kind.key),
            (_, None) => return,
        };
        self.added = Some(TablePath::Listed(list, self.settings.list(list).len()).key(key).to_string());
        self.edit_settings(|settings| match list {
            "vip" => add_vip(settings),
            "service" => add_service(settings),
            _ => settings.push(
                list,
                &[
                    ("name", &settings.unused_name(list, key)),
                    (key, if key == "cluster" { "lease" } else { "" }),
                ],
            ),
        });
    }

    /// An upload replaces a file with the same path. Without one, the file is new.
    pub(super) fn add_file(&mut self, visit: &Visit) {
        let (t, upload) = (Texts(visit.language), Upload::of(&visit.form));
        let mut path = visit.form.trimmed("path");
        if path.is_empty() || path.ends_with('/') {
            path.extend(upload.as_ref().map(|upload| upload.name.as_str()));
        }
        let (mut files, is_script) = (self.files.clone(), path.starts_with("bin/"));
        let bytes = if is_script { NEW_SCRIPT.into() } else { Vec::new() };
        let file = files.0.entry(path.clone()).or_insert(File { bytes, executable: is_script });
        if let Some(upload) = upload {
            file.bytes = upload.bytes;
        }
        if path.is_empty() {
            self.rejected.push(t.path_missing());
        } else if file.bytes.len() > FILE_BYTES || files.size() > TOTAL_BYTES {
            self.rejected.push(t.file_too_large(FILE_BYTES >> 10, TOTAL_BYTES >> 10));
        } else {
            self.set_files(files.as_saved_on_unix());
            self.added = Some(path);
        }
    }

    pub(super) fn remove_file(&mut self, path: &str) {
        self.files.0.retain(|kept, _| kept != path || kept == SETTINGS);
    }

    pub(super) fn has_application(&self) -> bool {
        let only_watches = Definition::parse(&self.name, self.files.clone()).is_ok_and(|d| d.only_watches());
        !only_watches && self.files.0.keys().any(|path| path.starts_with("bin/"))
    }
}

/// With a second virtual IP, each service has to name its own.
fn add_vip(settings: &mut SettingsText) {
    let is_whole = settings.list("service").is_empty() && !settings.list("vip").is_empty();
    if let [only] = settings.list("vip")[..] {
        let address = settings.get(&only.key("address")).unwrap_or_default().to_owned();
        for service in settings.list("service") {
            settings.set(&service.key("vip"), &address);
        }
    }
    settings.push("vip", &[("address", "")]);
    if !is_whole && (settings.list("vip").len() > 1 || settings.list("service").is_empty()) {
        add_service(settings);
    }
}

fn add_service(settings: &mut SettingsText) {
    let vip = settings
        .list("vip")
        .iter()
        .skip(1)
        .next_back()
        .and_then(|last| settings.get(&last.key("address")))
        .map(String::from);
    let values: Vec<_> =
        vip.iter().map(|vip| ("vip", vip.as_str())).chain([("protocol", "tcp"), ("port", "")]).collect();
    settings.push("service", &values);
}

pub(super) fn from_wire(files: Vec<v1::ModuleFile>) -> Files {
    Files(
        files
            .into_iter()
            .map(|file| (file.path, File { bytes: file.content.into(), executable: file.executable }))
            .collect(),
    )
}

pub(super) fn to_wire(files: &Files) -> Vec<v1::ModuleFile> {
    let file =
        |(path, File { bytes, executable })| v1::ModuleFile { path, content: bytes.into(), executable };
    files.0.clone().into_iter().map(file).collect()
}
