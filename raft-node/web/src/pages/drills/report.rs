//! Follows a drill, and judges it. The URL describes the drill and the events have its course, so the report stores nothing,
//! and another server can continue it.

use farm_core::code::EventCode;
use farm_proto::v1;
use farm_telemetry::journal::{KEPT, now_ms};
use farm_view::goal::{Goal, Progress};
use maud::{Markup, html};

use super::Target;
use crate::client::Client;
use crate::console::{Answer, Form, Page, Section, Visit, redirect, url};
use crate::facts;
use crate::language::texts;
use crate::pages::logs::timeline;
use crate::pages::servers;
use crate::ui::{self, Tone};

texts! {
    title(failure) = "Drill: {failure}", "Exercice : {failure}";
    running = "The drill is running.", "L’exercice est en cours.";
    passed = "The drill passed.", "L’exercice a réussi.";
    failed = "The drill failed. The events below and the logs show why.",
        "L’exercice a échoué. Les événements ci-dessous et les journaux en indiquent la raison.";
    forgotten = "This server does not have the events of that time.",
        "Ce serveur ne dispose pas des événements de cette période.";
    began = "Start of the failure:", "Début de la panne :";
    taken_over(node, time) = "The clients of {node} were taken over after about {time}.",
        "Les clients de {node} ont été repris après environ {time}.";
    not_taken_over(node) = "No server has taken over the clients of {node}.",
        "Aucun serveur n’a repris les clients de {node}.";
    back(node, time) = "{node} had its clients back after {time}.", "{node} a retrouvé ses clients après {time}.";
    not_back(node) = "{node} does not have its clients back yet.", "{node} n’a pas encore retrouvé ses clients.";
    fresh(node, time) = "The data on {node} was up to date again after {time}.", "Les données de {node} étaient de nouveau à jour après {time}.";
    not_fresh(node) = "The data on {node} is not up to date yet.", "Les données de {node} ne sont pas encore à jour.";
    source = "These times come from the events of the farm. To measure what a client notices, run `farmctl drill` on a client.",
        "Ces durées proviennent des événements de la ferme. Pour mesurer ce que perçoit un client, exécutez `farmctl drill` sur un client.";
    servers = "The servers now", "État actuel des serveurs";
    events = "Events", "Événements";
    logs = "Logs of all servers", "Journaux de tous les serveurs";
}

/// How long after the end of the failure the farm must have recovered: enough for an application that starts slowly.
const RECOVERY_MS: u64 = 5 * 60_000;

pub(super) struct Drill {
    pub(super) target: Target,
    /// The earliest Unix time at which the failure can have begun.
    pub(super) began_ms: u64,
    /// 0 for an application, which is restarted at once.
    pub(super) for_ms: u64,
    /// The target serves only mirrors. Their clients do not return, so it has recovered when its copy is up to date.
    pub(super) only_mirrors: bool,
    /// It serves a standby module and no farm module, so no client has to return.
    pub(super) only_standby: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Outcome {
    Running,
    Passed,
    Failed,
    Forgotten,
}

/// What has happened since a drill began. Times are Unix times.
struct Course<'a> {
    outcome: Outcome,
    taken_over_ms: Option<u64>,
    back_ms: Option<u64>,
    events: Vec<&'a v1::Event>,
}

impl Drill {
    pub(super) fn url(&self) -> String {
        let (began, length) = (self.began_ms.to_string(), self.for_ms.to_string());
        url(
            &["drills", "report"],
            &[
                ("node", &self.target.node),
                ("module", &self.target.module),
                ("began", &began),
                ("for", &length),
                ("mirrors", if self.only_mirrors { "1" } else { "" }),
                ("standby", if self.only_standby { "1" } else { "" }),
            ],
        )
    }

    fn read(query: &Form) -> Option<Self> {
        Some(Self {
            target: Target::read(query),
            began_ms: query.get("began")?.parse().ok()?,
            for_ms: query.get("for")?.parse().ok()?,
            only_mirrors: query.has("mirrors"),
            only_standby: query.has("standby"),
        })
    }

