//! Line charts. The SVG is stretched to the width of the page, so all text is HTML around it, and stays readable on a phone.

use std::ops::Range;

use farm_view::traffic::Measure;
use maud::{Markup, html};

use crate::language::{Language, texts};

texts! {
    ago(time) = "{time} ago", "il y a {time}";
    now = "now", "maintenant";
    as_table(title) = "{title}, as a table", "{title}, en tableau";
    table = "Table", "Tableau";
    starting = "From", "À partir de";
    no_data = "No data", "Pas de données";
}

/// The lines that can be told apart. `assets/farm.css` has a colour and a pattern for each.
pub(crate) const LINES_MAX: usize = 6;
/// The size of the drawing in its own units.
const WIDTH: u64 = 720;
const HEIGHT: u64 = 120;
/// The rows of the table. Each is the mean of several steps.
const ROWS: usize = 12;

/// The time that charts show.
#[derive(Clone, Copy)]
pub(crate) struct Axis {
    /// Unix time.
    pub(crate) from_ms: u64,
    pub(crate) step_ms: u64,
    pub(crate) steps: u64,
}

impl Axis {
    fn length_ms(self) -> u64 {
        self.step_ms.saturating_mul(self.steps).max(1)
    }

    /// The index of the step that contains a time.
    pub(crate) fn step_of(self, at_ms: u64) -> Option<usize> {
        let step = at_ms.checked_sub(self.from_ms)?.checked_div(self.step_ms)?;
        usize::try_from(step).ok().filter(|_| step < self.steps)
    }

    fn x(self, at_ms: u64) -> u64 {
        at_ms.saturating_sub(self.from_ms).min(self.length_ms()) * WIDTH / self.length_ms()
    }
}

/// One value for each step. `None` is a gap.
pub(crate) struct Line {
    pub(crate) name: String,
    pub(crate) values: Vec<Option<f64>>,
}

/// Something that happened, in Unix time.
pub(crate) struct Mark {
    pub(crate) time: Range<u64>,
    pub(crate) is_incident: bool,
    pub(crate) text: String,
}

pub(crate) struct Chart<'a> {
    pub(crate) language: Language,
    pub(crate) title: String,
    pub(crate) measure: Measure,
    pub(crate) axis: Axis,
    pub(crate) lines: &'a [Line],
    pub(crate) marks: &'a [Mark],
}

impl Chart<'_> {
    pub(crate) fn draw(&self) -> Markup {
        let (t, top, length) = (Texts(self.language), self.top(), self.axis.length_ms());
        html! {
            figure.chart data-key=(self.title) {
                figcaption { (self.title) }
                div.plot.small.soft.num aria-hidden="true" {
                    div.scale { span { (self.text(top)) } span { (self.text(top / 2.0)) } span { "0" } }
                    svg viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } preserveAspectRatio="none" {
                        @for y in [0, HEIGHT / 2, HEIGHT] { path.rule d={ "M0 " (y) "H" (WIDTH) } {} }
                        @for mark in self.marks { (self.mark(mark)) }
                        @for (index, line) in self.lines.iter().enumerate() {
                            path class={ "line line" (index) } d=(outline(&line.values, top)) { title { (line.name) } }
                        }
                    }
                    div.times {
                        @for ms in [length, length / 2] { span { (t.ago(t.0.duration(ms))) } }
                        span { (t.now()) }
                    }
                }
                details.small {
                    summary aria-label=(t.as_table(&self.title)) { (t.table()) }
                    div.scrolls { (self.table()) }
                }
            }
        }
    }

    fn text(&self, value: f64) -> String {
        self.language.quantity(&self.measure.text(value))
    }

    /// The end of the scale: a round number whose half is round too.
    fn top(&self) -> f64 {
        let highest = self.lines.iter().flat_map(|line| &line.values).flatten().copied().fold(0.0, f64::max);
        if self.measure.is_bytes() {
            return highest.max(1024.0).log2().ceil().exp2();
        }
        let double = 2.0 * 10_f64.powf((highest.max(2.0) / 2.0).log10().floor());
        let mut round = [1.0, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0].into_iter().map(|factor| factor * double);
        round.find(|top| *top >= highest).unwrap_or(10.0 * double)
    }

    fn mark(&self, mark: &Mark) -> Markup {
        let (from, to) = (self.axis.x(mark.time.start), self.axis.x(mark.time.end));
        html! {
            g.incident[mark.is_incident].change[!mark.is_incident] {
                title { (mark.text) }
                @if to > from { rect x=(from) width=(to - from) height=(HEIGHT) {} }
                path d={ "M" (from) " 0V" (HEIGHT) } {}
            }
        }
    }

    /// The newest row comes first.
    fn table(&self) -> Markup {
        let t = Texts(self.language);
        let steps = (self.axis.steps as usize).div_ceil(ROWS);
        let cell = |line: &Line, row: usize| {
            let values: Vec<f64> =
                line.values.iter().skip(row * steps).take(steps).flatten().copied().collect();
            if values.is_empty() {
                t.no_data()
            } else {
                self.text(values.iter().sum::<f64>() / values.len() as f64)
            }
        };
        html! {
            table.numbers.num {
                thead { tr { th scope="col" { (t.starting()) } @for line in self.lines { th scope="col" { (line.name) } } } }
                tbody {
                    @for row in (0..ROWS).rev() {
                        tr {
                            th scope="row" { (super::time(self.axis.from_ms + (row * steps) as u64 * self.axis.step_ms)) }
                            @for line in self.lines { td { (cell(line, row)) } }
                        }
                    }
                }
            }
        }
    }
}

