//! The JSON format is derived from the .proto files, so a renamed field would break the scripts of users.

use farm_proto::v1;
use prost::Message;
use serde_json::Value;

/// One line per message: its name, its protobuf encoding with every field set, and its JSON in version 0.2.0.
const RELEASED: &str = include_str!("released_json.txt");

fn json(name: &str, hex: &str) -> Value {
    let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    let bytes: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
    macro_rules! one_of {
        ($($message:ident),+) => { match name {
            $(stringify!($message) => serde_json::to_value(v1::$message::decode(&*bytes).unwrap()).unwrap(),)+
            _ => panic!("unknown message {name}"),
        } };
    }
    one_of!(
        ClusterCheckResponse,
        CountersResponse,
        DoctorResponse,
        Done,
        ExplainResponse,
        InitResponse,
        JoinClusterResponse,
        ModuleApplyResponse,
        ModuleControlResponse,
        ModuleFiles,
        ModuleLogLines,
        NotifyTestResponse,
        ScriptResponse,
        StatusResponse,
        TieBreakResponse,
        WhyResponse
    )
}

/// New fields are allowed.
fn assert_includes(now: Option<&Value>, released: &Value, path: &str) {
    let now = now.unwrap_or_else(|| panic!("{path} is missing"));
    match released {
        Value::Object(fields) => {
            for (name, value) in fields {
                assert_includes(now.get(name), value, &format!("{path}.{name}"));
            }
        }
        Value::Array(items) => {
            for (at, item) in items.iter().enumerate() {
                assert_includes(now.get(at), item, path);
            }
        }
        _ => assert_eq!(now, released, "{path}"),
    }
}

#[test]
fn released_fields_keep_their_names_and_formats() {
    for line in RELEASED.trim_end().split('\n') {
        let [name, hex, released] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
        assert_includes(Some(&json(name, hex)), &serde_json::from_str(released).unwrap(), name);
    }
}
