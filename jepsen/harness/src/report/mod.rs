//! Writes the folder of one farm: histories, captures, logs and a page.

mod figures;
mod page;

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use farm_chaos::invariant::Violation;
use farm_lab::Lab;

use crate::campaign::Round;
use crate::real::history::{History, Period};
use crate::real::plan::Plan;
pub use figures::Figures;

/// How long before and after the first violation all frames are saved. All frames of a farm would take 200 MB.
const AROUND: Duration = Duration::from_secs(2);

/// Saves the log of each node, which includes its events, and its last status.
pub fn save_logs(lab: &Lab, folder: &Path) -> Result<()> {
    for node in lab.nodes() {
        let status = lab.farmctl_output(node, &["cluster", "status", "--timeout", "2s"])?;
        fs::write(folder.join(format!("{node}-status.txt")), [status.stdout, status.stderr].concat())?;
        fs::write(folder.join(format!("{node}.log")), fs::read(lab.log(node)?).unwrap_or_default())?;
    }
    Ok(())
}

pub fn write(plan: &Plan, history: &History, round: &Round, folder: &Path) -> Result<()> {
    let period = |p: Period| format!("{:8.3} {:8.3}", history.seconds(p.from), history.seconds(p.until));
    let connections = history.connections.iter();
    let connections =
        connections.map(|c| format!("{} {} {} {:?}", period(c.period), c.client, c.node, c.end));
    write_lines(&folder.join("connections.txt"), connections)?;
    let changes = history.changes.iter().map(|c| {
        format!(
            "{} {} appends {} after {:?}: {:?}",
            period(c.period),
            c.node,
            c.appended,
            c.read.last(),
            c.outcome
        )
    });
    let lists = history.lists.iter().map(|(node, list)| format!("{node} ends with {list:?}"));
    write_lines(&folder.join("changes.txt"), changes.chain(lists))?;
    let faults = history.faults().map(|f| format!("{} {} {:?}", period(f.period), f.fault, f.impact.victims));
    let stalls = history.stalls.iter().map(|stall| format!("{} the machine stalled", period(*stall)));
    write_lines(&folder.join("timeline.txt"), faults.chain(stalls))?;
    write_lines(&folder.join("attempts.txt"), attempts(history))?;
    if let Some(first) = round.judgement.violations.first() {
        write_lines(
            &folder.join("violations.txt"),
            round.judgement.violations.iter().map(Violation::to_string),
        )?;
        write_lines(&folder.join("frames.txt"), frames_around(history, first))?;
    }
    Ok(fs::write(folder.join("index.html"), page::render(plan, history, round).into_string())?)
}

fn attempts(history: &History) -> impl Iterator<Item = String> {
    history.attempts.iter().map(|attempt| {
        let answer = attempt.answer.map_or("unanswered".into(), |(node, _)| node.to_string());
        format!("{:8.3} {} {answer}", history.seconds(attempt.syn.at), attempt.syn.source)
    })
}

fn frames_around(history: &History, violation: &Violation) -> impl Iterator<Item = String> {
    let at = history.period.from + Duration::from_nanos(violation.at.0);
    let around = Period { from: at - AROUND, until: at + AROUND };
    let sightings = history.packets.testimony.sightings.iter().filter(move |s| around.contains(s.at));
    sightings.map(|s| {
        format!("{:.6} {} {:?} {:?} {:?}", history.seconds(s.at), s.place, s.side, s.heading, s.frame)
    })
}

fn write_lines(path: &Path, mut lines: impl Iterator<Item = String>) -> Result<()> {
    let mut file = BufWriter::new(File::create(path).with_context(|| path.display().to_string())?);
    lines.try_for_each(|line| writeln!(file, "{line}"))?;
    Ok(file.flush()?)
}
