//! What an action would do to clients.

use farm_proto::v1;

use super::table::{Table, Text};
use super::words::{percent, span};

/// `farmctl preview`.
#[must_use]
pub fn consequences(all: &v1::Consequences) -> String {
    let modules: String = all
        .modules
        .iter()
        .map(|module| format!("{}: {}\n{}\n", module.module, summary(module), shares(module)))
        .collect();
    format!(
        "{}dry run: nothing was changed\n",
        if modules.is_empty() { "no clients are affected\n" } else { &modules }
    )
}

fn summary(module: &v1::ModuleConsequences) -> String {
    let clients = match (module.served_before, module.served_after, module.buckets_moved) {
        (false, false, _) => return "it is not served now either".into(),
        (_, true, 0) => return "no clients would move".into(),
        (true, false, _) => "it would no longer be served".into(),
        (_, true, moved) => format!("{} of the clients would move", percent(moved)),
    };
    let connections = match module.connections {
        Some(0) => return clients,
        Some(1) => "1 open connection".into(),
        Some(count) => format!("{count} open connections"),
        None => "open connections".into(),
    };
    match module.drain_ms {
        0 => format!("{clients}; {connections} would be cut"),
        ms => format!("{clients}; {connections} would have {} to end", span(ms)),
    }
}

fn shares(module: &v1::ModuleConsequences) -> String {
    let mut table = Table::new(&["NODE", "BEFORE", "AFTER", "CONNECTIONS"]);
    for share in &module.shares {
        let connections = share.connections.map_or("?".into(), |count| count.to_string());
        table.row(
            [&share.node, &percent(share.before), &percent(share.after), &connections]
                .map(|text| Text::plain(text)),
        );
    }
    table.draw(false)
}
