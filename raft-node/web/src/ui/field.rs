//! Form controls with a label, a hint and an error. They show what was sent, so that an error loses no input.

use maud::{Markup, Render, html};

use crate::console::Form;

pub(crate) struct Field<'a> {
    name: &'a str,
    id: String,
    label: String,
    value: Option<String>,
    hint: Option<Markup>,
    error: Option<Markup>,
    required: bool,
}

impl<'a> Field<'a> {
    /// Its value is the one in `sent`.
    pub(crate) fn new(sent: &Form, name: &'a str, label: impl Into<String>) -> Self {
        let value = sent.get(name).map(String::from);
        Self {
            name,
            id: format!("field-{name}"),
            label: label.into(),
            value,
            hint: None,
            error: None,
            required: false,
        }
    }

    /// The value if none was sent.
    pub(crate) fn or(mut self, initial: impl ToString) -> Self {
        self.value.get_or_insert_with(|| initial.to_string());
        self
    }

    pub(crate) fn hint(self, hint: impl Render) -> Self {
        Self { hint: Some(hint.render()), ..self }
    }

    pub(crate) fn error(self, error: Option<impl Render>) -> Self {
        Self { error: error.map(|error| error.render()), ..self }
    }

    pub(crate) fn required(self) -> Self {
        Self { required: true, ..self }
    }

    pub(crate) fn text(self) -> Markup {
        self.input("text", "off")
    }

    pub(crate) fn lines(self) -> Markup {
        self.labelled(&html! {
            textarea id=(self.id) name=(self.name) rows="4" autocomplete="off" autocapitalize="none" spellcheck="false"
                aria-describedby=(self.notes_id()) { (self.value.as_deref().unwrap_or_default()) }
        })
    }

    /// Several lines that are never sent back.
    pub(crate) fn secret_lines(self) -> Markup {
        Self { value: None, ..self }.lines()
    }

    /// A password is never sent back. `autocomplete` is `new-password` or `current-password`.
    pub(crate) fn password(self, autocomplete: &str) -> Markup {
        Self { value: None, ..self }.input("password", autocomplete)
    }

    /// Each option is a value and its name.
    pub(crate) fn select(self, options: impl IntoIterator<Item = (impl AsRef<str>, impl Render)>) -> Markup {
        self.labelled(&html! {
            select id=(self.id) name=(self.name) aria-describedby=(self.notes_id()) {
                @for (value, name) in options {
                    option value=(value.as_ref()) selected[self.value.as_deref() == Some(value.as_ref())] { (name) }
                }
            }
        })
    }

    /// Radio buttons as cards. Each has a value, a name, and a sentence about when to choose it.
    pub(crate) fn choice(
        self,
        options: impl IntoIterator<Item = (impl AsRef<str>, String, String)>,
    ) -> Markup {
        html! {
            fieldset.wide id=(self.id) aria-describedby=(self.notes_id()) {
                legend.label { (self.label) }
                div.choice {
                    @for (value, name, about) in options {
                        label {
                            input type="radio" name=(self.name) value=(value.as_ref()) required[self.required]
                                checked[self.value.as_deref() == Some(value.as_ref())];
                            b { (name) }
                            span.small.soft { (about) }
                        }
                    }
                }
                (self.notes())
            }
        }
    }

    fn input(&self, kind: &str, autocomplete: &str) -> Markup {
        self.labelled(&html! {
            input type=(kind) id=(self.id) name=(self.name) value=[&self.value] required[self.required]
                autocomplete=(autocomplete) autocapitalize="none" spellcheck="false" aria-describedby=(self.notes_id());
        })
    }

    fn labelled(&self, control: &Markup) -> Markup {
        html! { div.field { label for=(self.id) { (self.label) } (control) (self.notes()) } }
    }

    fn notes_id(&self) -> String {
        format!("{}-notes", self.id)
    }

    fn notes(&self) -> Markup {
        html! {
            div id=(self.notes_id()) data-checked {
                @if let Some(error) = &self.error {
                    div.hint.wrong.problem role="alert" tabindex="-1" { (super::icon(super::Tone::Failed)) div { (error) } }
                }
                @if let Some(hint) = &self.hint { div.hint.soft { div { (hint) } } }
            }
        }
    }
}

/// The form has `name` if the box is ticked.
pub(crate) fn checkbox(name: &str, label: impl Render, checked: bool) -> Markup {
    html! { label.tick { input type="checkbox" name=(name) checked[checked]; span { (label) } } }
}

pub(crate) fn hidden(name: &str, value: impl Render) -> Markup {
    html! { input type="hidden" name=(name) value=(value); }
}
