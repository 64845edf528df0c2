//! Reads codes, names and times from the JSON of `farmctl status` and `farmctl why`. It never interprets a sentence.

use std::fmt;

use serde_json::Value;

/// The smallest share, in thousandths, that the clients of an episode feel without a gap.
const FELT_PERMILLE: u64 = 250;

/// A condition or an event.
pub struct Finding<'a> {
    pub code: &'a str,
    resource: &'a str,
    /// The codes of its sentence, and of the sentences within that one.
    details: Vec<&'a str>,
    /// The other values that may name nodes.
    values: Vec<&'a str>,
}

impl<'a> Finding<'a> {
    fn new(code: &'a Value, resource: &'a Value, fact: &'a Value) -> Self {
        let values = list(&fact["values"]);
        Self {
            code: text(code),
            resource: text(resource),
            details: values.iter().chain([fact]).map(|value| text(&value["code"])).collect(),
            values: values.iter().map(|value| text(&value["text"])).collect(),
        }
    }

    pub fn has_code(&self, code: &str) -> bool {
        self.code == code || self.details.contains(&code)
    }

    pub fn names(&self, node: &str) -> bool {
        self.resource == node || self.values.iter().any(|value| value.contains(node))
    }
}

impl fmt::Display for Finding<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.code, self.resource)
    }
}

/// The conditions in the order in which `farmctl status` prints them: the red ones first.
pub fn conditions(status: &Value) -> Vec<Finding<'_>> {
    let mut all: Vec<&Value> = list(&status["conditions"]).iter().collect();
    all.sort_by_key(|condition| condition["passing"].as_bool());
    all.into_iter().map(|c| Finding::new(&c["code"], &c["resource"], &c["coded_cause"])).collect()
}

/// The events of an incident, in order. One that is not about a node happened on the node that recorded it.
pub fn events<'a>(why: &'a Value, status: &'a Value) -> Vec<Finding<'a>> {
    let nodes = || list(&status["nodes"]).iter().map(|entry| &entry["node"]);
    let mut findings = Vec::new();
    for event in list(&why["events"]) {
        let mut finding = Finding::new(&event["kind"], &event["resource"], &event["coded_text"]);
        finding.values.extend(list(&event["also"]).iter().map(text));
        if !nodes().any(|node| node["name"] == event["resource"]) {
            finding
                .values
                .extend(nodes().find(|node| node["id"] == event["node"]).map(|node| text(&node["name"])));
        }
        findings.push(finding);
    }
    findings
}

/// What the record claims about the clients in an interruption.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Claim {
    /// No client was served, and Farm saw the start and the end.
    Exact,
    /// Clients were not served, perhaps for longer: the times are bounds, or it concerns a share of the clients.
    AtLeast,
    /// It is the view of an isolated server, an upper bound, or a share too small for the clients of an episode.
    Possible,
}

/// The start, the end and the claim of each interruption of an incident. Several nodes may record the same one.
pub fn outages(why: &Value) -> Vec<(u64, Option<u64>, Claim)> {
    let read = |gap: &Value| {
        let is_small = gap["unserved_permille"].as_u64() < Some(FELT_PERMILLE);
        let claim = if is_small || gap["at_most"] == true || !text(&gap["view_of"]).is_empty() {
            Claim::Possible
        } else if gap["at_least"] == true || gap["unserved_permille"] != 1_000 {
            Claim::AtLeast
        } else {
            Claim::Exact
        };
        (gap["began_ms"].as_u64().unwrap_or_default(), gap["ended_ms"].as_u64().filter(|ms| *ms > 0), claim)
    };
    list(&why["incident"]["interruptions"]).iter().map(read).collect()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
