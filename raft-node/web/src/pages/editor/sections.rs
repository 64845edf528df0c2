//! The sections of the form that have fields for `module.toml`.

use farm_module::SETTINGS;
use farm_module::draft::TablePath;
use farm_proto::v1;
use maud::{Markup, html};

use super::fields::{KINDS, Row, Setting};
use super::texts::Texts;
use super::{Action, View};
use crate::console::Form;
use crate::facts;
use crate::ui::{self, Field};

impl View<'_> {
    pub(super) fn identity(&self) -> Markup {
        let field = Field::new(&self.visit.form, "name", self.t.name()).or(&self.draft.name);
        html! {
            @if !self.visit.path.has("module") {
                section #identity .card.pad { (field.error(self.review.name_error.as_ref()).text()) }
            }
        }
    }

    pub(super) fn address(&self) -> Markup {
        if self.draft.settings.get(&TablePath::Root.key("kind")) == Some("light") {
            return self.section(
                "address",
                self.t.address(),
                &html! { p.soft { (self.t.light()) } },
                Some(self.probed_units()),
            );
        }
        let (vips, services) = (&self.fields.vips, &self.fields.services);
        let is_farm = self.draft.settings.get(&TablePath::Root.key("kind")) == Some("farm");
        let content = html! {
            @for row in vips { (self.row("address", row, vips.len() > 1)) }
            @for row in services { (self.row("address", row, services.len() > 1 || !is_farm)) }
            @if !is_farm && !vips.is_empty() && services.is_empty() { p.soft { (self.t.whole_address()) } }
            div.buttons {
                button.button name="do" value="add service" formaction=(self.at("address")) { (self.t.add_port()) }
                button.button name="do" value="add vip" formaction=(self.at("address")) { (self.t.add_vip()) }
            }
        };
        self.section(
            "address",
            self.t.address(),
            &content,
            Some(html! { (self.probed_ports(|_| true)) (self.probed_units()) }),
        )
    }

    pub(super) fn replication(&self) -> Markup {
        let content = html! { @for setting in &self.fields.replication { (self.field(setting)) } };
        self.section("replication", self.t.replication(), &content, None)
    }

    pub(super) fn choice(&self) -> Markup {
        let content = html! { @for setting in &self.fields.choice { (self.field(setting)) } };
        self.section("choice", self.t.choice(), &content, None)
    }

    pub(super) fn balancing(&self) -> Markup {
        let content = html! { @for setting in &self.fields.balancing { (self.field(setting)) } };
        self.section("balancing", self.t.balancing(), &content, None)
    }

    pub(super) fn application(&self) -> Markup {
        let content = html! { @for setting in &self.fields.application { (self.field(setting)) } };
        self.section("application", self.t.application(), &content, None)
    }

    pub(super) fn checks(&self) -> Markup {
        let t = self.t;
        let kinds = KINDS.iter().map(|kind| (kind.key, (kind.label)(t)));
        let content = html! {
            @if self.fields.checks.is_empty() { p.soft { (t.no_checks()) } }
            @for row in &self.fields.checks { (self.row("checks", row, true)) }
            div.adding {
                (Field::new(&self.visit.form, "kind", t.new_check()).select(kinds))
                button.button name="do" value="add check" formaction=(self.at("checks")) { (t.add_check()) }
                button.button name="do" value="probe" formaction=(self.at("checks")) { (t.probe()) }
            }
        };
        self.section("checks", t.checks(), &content, Some(self.probed_checks()))
    }

    pub(super) fn options(&self) -> Markup {
        let content = html! { div.fields { @for setting in &self.fields.options { (self.field(setting)) } } };
        self.section("options", self.t.options(), &content, None)
    }

    /// The style sheet hides a section without content.
    fn section(&self, id: &str, heading: String, content: &Markup, probed: Option<Markup>) -> Markup {
        html! {
            section.card.pad.stack id=(id) {
                h2 { (heading) }
                fieldset.stack id={ (id) "-fields" } data-checked disabled[self.draft.is_locked] { (content) }
                @if let Some(probed) = probed { div id={ (id) "-probed" } data-probed role="status" { (probed) } }
            }
        }
    }

    fn row(&self, section: &str, row: &Row, is_removable: bool) -> Markup {
        let first = &row[0];
        let is_new = self.action != Action::Show && self.draft.added == Some(first.key.to_string());
        html! {
            div.entry data-key=(first.key) tabindex=[is_new.then_some(-1)] autofocus[is_new] {
                div.fields { @for setting in row { (self.field(setting)) } }
                @if let (TablePath::Listed(list, index), true) = (first.key.table, is_removable) {
                    button.plain.small name="do" value={ "remove " (list) " " (index) } formaction=(self.at(section))
                        aria-label={ (self.t.remove()) " " (first.label) } { (self.t.remove()) }
                }
            }
        }
    }

    fn field(&self, setting: &Setting) -> Markup {
        let typed =
            self.draft.typed.iter().find(|(key, _)| *key == setting.key && setting.options.is_empty());
        let (name, value) = (setting.name(), typed.map_or(&setting.value, |(_, typed)| typed));
        let mut field =
            Field::new(&Form::default(), &name, &setting.label).or(value).error(self.error(setting));
        if let Some(hint) = &setting.hint {
            field = field.hint(hint);
        }
        let options = setting.options.iter().cloned();
        if setting.options.is_empty() {
            field.text()
        } else if setting.key.name == "criterion" {
            field.choice(options.map(|(value, name)| (value.clone(), name, self.t.criterion_about(&value))))
        } else {
            field.select(options)
        }
    }

    /// An empty field is not marked before the user tries to apply.
    fn error(&self, setting: &Setting) -> Option<Markup> {
        let is_here =
            |finding: &&v1::Finding| self.field_of(finding).is_some_and(|field| field.key == setting.key);
        let text = match (self.review.findings.iter().find(is_here), setting.key.name.as_str()) {
            (Some(_), _) if setting.is_unanswered() => {
                matches!(self.action, Action::Apply { .. }).then(|| self.t.required())?
            }
            (Some(finding), "address") if has_code(finding, "address_invalid") => self.t.not_an_address(),
            (Some(finding), "port") if has_code(finding, "value_wrong") => self.t.not_a_port(),
            (Some(finding), _) => match what_to_type(self.t, finding) {
                Some(text) => text,
                None => return Some(ui::fact(self.t.0, &facts::finding(self.t.0, finding))),
            },
            (None, _) => {
                self.refused_vip().filter(|vip| vip.key == setting.key)?;
                facts::problem(self.t.0, self.review.problem.as_ref()?).text
            }
        };
        Some(html! { (text) })
    }

    /// The only field on the line of a finding.
    pub(super) fn field_of(&self, finding: &v1::Finding) -> Option<&Setting> {
        let line = finding.line.filter(|_| finding.file == SETTINGS && !self.draft.is_locked)?;
        let mut fields = self.fields.all().filter(|field| field.line == Some(line));
        fields.next().filter(|_| fields.next().is_none())
    }

    /// The virtual IP that the daemon has refused.
    pub(super) fn refused_vip(&self) -> Option<&Setting> {
        let fact = self
            .review
            .problem
            .as_ref()?
            .details
            .coded_fact
            .as_ref()
            .filter(|fact| fact.code.starts_with("vip"))?;
        self.fields
            .vips
            .iter()
            .filter_map(|row| row.first())
            .find(|vip| fact.values.iter().any(|value| value.text == vip.value))
    }
}

/// The error of a wrong value without the syntax of TOML, which a field does not accept.
pub(super) fn what_to_type(t: Texts, finding: &v1::Finding) -> Option<String> {
    let (why, coded) = finding.coded_fact.as_ref().filter(|fact| fact.code == "value_wrong")?.value("why")?;
    if let Some(range) = coded.as_ref().filter(|why| why.code == "value_out_of_range") {
        return Some(t.enter_between(range.value("least")?.0, range.value("most")?.0));
    }
    let (line, _) =
        finding.coded_remedy.as_ref().filter(|remedy| remedy.code == "write_as")?.value("example")?;
    let example = line.split_once(" = ")?.1.replace(['"', '[', ']'], "");
    Some(t.enter_like(facts::clause(t.0, why, coded.as_ref()), example))
}

pub(super) fn has_code(finding: &v1::Finding, code: &str) -> bool {
    finding.coded_fact.as_ref().is_some_and(|fact| fact.code == code)
}
