//! Which values of `module.toml` have a field. The same list renders the form and reads it back.

use farm_module::draft::{Key, SettingsText, TablePath};

use super::texts::Texts;
use super::variables::describe;

/// What a health check can test.
pub(super) struct Kind {
    pub(super) list: &'static str,
    pub(super) key: &'static str,
    pub(super) label: fn(Texts) -> String,
    pub(super) example: &'static str,
    /// The action if the table has none.
    action: &'static str,
}

#[rustfmt::skip]
pub(super) const KINDS: [Kind; 11] = [
    Kind { list: "check", key: "http", label: Texts::http, example: "http://127.0.0.1:80/", action: "stopstart" },
    Kind { list: "check", key: "tcp", label: Texts::tcp, example: "5432", action: "stopstart" },
    Kind { list: "process", key: "command", label: Texts::command, example: "nginx", action: "stopstart" },
    Kind { list: "process", key: "regex", label: Texts::regex, example: "^java .*shop", action: "stopstart" },
    Kind { list: "process", key: "unit", label: Texts::unit, example: "shop.service", action: "stopstart" },
    Kind { list: "check", key: "ping", label: Texts::ping, example: "192.0.2.1", action: "wait" },
    Kind { list: "check", key: "program", label: Texts::program, example: "check_database", action: "stopstart" },
    Kind { list: "check", key: "interface", label: Texts::interface, example: "eth0", action: "wait" },
    Kind { list: "check", key: "address", label: Texts::own_address, example: "192.0.2.11", action: "wait" },
    Kind { list: "check", key: "module", label: Texts::other_module, example: "database", action: "wait" },
    Kind { list: "check", key: "cluster", label: Texts::lease, example: "lease", action: "wait" },
];

pub(super) const REPLICATE: TablePath = TablePath::Named("replicate");
const PRIORITIES: TablePath = TablePath::Named("priorities");

pub(super) struct Setting {
    pub(super) key: Key,
    /// Where its value is written: at `key`, or in the macro that `key` uses.
    pub(super) source: Key,
    pub(super) line: Option<u32>,
    pub(super) label: String,
    pub(super) value: String,
    pub(super) default: &'static str,
    pub(super) hint: Option<String>,
    /// The values of a list, with their names; empty for a text.
    pub(super) options: Vec<(String, String)>,
}

impl Setting {
    fn new(text: &SettingsText, key: Key, label: String, default: &'static str) -> Self {
        // Scripts and checks share the macro of an address or a port, and must follow a change.
        let is_shared = matches!(
            (key.table, key.name.as_str()),
            (TablePath::Listed("vip", _), "address") | (TablePath::Listed("service", _), "port")
        );
        let source = text.macro_of(&key).filter(|_| is_shared).unwrap_or_else(|| key.clone());
        let is_port_list = key.name == "port" && source == key && !text.texts(&key).is_empty();
        let value = if is_list(&key) || is_port_list {
            text.texts(&key).join(", ")
        } else {
            text.get(&source).unwrap_or(default).into()
        };
        // Browsers remove these characters from a field, which would look like a change.
        let value = value.replace(['\r', '\n', '\0'], "");
        Self { line: text.line(&key), key, source, label, value, default, hint: None, options: Vec::new() }
    }

    /// A value that is not among the options is added, so that the form does not replace it.
    fn among<'a>(mut self, options: impl IntoIterator<Item = (&'a str, String)>) -> Self {
        self.options = options.into_iter().map(|(value, name)| (value.into(), name)).collect();
        if !self.options.iter().any(|(value, _)| *value == self.value) {
            self.options.push((self.value.clone(), self.value.clone()));
        }
        self
    }

    fn hint(self, hint: impl Into<Option<String>>) -> Self {
        Self { hint: hint.into(), ..self }
    }

    pub(super) fn name(&self) -> String {
        format!("set:{}", self.key)
    }

    /// Whether a template has left this field to the user, who has not filled it in yet.
    pub(super) fn is_unanswered(&self) -> bool {
        self.value.is_empty()
    }

    pub(super) fn write(&self, typed: &str, text: &mut SettingsText) {
        // In a regular expression or a password, a space at the end may be meant.
        let keeps_spaces =
            self.key.name == "regex" || matches!(self.key.table, TablePath::Named("macros" | "env"));
        match typed.trim() {
            list if is_list(&self.key) => {
                let items = list.split(',').map(str::trim).filter(|item| !item.is_empty());
                text.set_texts(&self.source, &items.map(String::from).collect::<Vec<_>>());
            }
            _ if keeps_spaces => text.set(&self.source, typed),
            "" => text.set(&self.source, self.default),
            value => text.set(&self.source, value),
        }
        // Other modes refuse the keys of a routed address, and have no fields to remove them.
        let table = self.key.table;
        let is_delivery = matches!(
            (table, self.key.name.as_str()),
            (TablePath::Listed("vip", _), "mode" | "attract" | "replies")
        );
        if is_delivery && text.get(&table.key("mode")) != Some("routed") {
            text.unset(&table.key("attract"));
            text.unset(&table.key("replies"));
        }
    }
}

