//! Generates the gRPC code with a pure-Rust compiler, so that no `protoc` is needed, and derives the JSON format from it.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::path::PathBuf;

use prost::Message;
use protox::prost_reflect::{
    DescriptorPool, EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor,
    ServiceDescriptor,
};
use tonic_prost_build::Builder;

/// Fields that JSON omits.
const OMITTED: &[&str] = &[
    "BackupPart.content",
    "CollectedPart.content",
    "Module.assignment",
    "Module.mirror",
    "Module.standby",
    "ModuleFile.content",
    "ModuleImportRequest.archive",
    "Revision.content",
    "ScriptRequest.token",
    "Service.link_address",
    "TieBreak.start_alone_ms",
];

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

/// Messages that are read from JSON like requests, because the event journal stores them.
const READ_BACK: &[&str] = &["farm.v1.Authorship", "farm.v1.Fact", "farm.v1.Observation"];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=farm");
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    let set = protox::compile(sources()?, ["."])?;
    fs::write(out.join("farm.bin"), set.encode_to_vec())?;
    let pool = DescriptorPool::from_file_descriptor_set(set.clone())?;
    let api = pool.get_service_by_name("farm.v1.Farm").ok_or("there is no service Farm")?;

    // Only the responses of the client API implement `Serialize`, because other messages hold keys and passwords.
    let (mut requests, mut responses) = (BTreeMap::new(), BTreeMap::new());
    for call in api.methods() {
        collect(&call.input(), &mut requests);
        collect(&call.output(), &mut responses);
    }
    for name in READ_BACK {
        collect(&pool.get_message_by_name(name).ok_or(*name)?, &mut requests);
    }
    let mut builder = tonic_prost_build::configure().bytes(".");
    for name in responses.keys() {
        builder = builder.message_attribute(format!(".{name}"), "#[derive(serde::Serialize)]");
    }
    for name in requests.keys() {
        builder =
            builder.message_attribute(format!(".{name}"), "#[derive(serde::Deserialize)] #[serde(default)]");
    }
    let all: BTreeMap<_, _> = requests.into_iter().chain(responses).collect();
    let mut schema = all.values().map(describe).collect::<Result<String, _>>()?;
    schema.extend(pool.all_enums().map(|values| describe_enum(&values)));
    fs::write(out.join("schema.rs"), schema)?;
    fs::write(out.join("rpc.rs"), list_calls(&api))?;
    all.values().fold(builder, format_fields).compile_fds(set)?;
    Ok(())
}

fn sources() -> std::io::Result<Vec<PathBuf>> {
    let mut files =
        fs::read_dir("farm/v1")?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>()?;
    files.retain(|file| file.extension().is_some_and(|extension| extension == "proto"));
    files.sort();
    Ok(files)
}

/// Defines `Rpc` of `src/lib.rs`.
fn list_calls(api: &ServiceDescriptor) -> String {
    let (mut variants, mut names) = (String::new(), String::new());
    for call in api.methods() {
        let separated = |c: char| c.is_uppercase().then_some('_').into_iter().chain(c.to_lowercase());
        let name: String = call.name().chars().flat_map(separated).skip(1).collect();
        variants += &format!("/// `{}`\n{name},\n", call.name());
        names += &format!("Self::{name} => {name:?},\n");
    }
    format!(
        "/// A call of `farm.v1.Farm`. It is spelled like its method, so that a macro needs one name for both.
        #[allow(non_camel_case_types)]
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Rpc {{ {variants} }}
        #[allow(clippy::too_many_lines)] impl Rpc {{
            /// The name of its method.
            #[must_use]
            pub const fn name(self) -> &'static str {{ match self {{ {names} }} }}
        }}"
    )
}

/// Adds `message` and all messages that appear in its JSON.
fn collect(message: &MessageDescriptor, all: &mut BTreeMap<String, MessageDescriptor>) {
    if all.insert(message.full_name().into(), message.clone()).is_some() {
        return;
    }
    for field in json_fields(message) {
        if let Kind::Message(inner) = field.kind() {
            collect(&inner, all);
        }
    }
}