    /// `serves` is whether the target has clients now, and `has_recovered` whether it runs again. They count only
    /// until the deadline, so that a later failure does not change the report.
    fn course<'a>(
        &self,
        journal: &'a [v1::Event],
        serves: bool,
        has_recovered: bool,
        now_ms: u64,
    ) -> Course<'a> {
        let ended_ms = self.began_ms.saturating_add(self.for_ms);
        let period = self.began_ms..=ended_ms.saturating_add(RECOVERY_MS);
        let is_over = now_ms > *period.end();
        let mut events: Vec<_> =
            journal.iter().filter(|event| period.contains(&event.time_unix_ms)).collect();

        let mut rest = events.iter();
        let mut activation_after = |is_cause: &dyn Fn(&v1::Event) -> bool| {
            rest.find(|event| is_cause(event))?;
            rest.find(|event| event.kind == EventCode::BucketsActivated).map(|event| event.time_unix_ms)
        };
        let is_loss = |event: &v1::Event| {
            event.kind == EventCode::BucketsMoved
                && event.resource.split(',').any(|loser| loser == self.target.node)
        };
        // A takeover that had to wait for the frozen node would not happen in a real failure.
        let taken_over_ms = activation_after(&is_loss).filter(|at| self.for_ms == 0 || *at < ended_ms);
        let back_ms = if self.only_mirrors {
            rest.find(|event| event.kind == EventCode::MirrorFresh).map(|event| event.time_unix_ms)
        } else if self.only_standby {
            taken_over_ms
        } else {
            activation_after(&|event| event.kind == EventCode::BucketsMoved && event.time_unix_ms >= ended_ms)
                .filter(|_| serves || is_over)
        };

        let outcome = match (taken_over_ms, back_ms) {
            _ if journal.first().is_none_or(|oldest| oldest.time_unix_ms > self.began_ms) => {
                Outcome::Forgotten
            }
            (Some(_), Some(_)) if has_recovered || is_over => Outcome::Passed,
            (None, _) if self.for_ms > 0 && now_ms > ended_ms => Outcome::Failed,
            _ if is_over => Outcome::Failed,
            _ => Outcome::Running,
        };
        events.retain(|event| {
            back_ms.is_none_or(|back_ms| event.time_unix_ms <= back_ms) && event.resource != "electors"
        });
        Course { outcome, taken_over_ms, back_ms, events }
    }
}

pub(super) async fn show(client: Client, visit: Visit) -> Answer {
    let Some(drill) = Drill::read(&visit.query) else { return Ok(redirect("/drills")) };
    // Only the journal of this server, because a call to the frozen one would have to time out.
    let own = visit.node_name(visit.status.answered_by);
    let journal =
        visit.recent.get(async { timeline::events(&client, "", &own, KEPT).await.unwrap_or_default() }).await;
    // The status before the drill is not needed, because the events show the takeover and the return of the clients.
    let goal = Goal::drill(&v1::StatusResponse::default(), &drill.target.module, &drill.target.node);
    let has_recovered = Goal { whole_farm: false, ..goal }.check(&visit.status).progress == Progress::Done;
    let course = drill.course(&journal, !drill.target.shares(&visit).is_empty(), has_recovered, now_ms());
    Ok(page(&visit, &drill, &course).into())
}

fn page(visit: &Visit, drill: &Drill, course: &Course) -> Page {
    let t = Texts(visit.language);
    let title = t.title(drill.target.name(visit));
    let content = html! {
        div #report .narrow.stack data-live {
            div { p.crumb { a href="/drills" { (super::Texts(t.0).title()) } } h1 { (title) } }
            section.card.pad.stack { (result(t, drill, course)) }
            section.card { h2 { (t.servers()) } (servers::table(visit)) }
            section.card {
                h2 { (t.events()) }
                ol.rows.journal {
                    @for event in &course.events { li data-key=(event.id) { (ui::time(event.time_unix_ms)) span.lines { (facts::event(t.0, event)) } } }
                }
                p.foot { a href="/logs" { (t.logs()) } }
            }
        }
    };
    Page::new(Section::Overview, title, content)
}

