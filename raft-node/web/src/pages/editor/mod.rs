//! Creating, changing and removing a module.
//!
//! The server keeps nothing between requests: the form carries the whole [`Draft`], so any server can continue it. Each POST reads
//! the draft, does what its button says, and lets the daemon check the result in a dry run.

mod applied;
mod apply;
mod changes;
mod draft;
#[cfg(test)]
mod editor_test;
mod fields;
mod files;
mod import;
mod probe;
mod review;
mod sections;
mod texts;
mod upload;
mod variables;
mod versions;

pub(super) use applied::applied;
use axum::Router;
use axum::http::StatusCode;
use axum::middleware::from_fn;
use draft::{Draft, from_wire};
use farm_module::{MIRROR_TEMPLATES, STANDBY_TEMPLATES, TEMPLATES};
use farm_proto::v1;
use maud::{Markup, html};
use review::Review;
use texts::Texts;

use crate::client::{Client, rpc};
use crate::console::{Answer, Page, Section, Visit, redirect, show, submit, url};
use crate::ui::{self, Tone};

/// The two ways to begin a module that are not templates of the daemon.
const EMPTY: &str = "empty";
const SAFEKIT: &str = "safekit";

pub(super) fn routes() -> Router {
    let change = submit(change).route_layer(from_fn(upload::as_form));
    Router::new()
        .route("/new-module", show(create).merge(change.clone()))
        .route("/modules/{module}/edit", show(edit).merge(change))
        .route("/modules/{module}/versions", show(versions::list))
        .route("/modules/{module}/remove", show(versions::confirm_removal).merge(submit(versions::remove)))
}