fn format_fields(mut builder: Builder, message: &MessageDescriptor) -> Builder {
    for field in message.fields() {
        if let Some(option) = serde_option(&field) {
            builder =
                builder.field_attribute(format!(".{}", field.full_name()), format!("#[serde({option})]"));
        }
    }
    builder
}

fn serde_option(field: &FieldDescriptor) -> Option<String> {
    let name = short_name(field);
    if OMITTED.contains(&name) {
        return Some("skip".into());
    }
    let function = match (FORMATTED.iter().find(|(field, _)| *field == name), field.kind()) {
        (Some((_, function)), _) => (*function).to_owned(),
        (None, Kind::Enum(values)) => format!("as_word::<{}, _>", values.name()),
        (None, _) => return None,
    };
    Some(format!("serialize_with = \"crate::json::{function}\""))
}

fn short_name(field: &FieldDescriptor) -> &str {
    field.full_name().trim_start_matches("farm.v1.")
}

fn json_fields(message: &MessageDescriptor) -> impl Iterator<Item = FieldDescriptor> {
    message.fields().filter(|field| !OMITTED.contains(&short_name(field)))
}

/// Implements `Described` of `src/schema.rs`.
fn describe(message: &MessageDescriptor) -> Result<String, String> {
    let (name, file) = (message.name(), message.parent_file());
    let mut fields = String::new();
    for field in json_fields(message) {
        fields += &format!(
            "Field::new({:?}, {}, {:?}),",
            field.name(),
            shape(&field)?,
            comment(&file, field.path())
        );
    }
    let about = comment(&file, message.path());
    let object = format!("Object {{ name: {name:?}, about: {about:?}, fields: &[{fields}] }}");
    Ok(format!("impl Described for crate::v1::{name} {{ const OBJECT: &'static Object = &{object}; }}\n"))
}

fn shape(field: &FieldDescriptor) -> Result<String, String> {
    let value = match field.kind() {
        _ if FORMATTED.iter().any(|(name, _)| *name == short_name(field)) => "Shape::Text".into(),
        Kind::String => "Shape::Text".into(),
        Kind::Bool => "Shape::Bool".into(),
        Kind::Uint32 => format!("Shape::Unsigned({})", u32::MAX),
        Kind::Uint64 => format!("Shape::Unsigned({})", u64::MAX),
        Kind::Sint64 => "Shape::Signed".into(),
        Kind::Enum(values) => format!("crate::v1::{}::SHAPE", values.name()),
        Kind::Message(inner) => format!("Shape::Object(crate::v1::{}::OBJECT)", inner.name()),
        _ => return Err(format!("add {} to FORMATTED or OMITTED in proto/build.rs", short_name(field))),
    };
    Ok(match (field.is_list(), field.supports_presence()) {
        (true, _) => format!("Shape::List(&{value})"),
        (false, true) => format!("Shape::Nullable(&{value})"),
        (false, false) => value,
    })
}

fn describe_enum(values: &EnumDescriptor) -> String {
    let shape = format!("/// The JSON form.\npub const SHAPE: Shape = Shape::Word(&{:?});", words(values));
    format!("impl crate::v1::{} {{ {shape} }}\n", values.name())
}

fn words(values: &EnumDescriptor) -> Vec<(String, i32)> {
    let zero = values.default_value();
    let prefix = zero.name().trim_end_matches("UNSPECIFIED");
    let word = |name: &str| name.trim_start_matches(prefix).to_lowercase().replace('_', "-");
    values.values().filter(|value| *value != zero).map(|value| (word(value.name()), value.number())).collect()
}

/// The comment above the item at `path`, as one line.
fn comment(file: &FileDescriptor, path: &[i32]) -> String {
    let mut locations = file.file_descriptor_proto().source_code_info.iter().flat_map(|info| &info.location);
    let text =
        locations.find(|location| location.path == path).map_or("", |location| location.leading_comments());
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