fn result(t: Texts, drill: &Drill, course: &Course) -> Markup {
    let (tone, verdict) = match course.outcome {
        Outcome::Running => (Tone::Wait, t.running()),
        Outcome::Passed => (Tone::Up, t.passed()),
        Outcome::Failed => (Tone::Failed, t.failed()),
        Outcome::Forgotten => return ui::notice(Tone::Stop, t.forgotten()),
    };
    let step = |done: Option<String>, pending| html! { p.marked { (ui::icon(if done.is_some() { Tone::Up } else { tone })) (done.unwrap_or(pending)) } };
    let node = &drill.target.node;
    html! {
        (ui::notice(tone, html! { b { (verdict) } }))
        p { (t.began()) " " (ui::time(drill.began_ms)) }
        (step(course.taken_over_ms.map(|at| t.taken_over(node, format!("{}\u{a0}ms", at - drill.began_ms))), t.not_taken_over(node)))
        @if course.taken_over_ms.is_some() && drill.only_mirrors {
            (step(course.back_ms.map(|at| t.fresh(node, t.0.duration(at - drill.began_ms))), t.not_fresh(node)))
        } @else if course.taken_over_ms.is_some() && !drill.only_standby {
            (step(course.back_ms.map(|at| t.back(node, t.0.duration(at - drill.began_ms))), t.not_back(node)))
        }
        p.small.soft { (ui::with_code(&t.source())) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::fake::{self, HOSTILE};
    use crate::language::Language;

    /// The outcome for node2, frozen from second 100 to 110. Each move has its second, and the node that loses clients.
    fn outcome(moves: &[(u64, &str)], serves: bool, now: u64) -> Outcome {
        let drill = Drill {
            target: Target { node: "node2".into(), ..Target::default() },
            began_ms: 100_000,
            for_ms: 10_000,
            only_mirrors: false,
            only_standby: false,
        };
        let events = |&(second, loser): &(u64, &str)| {
            ["buckets_moved", "buckets_activated"].map(|kind| v1::Event {
                kind: kind.into(),
                time_unix_ms: second * 1000,
                resource: loser.into(),
                text: HOSTILE.into(),
                ..Default::default()
            })
        };
        let journal: Vec<_> = moves.iter().flat_map(events).collect();
        let (course, visit) = (
            drill.course(&journal, serves, true, now * 1000),
            fake::visit(Language::French, v1::UserRole::Control),
        );
        assert_eq!(
            fake::render(&visit, &page(&visit, &drill, &course)).contains("a réussi"),
            course.outcome == Outcome::Passed
        );
        course.outcome
    }

    #[test]
    fn the_drill_of_a_mirror_passes_when_the_copy_is_up_to_date_again() {
        let target = Target { node: "node2".into(), ..Target::default() };
        let drill = Drill { target, began_ms: 100, for_ms: 10, only_mirrors: true, only_standby: false };
        let events =
            [(50, "mirror_fresh"), (101, "buckets_moved"), (103, "buckets_activated"), (115, "mirror_fresh")];
        let journal = events.map(|(time_unix_ms, kind)| v1::Event {
            kind: kind.into(),
            time_unix_ms,
            resource: "node2".into(),
            ..Default::default()
        });
        assert_eq!(drill.course(&journal[..3], false, true, 120).outcome, Outcome::Running);
        assert_eq!(drill.course(&journal, false, true, 120).outcome, Outcome::Passed);
        assert_eq!(drill.course(&journal, false, false, 120).outcome, Outcome::Running, "not running yet");
        assert_eq!(
            drill.course(&journal, false, false, 9_000_000).outcome,
            Outcome::Passed,
            "a later failure"
        );
    }

    #[test]
    fn a_drill_passes_only_with_a_takeover_during_the_failure_and_a_return_after_it() {
        let [earlier, away, back] = [(50, "node2"), (101, "node2"), (112, "node1")];
        assert_eq!(outcome(&[earlier], true, 100), Outcome::Running);
        assert_eq!(outcome(&[earlier, away], false, 120), Outcome::Running);
        assert_eq!(outcome(&[earlier, away, back], true, 120), Outcome::Passed);
        assert_eq!(
            outcome(&[earlier, away, back], false, 120),
            Outcome::Running,
            "the clients went elsewhere"
        );
        assert_eq!(outcome(&[earlier, away, back], false, 9000), Outcome::Passed, "a later failure");
        assert_eq!(outcome(&[earlier], true, 120), Outcome::Failed);
        assert_eq!(outcome(&[earlier, (101, "node22"), back], true, 120), Outcome::Failed);
        assert_eq!(outcome(&[earlier, (111, "node2"), back], true, 120), Outcome::Failed, "a late takeover");
        assert_eq!(outcome(&[earlier, away, (8000, "node1")], true, 9000), Outcome::Failed, "a late return");
        assert_eq!(outcome(&[back], true, 9000), Outcome::Forgotten);
    }
}
