//! `node counters`: what the filter did with packets, and why.

use farm_proto::v1;

use super::table::{Table, Text};
use super::words::Names;

/// The text for a node without a filter.
const NO_FILTER: &str = "No filter on this node: there is no service, or the node is still starting.\n  next: farmctl service list\n";

/// The reasons that have occurred, in the order of the protocol.
#[must_use]
pub fn counters(answer: &v1::CountersResponse, names: &Names) -> String {
    if !answer.attached {
        return NO_FILTER.into();
    }
    let mut table = Table::new(&["VERDICT", "REASON", "PACKETS", "MEANING"]);
    for c in answer.counters.iter().filter(|c| c.packets > 0) {
        table.row([&c.verdict, &c.reason, &c.packets.to_string(), &c.meaning].map(|t| Text::plain(t)));
    }
    let by = names.name(answer.answered_by);
    format!("on {by}, since its filter was attached:\n{}", table.draw(false))
}
