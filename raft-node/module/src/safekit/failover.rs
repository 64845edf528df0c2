//! Converts the rules of `<failover>`, in SafeKit's own language and in Lua.

use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::LazyLock;

use farm_core::{Fact, fact};
use regex::{Captures, Regex};

use super::checks::legal;
use super::config::{Converter, duration};
use super::xml::{Element, Section};
use super::{Outcome, advice};
use crate::rule::{self, RULES};

fn compile(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is valid")
}

static COMMENT: LazyLock<Regex> = LazyLock::new(|| compile(r"(?s)/\*.*?\*/|//[^\n]*"));
static RULE: LazyLock<Regex> =
    LazyLock::new(|| compile(r"(?s)^(?:([^\s:]+)\s*:)?\s*if\b(.*)\bthen\s+(\w+)\s*\(\s*\)$"));
static TOKEN: LazyLock<Regex> =
    LazyLock::new(|| compile(r"([^\s()!=&|]+)\s*([=!]=)\s*([^\s()!=&|]+)|&&|\|\||\S"));
static LUA_COMMENT: LazyLock<Regex> = LazyLock::new(|| compile(r"(?s)--\[\[.*?\]\]|--[^\n]*"));
static LUA_RULE: LazyLock<Regex> = LazyLock::new(|| {
    compile(r#"(\w+)\s*=\s*if_then\s*\(\s*["']([^"']+)["']\s*,\s*["'](\w+)["']\s*,\s*Action\.(\w+)\s*\)"#)
});
static LUA_DISABLE: LazyLock<Regex> =
    LazyLock::new(|| compile(r#"Rules\.disable\s*\(\s*["']([^"']+)["']\s*\)"#));
static LUA_FRAME: LazyLock<Regex> =
    LazyLock::new(|| compile(r#"Rules\s*=\s*Rules\s*\+|_group\s*=\s*["']\w*["']|[{},;]"#));

const STATES: [&str; 4] = ["init", "up", "down", "unknown"];

/// What `<failover>` says about the checkers.
#[derive(Default)]
pub(super) struct Machine {
    /// `extends="no"`
    replaces: bool,
    /// The labels in `Rules.disable`.
    disabled: BTreeSet<String>,
    handle_time: Option<Duration>,
}

/// A rule as it is written.
struct Statement {
    line: u32,
    label: String,
    expression: String,
    /// Empty if the text is not understood.
    action: String,
}

impl Machine {
    pub(super) fn of(elements: &[Element]) -> Self {
        let mut machine = Self::default();
        for element in elements.iter().filter(|element| element.place() == ("service", "failover")) {
            let attribute = |name: &str| element.attributes.get(name);
            machine.replaces |=
                attribute("extends").is_some_and(|v| v.plain.trim().eq_ignore_ascii_case("no"));
            machine.handle_time = attribute("handle_time").and_then(|time| duration(time, "ms"));
            for section in element.sections.iter().filter(|section| is_lua(section)) {
                let code = blank(&LUA_COMMENT, &section.text);
                machine.disabled.extend(LUA_DISABLE.captures_iter(&code).map(|found| found[1].to_owned()));
            }
        }
        machine
    }

    /// Whether the rule that SafeKit has for a checker is switched off.
    pub(super) fn disables(&self, class: &str, ident: &str, has_action: bool) -> bool {
        let default = format!("{}_failure", if class == "intf" { "interface" } else { class });
        self.disabled.contains(&format!("{}_{ident}", &class[..1]))
            || (!has_action && (self.replaces || self.disabled.contains(&default)))
    }

    /// The failures in a row that last for `handle_time`, if that is set.
    pub(super) fn fall(&self, interval: Duration) -> Option<u128> {
        Some(self.handle_time?.as_millis().div_ceil(interval.as_millis().max(1)).clamp(1, 1000))
    }
}

impl Converter<'_> {
    pub(super) fn report_delay(&mut self, element: &Element) {
        if self.machine.handle_time.is_none() {
            let text = fact!(
                "import_delay",
                "Farm acts as soon as a check is down, whereas SafeKit may wait 15 s more; to ignore longer failures, raise fall in [[check]]"
            );
            self.adapted(element, text);
        }
    }

    pub(super) fn failover(&mut self, element: &mut Element) {
        element.take("period");
        let replaces = element.take_if("extends", &["yes", "no"]) == Some("no");
        if self.machine.handle_time.is_some() {
            element.take("handle_time");
            self.taken(element, "[[check]] fall");
        }
        if replaces || !self.machine.disabled.is_empty() {
            let text = fact!(
                "import_rules_disabled",
                "a check whose default rule is disabled gets action = \"noaction\"; Farm's own rules for links and replication always apply"
            );
            self.adapted(element, text);
        }
        let read = |section: &Section| if is_lua(section) { lua(section) } else { legacy(section) };
        let mut statements = element.sections.iter().flat_map(read);
        for statement in statements.by_ref().take(RULES) {
            if let Err(why) = self.add_rule(&statement) {
                let text = fact!("import_rule_left_out", "this rule is not converted: {why}", why);
                self.note(statement.line, Outcome::LeftOut, text);
            }
        }
        match statements.count() {
            0 => {}
            count => self.note(element.line, Outcome::LeftOut, advice::more(count)),
        }
    }

    fn add_rule(&mut self, Statement { line, label, expression, action }: &Statement) -> Result<(), Fact> {
        let is_swap = action == "swap";
        let action = ["stop", "stopstart", "wait", "restart"].into_iter().find(|known| known == action);
        let action = action.or(is_swap.then_some("stopstart")).ok_or_else(not_understood)?;
        let (condition, resources) = self.condition(expression)?;
        let is_late = |name: &&String| self.watched.iter().any(|w| w.new == **name && !w.is_early);
        if let Some(resource) = resources.iter().find(is_late).filter(|_| action == "wait") {
            return Err(fact!(
                "import_rule_waits",
                "it would wait for {resource}, which is checked only after the start; set when = \"always\" there, and add the [[rule]]",
                resource
            ));
        }
        let wanted = legal(if label.is_empty() { "rule" } else { label });
        let name = self.settings.unused_name("rule", &wanted[..wanted.len().min(60)]);
        self.settings.push("rule", &[("name", &name), ("if", &condition), ("action", action)]);
        let setting = format!("[[rule]] {name}, if = {condition:?}, action = {action:?}");
        let text = fact!("import_taken", "<{element}> becomes {setting}", element = "failover", setting);
        self.note(*line, if is_swap { Outcome::Adapted } else { Outcome::Taken }, text);
        Ok(())
    }

    /// The expression in Farm's language, and the resources in it.
    fn condition(&self, expression: &str) -> Result<(String, BTreeSet<String>), Fact> {
        let (mut words, mut resources) = (Vec::new(), BTreeSet::new());
        for token in TOKEN.captures_iter(expression) {
            words.push(match &token[0] {
                "&&" => "and".into(),
                "||" => "or".into(),
                "!" => "not".into(),
                parenthesis @ ("(" | ")") => parenthesis.into(),
                _ => self.comparison(&token, &mut resources)?,
            });
        }
        let mut condition = words.join(" ").replace("( ", "(").replace(" )", ")");
        // SafeKit does not evaluate a rule before its resources have values.
        if expression.contains('!') && !condition.contains(" init") {
            let known = resources.iter().map(|name| format!(" and ({name} is up or {name} is down)"));
            condition = format!("({condition}){}", known.collect::<String>());
        }
        rule::parse(&condition).map_err(|_| not_understood())?;
        Ok((condition, resources))
    }

    fn comparison(&self, token: &Captures<'_>, resources: &mut BTreeSet<String>) -> Result<String, Fact> {
        let [left, operator, right] = [1, 2, 3].map(|at| token.get(at).map_or("", |found| found.as_str()));
        let (resource, state) = if STATES.contains(&left) { (right, left) } else { (left, right) };
        if !STATES.contains(&state) {
            return Err(not_understood());
        }
        let local = resource.strip_prefix("local.").unwrap_or(resource);
        let (class, name) = (local.strip_suffix(['?', '*']), legal(local));
        let meant =
            self.watched.iter().filter(|w| class.map_or(w.old == name, |class| w.old.starts_with(class)));
        let meant: Vec<&String> = meant.map(|watched| &watched.new).collect();
        if meant.is_empty() {
            return Err(fact!(
                "import_rule_resource",
                "{resource} is not a check of this module on the same server; add a [[check]] that tests it, and a [[rule]]",
                resource
            ));
        }
        resources.extend(meant.iter().map(|name| (*name).clone()));
        let is = if operator == "==" { "is" } else { "is not" };
        let tests: Vec<_> = meant.iter().map(|name| format!("{name} {is} {state}")).collect();
        let joined = tests.join(if local.ends_with('*') { " and " } else { " or " });
        Ok(if tests.len() > 1 { format!("({joined})") } else { joined })
    }
}

fn not_understood() -> Fact {
    fact!("import_rule_unknown", "Farm does not understand it; write it as a [[rule]]")
}

fn is_lua(section: &Section) -> bool {
    section.text.trim_start().strip_prefix("--").is_some_and(|rest| rest.trim_start().starts_with("Lua"))
}

/// Removes what matches, but keeps the lines.
fn blank(pattern: &Regex, text: &str) -> String {
    let lines = |found: &Captures<'_>| " ".to_owned() + &"\n".repeat(found[0].matches('\n').count());
    pattern.replace_all(text, lines).into_owned()
}

fn lines(text: &str) -> u32 {
    u32::try_from(text.matches('\n').count()).unwrap_or_default()
}

fn statement(line: u32, [label, expression, action]: [&str; 3]) -> Statement {
    Statement { line, label: label.into(), expression: expression.into(), action: action.into() }
}

fn legacy(section: &Section) -> Vec<Statement> {
    let (mut statements, mut line) = (Vec::new(), section.line);
    for text in blank(&COMMENT, &section.text).split(';') {
        let found = RULE.captures(text.trim());
        let part = |at| found.as_ref().and_then(|found| found.get(at)).map_or("", |part| part.as_str());
        let start = line + lines(text) - lines(text.trim_start());
        statements.extend((!text.trim().is_empty()).then(|| statement(start, [1, 2, 3].map(part))));
        line += lines(text);
    }
    statements
}

fn lua(section: &Section) -> Vec<Statement> {
    let code = blank(&LUA_COMMENT, &section.text);
    let (mut statements, mut line, mut counted) = (Vec::new(), section.line, 0);
    for found in LUA_RULE.captures_iter(&code) {
        let start = found.get(0).map_or(counted, |whole| whole.start());
        (line, counted) = (line + lines(&code[counted..start]), start);
        statements.push(statement(line, [&found[1], &format!("{} == {}", &found[2], &found[3]), &found[4]]));
    }
    let rest = blank(&LUA_FRAME, &blank(&LUA_DISABLE, &blank(&LUA_RULE, &code)));
    let unknown = (section.line..).zip(rest.lines()).filter(|(_, text)| !text.trim().is_empty());
    statements.extend(unknown.map(|(line, _)| statement(line, [""; 3])));
    statements
}
