//! Generates the gRPC code with a pure-Rust compiler, so that no `protoc` is needed, and derives the JSON format from it.

use std::collections::BTreeMap;

use prost::Message;
use protox::prost_reflect::{DescriptorPool, FieldDescriptor, Kind, MessageDescriptor};
use tonic_prost_build::Builder;

/// These messages, and those that they contain, implement `Serialize`. Others do not, because some hold secrets.
const JSON: &[&str] = &[
    "ClusterCheckResponse",
    "CountersResponse",
    "DoctorResponse",
    "Done",
    "ExplainResponse",
    "InitResponse",
    "InviteResponse",
    "JoinClusterResponse",
    "ModuleApplyResponse",
    "ModuleControlResponse",
    "ModuleFiles",
    "ModuleLogLines",
    "NotifyTestResponse",
    "ScriptResponse",
    "StatusResponse",
    "TieBreakResponse",
    "WhyResponse",
];

/// Fields that JSON output omits.
const OMITTED: &[&str] =
    &["Module.assignment", "ModuleFile.content", "Revision.content", "TieBreak.start_alone_ms"];

/// Fields that a function of `src/json.rs` writes. Every `bytes` field must be here or in [`OMITTED`].
const FORMATTED: &[(&str, &str)] = &[
    ("Generation.nonce", "as_hex64"),
    ("InitResponse.cluster", "as_hex"),
    ("JoinClusterResponse.cluster", "as_hex"),
    ("Link.mac", "as_hex"),
    ("NodeStatus.run", "as_hex"),
    ("Router.mac", "as_mac"),
    ("StatusResponse.cluster", "as_hex"),
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = ["keys", "model", "command", "lease", "peer", "api"].map(|f| format!("farm/v1/{f}.proto"));
    println!("cargo::rerun-if-changed=farm");
    let set = protox::compile(files, ["."])?;
    let described = std::path::Path::new(&std::env::var("OUT_DIR")?).join("farm.bin");
    std::fs::write(described, set.encode_to_vec())?;
    let pool = DescriptorPool::from_file_descriptor_set(set.clone())?;
    let mut messages = BTreeMap::new();
    for name in JSON {
        let message = pool.get_message_by_name(&format!("farm.v1.{name}"));
        collect(&message.ok_or(format!("there is no message {name}"))?, &mut messages);
    }
    let builder = tonic_prost_build::configure().bytes(".");
    messages.values().try_fold(builder, derive_json)?.compile_fds(set)?;
    Ok(())
}

/// Adds `message` and all messages that appear in its JSON.
fn collect(message: &MessageDescriptor, all: &mut BTreeMap<String, MessageDescriptor>) {
    if all.insert(message.full_name().into(), message.clone()).is_some() {
        return;
    }
    for field in message.fields().filter(|field| !OMITTED.contains(&short_name(field))) {
        if let Kind::Message(inner) = field.kind() {
            collect(&inner, all);
        }
    }
}

fn derive_json(mut builder: Builder, message: &MessageDescriptor) -> Result<Builder, String> {
    for field in message.fields() {
        if let Some(option) = serde_option(&field)? {
            builder =
                builder.field_attribute(format!(".{}", field.full_name()), format!("#[serde({option})]"));
        }
    }
    Ok(builder.message_attribute(format!(".{}", message.full_name()), "#[derive(serde::Serialize)]"))
}

fn serde_option(field: &FieldDescriptor) -> Result<Option<String>, String> {
    let name = short_name(field);
    if OMITTED.contains(&name) {
        return Ok(Some("skip".into()));
    }
    let function = match (FORMATTED.iter().find(|(field, _)| *field == name), field.kind()) {
        (Some((_, function)), _) => (*function).to_owned(),
        (None, Kind::Enum(values)) => format!("as_word::<{}, _>", values.name()),
        (None, Kind::Bytes) => return Err(format!("add {name} to FORMATTED or OMITTED in proto/build.rs")),
        (None, _) => return Ok(None),
    };
    Ok(Some(format!("serialize_with = \"crate::json::{function}\"")))
}

fn short_name(field: &FieldDescriptor) -> &str {
    field.full_name().trim_start_matches("farm.v1.")
}