/// The fields of one table of a list.
pub(super) type Row = Vec<Setting>;

pub(super) struct Fields {
    pub(super) vips: Vec<Row>,
    pub(super) services: Vec<Row>,
    pub(super) replication: Vec<Setting>,
    pub(super) choice: Vec<Setting>,
    pub(super) balancing: Vec<Setting>,
    pub(super) application: Vec<Setting>,
    pub(super) checks: Vec<Row>,
    pub(super) options: Vec<Setting>,
}

impl Fields {
    pub(super) fn of(t: Texts, text: &SettingsText) -> Self {
        let vips: Vec<Row> = text.list("vip").into_iter().map(|table| vip(t, text, table)).collect();
        let services: Vec<Row> =
            text.list("service").into_iter().map(|table| service(t, text, table, &vips)).collect();
        let is_shown = |key: &Key| vips.iter().chain(&services).flatten().any(|field| field.source == *key);
        let variables = ["macros", "env"].into_iter().flat_map(|table| text.keys(TablePath::Named(table)));
        let application = variables
            .filter(|key| {
                !is_shown(key)
                    && text.macro_of(key).is_none()
                    && text.get(key).is_some_and(|value| !value.contains('\n'))
            })
            .map(|key| {
                let (label, hint) = describe(t.0, &key.name, text.comment(&key));
                Setting::new(text, key, label, "").hint(hint)
            })
            .collect();
        let checks = ["process", "check"].into_iter().flat_map(|list| text.list(list));
        let is_mirror = text.get(&TablePath::Root.key("kind")) == Some("mirror");
        let is_standby = text.get(&TablePath::Root.key("kind")) == Some("standby");
        Self {
            choice: choice(t, text, is_standby),
            replication: if is_mirror { replication(t, text) } else { Vec::new() },
            balancing: services
                .iter()
                .filter(|_| !is_mirror && !is_standby)
                .map(|row| criterion(t, text, row))
                .collect(),
            checks: checks.filter_map(|table| check(t, text, table)).collect(),
            options: options(t, text)
                .into_iter()
                .chain((!is_mirror && !is_standby).then(|| hold(t, text)))
                .collect(),
            application,
            vips,
            services,
        }
    }

    /// Adds a field for each of `servers` that has no priority yet, if this is a standby module.
    pub(super) fn with_servers<'a>(
        mut self,
        t: Texts,
        text: &SettingsText,
        servers: impl Iterator<Item = &'a str>,
    ) -> Self {
        if text.get(&TablePath::Root.key("kind")) == Some("standby") {
            let unnamed = servers.map(|server| PRIORITIES.key(server)).filter(|key| text.get(key).is_none());
            self.choice.extend(unnamed.map(|key| priority(t, text, key)));
            self.choice.sort_by_key(|field| (field.key.table == PRIORITIES).then(|| field.key.name.clone()));
        }
        self
    }

    /// Services come before virtual IPs, because a service names its virtual IP by the address before a change.
    pub(super) fn all(&self) -> impl Iterator<Item = &Setting> {
        let rows = self.services.iter().chain(&self.vips).chain(&self.checks);
        rows.chain([&self.replication, &self.choice, &self.balancing, &self.application, &self.options])
            .flatten()
    }
}

/// Whether the field has several values, separated by commas.
fn is_list(key: &Key) -> bool {
    key.table == REPLICATE && ["directories", "nodes"].contains(&key.name.as_str())
}

fn replication(t: Texts, text: &SettingsText) -> Vec<Setting> {
    let field = |key, label, default| Setting::new(text, REPLICATE.key(key), label, default);
    let mut fields = vec![
        field("directories", t.directories(), "").hint(t.directories_hint()),
        field("size", t.size(), "").hint(t.size_hint()),
        field("private_network", t.network(), "false")
            .among([("false", t.not_private()), ("true", t.private())])
            .hint(t.network_hint()),
        field("engine", t.engine(), "drbd")
            .among([("drbd", "DRBD".into()), ("md", "md RAID 1".into())])
            .hint(t.engine_hint()),
    ];
    if text.get(&REPLICATE.key("nodes")).is_some() {
        fields.push(field("nodes", t.mirror_servers(), "").hint(t.mirror_servers_hint()));
    }
    fields
}

