//! A strip of the last 30 days for each module.

use farm_proto::v1;
use maud::{Markup, html};

use crate::console::url;
use crate::language::{Language, texts};
use crate::ui::{self, Tone};

texts! {
    title = "Availability", "Disponibilité";
    first_day = "30 days ago", "Il y a 30 jours";
    today = "Today", "Aujourd’hui";
    no_data = "No data", "Pas de données";
    clean = "No incident", "Aucun incident";
    brief = "Incident, 99.9 % or more", "Incident, 99,9 % ou plus";
    long = "Below 99.9 %", "Moins de 99,9 %";
    table = "Table", "Tableau";
    as_table(module) = "Availability of {module}, as a table", "Disponibilité de {module}, en tableau";
    day = "Day (UTC)", "Jour (UTC)";
    unserved = "Not served", "Non servis";
    incidents = "Incidents", "Incidents";
    about = "Days are in UTC. An interruption counts with the share of the clients that it affected.",
        "Les jours sont en UTC. Une interruption compte en proportion des clients touchés.";
}

/// 100 %, in the thousandths of a percent that are shown.
const FULL: u64 = 100_000;
/// A day below 99.9 % is red.
const LOW: u64 = 99_900;

/// Rounded down, so that only a time without any interruption is 100 %. `None` if nothing was observed.
fn availability(days: &[v1::AvailabilityDay]) -> Option<u64> {
    let observed: u64 = days.iter().map(|day| day.observed_ms).sum();
    let unserved: u64 = days.iter().map(|day| day.unserved_ms).sum();
    (observed.saturating_sub(unserved) * FULL).checked_div(observed)
}

fn percent(t: Texts, days: &[v1::AvailabilityDay]) -> String {
    match availability(days) {
        None => t.no_data(),
        Some(FULL) => t.0.quantity("100 %"),
        Some(part) => t.0.quantity(&format!("{}.{:03} %", part / 1000, part % 1000)),
    }
}

/// The colour of a day, and the height of its bar, which says the same. A day without data is pale.
fn bar(day: v1::AvailabilityDay) -> (Tone, u32) {
    match availability(&[day]) {
        None => (Tone::Stop, 32),
        Some(FULL) if day.incidents == 0 => (Tone::Up, 32),
        Some(LOW..) => (Tone::Wait, 24),
        Some(_) => (Tone::Failed, 14),
    }
}

fn date(day: &v1::AvailabilityDay) -> String {
    ui::timestamp(day.from_ms)[..10].into()
}

/// Empty if no module has been started yet.
pub(super) fn card(language: Language, modules: &[v1::Availability]) -> Markup {
    let t = Texts(language);
    let legend =
        [(Tone::Up, t.clean()), (Tone::Wait, t.brief()), (Tone::Failed, t.long()), (Tone::Stop, t.no_data())];
    html! {
        @if !modules.is_empty() {
            section #availability .card {
                h2 { (t.title()) }
                ul.rows { @for module in modules { li.report data-key=(module.module) { (strip(t, module)) } } }
                div.foot.small.soft {
                    ul.legend { @for (tone, name) in legend { li { (ui::icon(tone)) (name) } } }
                    p { (t.about()) }
                }
            }
        }
    }
}

fn strip(t: Texts, module: &v1::Availability) -> Markup {
    let (name, days) = (&module.module, &module.days);
    html! {
        div.spread {
            h3 { a href=(url(&["modules", name], &[])) { (name) } }
            b.num { (percent(t, days)) }
        }
        svg.strip viewBox={ "0 0 " ((10 * days.len()).saturating_sub(1)) " 32" } preserveAspectRatio="none" aria-hidden="true" {
            @for (index, day) in days.iter().enumerate() {
                @let (tone, height) = bar(*day);
                rect class=(tone.class()) x=(10 * index) y=(32 - height) width="9" height=(height) {
                    title { (date(day)) " · " (percent(t, &[*day])) }
                }
            }
        }
        div.spread.small.soft aria-hidden="true" { span { (t.first_day()) } span { (t.today()) } }
        details.small {
            summary aria-label=(t.as_table(name)) { (t.table()) }
            div.scrolls { table.numbers.num {
                thead { tr { @for heading in [t.day(), t.title(), t.unserved(), t.incidents()] { th scope="col" { (heading) } } } }
                tbody {
                    @for day in days.iter().rev().filter(|day| day.observed_ms > 0) {
                        tr {
                            th scope="row" { (date(day)) }
                            td { (percent(t, &[*day])) }
                            td { (t.0.duration(day.unserved_ms)) }
                            td { (day.incidents) }
                        }
                    }
                }
            } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_interruption_shows_and_a_day_without_records_is_neither_good_nor_bad() {
        let day = |observed_ms, unserved_ms, incidents| v1::AvailabilityDay {
            from_ms: 0,
            observed_ms,
            unserved_ms,
            incidents,
        };
        let days = [
            day(0, 0, 0),
            day(86_400_000, 0, 0),
            day(86_400_000, 0, 1),
            day(86_400_000, 1, 0),
            day(1_000, 2, 1),
        ];
        assert_eq!(days.map(|day| bar(day).0), [Tone::Stop, Tone::Up, Tone::Wait, Tone::Wait, Tone::Failed]);
        let t = Texts(Language::French);
        let shown = [&days[..1], &days[..3], &days[..]].map(|days| percent(t, days).replace('\u{a0}', " "));
        assert_eq!(shown, ["Pas de données", "100 %", "99,999 %"]);
    }
}