/// The path of a line. Each piece begins with a dot, so that a single step between two gaps is visible.
fn outline(values: &[Option<f64>], top: f64) -> String {
    let height = |value: f64| HEIGHT.saturating_sub((value / top * HEIGHT as f64).round() as u64);
    let heights: Vec<Option<u64>> = values.iter().map(|value| value.map(height)).collect();
    let mut path = String::new();
    for (step, y) in heights.iter().enumerate() {
        let Some(y) = *y else { continue };
        let x = (2 * step as u64 + 1) * WIDTH / (2 * values.len() as u64);
        let (before, after) = (step.checked_sub(1).and_then(|step| heights[step]), heights.get(step + 1));
        match before {
            None => path += &format!("M{x} {y}h0"),
            Some(before) if before == y && after == Some(&Some(y)) => {}
            Some(_) => path += &format!("L{x} {y}"),
        }
    }
    path
}

/// An entry of a legend. `class` is that of a line or of a mark.
pub(crate) fn legend_entry(class: &str, name: &str) -> Markup {
    let shape = if class.starts_with("line") { "M0 6H28" } else { "M14 0V12" };
    html! { li { svg viewBox="0 0 28 12" aria-hidden="true" { g class=(class) { path d=(shape) {} } } (name) } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_breaks_the_line_and_a_zero_does_not() {
        let values = [Some(4.0), Some(4.0), Some(4.0), Some(0.0), None, Some(2.0)];
        assert_eq!(outline(&values, 4.0), "M60 0h0L300 0L420 120M660 60h0");
        assert_eq!(outline(&[None, None], 4.0), "");
    }

    #[test]
    fn the_scale_is_round_and_holds_the_highest_value() {
        for (measure, highest, top) in [
            (Measure::Connections, 0.0, 2.0),
            (Measure::Connections, 23.0, 40.0),
            (Measure::Open, 100.0, 100.0),
            (Measure::Open, 170.0, 200.0),
            (Measure::Received, 5000.0, 8192.0),
        ] {
            let lines = [Line { name: String::new(), values: vec![None, Some(highest)] }];
            let axis = Axis { from_ms: 0, step_ms: 1, steps: 2 };
            let chart = Chart {
                language: Language::English,
                title: String::new(),
                measure,
                axis,
                lines: &lines,
                marks: &[],
            };
            assert_eq!(chart.top(), top, "{highest}");
        }
    }
}