fn choice(t: Texts, text: &SettingsText, is_standby: bool) -> Vec<Setting> {
    let field = |key, label, default| Setting::new(text, TablePath::Root.key(key), label, default);
    let failback = is_standby.then(|| {
        field("failback", t.failback(), "false")
            .among([("false", t.clients_stay()), ("true", t.clients_return())])
    });
    let stop_after =
        text.get(&TablePath::Root.key("stop_after")).map(|_| field("stop_after", t.stop_after(), "2s"));
    let priorities = text.keys(PRIORITIES).into_iter().map(|key| priority(t, text, key));
    failback.into_iter().chain(stop_after).chain(priorities).collect()
}

fn priority(t: Texts, text: &SettingsText, key: Key) -> Setting {
    let label = t.priority_of(&key.name);
    Setting::new(text, key, label, "100")
}

fn numbered(label: String, table: TablePath) -> String {
    match table {
        TablePath::Listed(_, index @ 1..) => format!("{label} ({})", index + 1),
        _ => label,
    }
}

/// The address comes first. The keys of a routed address have fields once it is routed.
fn vip(t: Texts, text: &SettingsText, table: TablePath) -> Row {
    let field = |key, label, default| Setting::new(text, table.key(key), numbered(label, table), default);
    let modes = [("directed", t.directed()), ("flood", t.flood()), ("routed", t.routed())];
    let mut row = vec![
        field("address", t.vip(), "").hint(t.vip_hint()),
        field("mode", t.mode(), "directed").among(modes).hint(t.mode_hint()),
    ];
    if row[1].value == "routed" {
        let ways = [("route", t.by_route()), ("script", t.by_script()), ("none", t.by_nothing())];
        row.push(field("attract", t.attract(), "route").among(ways));
        if text.get(&TablePath::Root.key("kind")) == Some("mirror") {
            row.push(
                field("replies", t.replies(), "any")
                    .among([("any", t.any_server()), ("holder", t.only_primary())]),
            );
        }
    }
    row
}

fn service(t: Texts, text: &SettingsText, table: TablePath, vips: &[Row]) -> Row {
    let field = |key, label| Setting::new(text, table.key(key), numbered(label, table), "");
    let mut row = vec![
        field("port", t.port()).hint(t.port_hint()),
        field("protocol", t.protocol()).among([("tcp", "TCP".into()), ("udp", "UDP".into())]),
    ];
    if vips.len() > 1 || text.get(&table.key("vip")).is_some() {
        row.push(
            field("vip", t.on_vip()).among(
                vips.iter()
                    .filter_map(|row| row.first())
                    .filter_map(|vip| Some((text.get(&vip.key)?, vip.value.clone()))),
            ),
        );
    }
    row
}

fn criterion(t: Texts, text: &SettingsText, service: &Row) -> Setting {
    let label = t.clients_of_port(&service[0].value, service[1].value.to_uppercase());
    let field = Setting::new(text, service[0].key.table.key("criterion"), label, "source-address");
    let by_network = (field.value == "source-network").then(|| ("source-network", t.by_network()));
    field.among(
        [("source-address", t.by_address()), ("source-port", t.by_connection())]
            .into_iter()
            .chain(by_network),
    )
}

fn check(t: Texts, text: &SettingsText, table: TablePath) -> Option<Row> {
    let TablePath::Listed(list, _) = table else { return None };
    let kind = KINDS.iter().find(|kind| kind.list == list && text.get(&table.key(kind.key)).is_some())?;
    let name = text.get(&table.key("name")).unwrap_or_default();
    let target = Setting::new(text, table.key(kind.key), format!("{} ({name})", (kind.label)(t)), "");
    let example = target.value.is_empty().then(|| t.example(kind.example));
    let actions = [
        ("stopstart", t.stopstart()),
        ("restart", t.restart()),
        ("stop", t.stop()),
        ("wait", t.wait()),
        ("noaction", t.noaction()),
    ];
    let actions = actions.into_iter().filter(|(action, _)| list == "check" || *action != "wait");
    Some(vec![
        target.hint(example),
        Setting::new(text, table.key("action"), t.on_failure(name), kind.action).among(actions),
    ])
}

fn hold(t: Texts, text: &SettingsText) -> Setting {
    Setting::new(text, TablePath::Root.key("hold"), t.hold(), "3s").hint(t.hold_hint())
}

fn options(t: Texts, text: &SettingsText) -> Vec<Setting> {
    let field = |key, label, default| Setting::new(text, TablePath::Root.key(key), label, default);
    vec![
        field("boot", t.boot(), "auto")
            .among([("auto", t.boot_auto()), ("on", t.always()), ("off", t.never())])
            .hint(t.boot_hint()),
        field("drain", t.drain(), "5m").hint(t.drain_hint()),
        field("maxloop", t.maxloop(), "3").hint(t.maxloop_hint()),
        field("loop_interval", t.loop_interval(), "24h").hint(t.loop_interval_hint()),
    ]
}