/// What the pressed button asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Action<'a> {
    /// No button: the page is opened, or checked during typing.
    Show,
    Check,
    Probe,
    DisableUnit(&'a str),
    Import,
    Apply {
        start: bool,
        interrupt: bool,
    },
    /// Continues from this revision of another user, with or without that user's changes.
    Rebase {
        revision: u64,
        merge: bool,
    },
    AddTable(&'a str),
    RemoveTable(&'a str, usize),
    AddFile,
    RemoveFile(&'a str),
}

impl<'a> Action<'a> {
    fn of(visit: &'a Visit) -> Self {
        visit.form.get("do").map_or(Self::Show, |button| Self::parse(button).unwrap_or(Self::Check))
    }

    fn parse(button: &'a str) -> Option<Self> {
        let (verb, object) = button.split_once(' ').unwrap_or((button, ""));
        Some(match verb {
            "probe" => Self::Probe,
            "disable" => Self::DisableUnit(object),
            "import" => Self::Import,
            "apply" | "start" | "interrupt" => {
                Self::Apply { start: verb == "start", interrupt: verb == "interrupt" }
            }
            "merge" | "overwrite" => Self::Rebase { revision: object.parse().ok()?, merge: verb == "merge" },
            "add" => Self::AddTable(object),
            "remove" => {
                let (list, index) = object.split_once(' ')?;
                Self::RemoveTable(list, index.parse().ok()?)
            }
            "add-file" => Self::AddFile,
            "remove-file" => Self::RemoveFile(object),
            _ => return None,
        })
    }
}

fn template(visit: &Visit) -> &str {
    visit.query.get("template").unwrap_or(TEMPLATES[0])
}

async fn create(client: Client, visit: Visit) -> Answer {
    client.ensure_admin().await?;
    let mut draft = match template(&visit) {
        SAFEKIT => return Ok(import::page(&visit, None).into()),
        EMPTY => Draft::empty(),
        name => {
            let template =
                rpc!(client, module_template, v1::ModuleTemplateRequest { template: name.into() })?;
            Draft::from_template(name, from_wire(template.files))
        }
    };
    draft.choose_unused_name(&visit);
    draft.ask_for_servers(&visit);
    let review = Review::of(&client, &visit, &mut draft).await;
    Ok(page(&visit, &draft, &review).into())
}

/// With `?version=`, the draft has the files of an earlier revision, so a rollback gets the same preview as any change.
async fn edit(client: Client, visit: Visit) -> Answer {
    let name = visit.path.value("module");
    let mut draft = review::export(&client, &name, 0).await?;
    if let Ok(version) = visit.query.value("version").parse() {
        draft = Draft { revision: draft.revision, ..review::export(&client, &name, version).await? };
    }
    let review = Review::of(&client, &visit, &mut draft).await;
    Ok(page(&visit, &draft, &review).into())
}

async fn change(client: Client, visit: Visit) -> Answer {
    client.ensure_admin().await?;
    let action = Action::of(&visit);
    let Some(mut draft) = Draft::read(&visit)? else { return import::convert(&client, &visit).await };
    let mut refusal = None;
    match action {
        Action::AddTable(list) => draft.add_table(list, &visit.form.value("kind")),
        Action::RemoveTable(list, index) => draft.edit_settings(|settings| settings.remove(list, index)),
        Action::AddFile => draft.add_file(&visit),
        Action::RemoveFile(path) => draft.remove_file(path),
        Action::Rebase { revision, merge } => {
            refusal = review::rebase(&client, &mut draft, revision, merge).await.err()
        }
        Action::Show
        | Action::Check
        | Action::Probe
        | Action::DisableUnit(_)
        | Action::Import
        | Action::Apply { .. } => {}
    }
    let mut review = Review::of(&client, &visit, &mut draft).await;
    review.problem = refusal.or(review.problem);
    review.probe = match action {
        Action::Probe => Some(probe::run(&client, &draft).await),
        Action::DisableUnit(unit) => Some(probe::disable_unit(&client, &draft, unit).await),
        _ => None,
    };
    let Action::Apply { start, interrupt } = action else { return Ok(page(&visit, &draft, &review).into()) };
    if review.is_clean() && draft.rejected.is_empty() && (interrupt || review.interruption.is_none()) {
        match apply::apply(&client, &mut draft, &review, start).await {
            Ok(next) => return Ok(redirect(&next)),
            Err(problem) => review.fail(&client, &visit, &mut draft, problem).await,
        }
    }
    Ok(page(&visit, &draft, &review).with_status(StatusCode::CONFLICT).into())
}

/// What the parts of the page are rendered from.
struct View<'a> {
    t: Texts,
    visit: &'a Visit,
    draft: &'a Draft,
    review: &'a Review,
    action: Action<'a>,
    fields: fields::Fields,
}

fn page(visit: &Visit, draft: &Draft, review: &Review) -> Page {
    let t = Texts(visit.language);
    let view = View {
        t,
        visit,
        draft,
        review,
        action: Action::of(visit),
        fields: fields::Fields::of(t, &draft.settings).with_servers(
            t,
            &draft.settings,
            visit.servers().map(|(node, _)| node.name.as_str()),
        ),
    };
    let content = html! {
        // Enter in a field presses the first button of the form.
        button hidden name="do" value="check" {}
        div.sections {
            div #draft .stack data-checked {
                (draft.hidden_fields())
                @for text in &draft.rejected { (ui::error(text)) }
                (view.conflict())
                (import::report(t, &draft.report))
                (view.identity())
            }
            (view.address()) (view.replication()) (view.choice()) (view.balancing()) (view.application()) (view.checks()) (view.files()) (view.options())
        }
        (view.changes())
    };
    frame(visit, &content)
}

/// The heading and the form. The import has the same form, so that the draft that it creates can be restored there.
fn frame(visit: &Visit, content: &Markup) -> Page {
    let (t, module) = (Texts(visit.language), visit.path.get("module"));
    let title = module.map_or_else(|| t.new_module(), |name| t.edit(name));
    let key = module.map_or_else(
        || format!("new {}", template(visit)),
        |name| format!("edit {name} {}", visit.query.value("version")),
    );
    let content = html! {
        @if let Some(name) = module {
            (heading(name, &title, &html! {
                a.button href=(url(&["modules", name, "versions"], &[])) { (t.versions()) }
                a.button href=(url(&["modules", name, "remove"], &[])) { (t.remove_module()) }
            }))
            @if let Ok(version) = visit.query.value("version").parse::<u64>() { (ui::notice(Tone::Stop, t.draft_of_version(version))) }
        } @else {
            (ui::title(t.0, &title, ""))
            (templates(visit, &t.farm_templates(), TEMPLATES.into_iter().chain([EMPTY, SAFEKIT])))
            (templates(visit, &t.standby_templates(), STANDBY_TEMPLATES))
            (templates(visit, &t.mirror_templates(), MIRROR_TEMPLATES))
        }
        form #editor method="post" action=(visit.here()) data-check=(visit.here()) data-draft=(key) data-derived autocomplete="off" {
            (content)
        }
    };
    Page::new(Section::Overview, title, content).with_asset("editor.css").with_asset("editor.js")
}

fn templates(visit: &Visit, label: &str, names: impl IntoIterator<Item = &'static str>) -> Markup {
    html! {
        nav.templates aria-label=(label) {
            p.small.soft { (label) }
            @for name in names {
                a.button href=(url(&["new-module"], &[("template", name)])) aria-current=[(name == template(visit)).then_some("page")] {
                    (Texts(visit.language).template_name(name))
                }
            }
        }
    }
}

fn heading(module: &str, title: &str, buttons: &Markup) -> Markup {
    html! {
        div.title {
            div { p.crumb { a href=(url(&["modules", module], &[])) { (module) } } h1 { (title) } }
            div.buttons { (buttons) }
        }
    }
}

impl View<'_> {
    /// The target of a button. Without JavaScript, the answer then opens at this section.
    fn at(&self, section: &str) -> String {
        format!("{}#{section}", self.visit.here())
    }
}
