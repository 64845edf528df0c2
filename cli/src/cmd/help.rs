//! `farmctl help`: explains a code, or shows how a command is used.

use clap::{Args, Command};
use serde::Serialize;

use crate::error::{Error, Problem};
use crate::exit::Exit;
use crate::output::Output;

/// The manual page with all codes.
const CODES: &str = include_str!("../../../docs/operate/codes.md");
/// The manual page with the checks of `doctor`.
const CHECKS: &str = include_str!("../../../docs/operate/doctor.md");
/// Number of similar codes that are suggested for an unknown one.
const OFFERED: usize = 5;
/// Wrong, missing or swapped letters with which a code still counts as similar.
const TYPOS: usize = 2;

/// Arguments of `farmctl help`.
#[derive(Debug, Args)]
pub struct Help {
    /// A code, a check, or a command
    #[arg(value_name = "CODE|COMMAND")]
    words: Vec<String>,
}

/// A row of these pages.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
struct Entry {
    code: String,
    /// Where the code comes from.
    from: String,
    means: String,
    /// What to do.
    remedy: String,
}

pub(crate) fn run(help: &Help, farmctl: Command, out: &mut Output<'_>) -> Result<Exit, Error> {
    // The code may be copied with `error[…]:` around it.
    let code = |word: &String| {
        word.trim_start_matches("error").trim_matches(['[', ']', ':', '`']).replace('-', "_").to_lowercase()
    };
    if let [word] = help.words.as_slice()
        && let Some(entry) = entries().find(|entry| entry.code == code(word))
    {
        out.show(&entry, || shown(&entry))?;
        return Ok(Exit::Done);
    }
    let usage = usage(farmctl, &help.words).ok_or_else(|| unknown(&help.words))?;
    out.text(&usage)?;
    Ok(Exit::Done)
}

fn entries() -> impl Iterator<Item = Entry> {
    let code = |cells: Vec<String>| {
        let [code, from, means, remedy] = cells.try_into().ok()?;
        entry(&code, from, &means, &remedy)
    };
    let check = |cells: Vec<String>| {
        let [check, means, remedy] = cells.try_into().ok()?;
        entry(&check, "doctor".to_owned(), &means, &remedy)
    };
    rows(CODES).filter_map(code).chain(rows(CHECKS).filter_map(check))
}

/// The cells of a page's tables.
fn rows(page: &'static str) -> impl Iterator<Item = Vec<String>> {
    let cells = |line: &str| line.trim_matches('|').split(" | ").map(|cell| cell.trim().to_owned()).collect();
    page.lines().filter(|line| line.starts_with("| `")).map(cells)
}

fn entry(code: &str, from: String, means: &str, remedy: &str) -> Option<Entry> {
    let code = code.strip_prefix('`')?.strip_suffix('`')?.to_owned();
    Some(Entry { code, from, means: plain(means), remedy: plain(remedy) })
}

/// `text` without Markdown.
fn plain(text: &str) -> String {
    text.replace('`', "")
}

fn shown(entry: &Entry) -> String {
    let Entry { code, from, means, remedy } = entry;
    format!("{code} ({from})\n  means: {means}\n  what to do: {remedy}\n")
}

/// The help of the command.
fn usage(mut command: Command, words: &[String]) -> Option<String> {
    command.build();
    for word in words {
        command = command.find_subcommand(word)?.clone();
    }
    Some(command.render_long_help().to_string())
}

fn unknown(words: &[String]) -> Problem {
    let asked = words.join(" ");
    let parts: Vec<&str> = asked.split(['_', ' ', '-']).filter(|part| part.len() > 2).collect();
    let typos = |code: &String| strsim::damerau_levenshtein(code, &asked);
    let like = |code: &String| typos(code) <= TYPOS || parts.iter().any(|part| code.contains(part));
    let mut offered: Vec<String> = entries().map(|entry| entry.code).filter(like).collect();
    offered.sort_by_cached_key(typos);
    offered.truncate(OFFERED);
    let offered =
        if offered.is_empty() { String::new() } else { format!("; similar codes: {}", offered.join(", ")) };
    let fact = format!("{asked:?} is neither a code nor a command{offered}");
    Problem::new(Exit::Usage, "unknown_topic", fact, "farmctl --help")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn help(words: &str, json: bool) -> Result<String, Error> {
        let words = words.split_whitespace().map(str::to_owned).collect();
        let mut text = Vec::new();
        run(&Help { words }, crate::args::command(), &mut Output::plain(&mut text, json))?;
        Ok(String::from_utf8(text).expect("UTF-8"))
    }

    #[test]
    fn every_row_of_the_page_is_found() {
        let codes = rows(CODES).count();
        let checks = rows(CHECKS).filter(|cells| cells.len() == 3).count();
        assert!(codes > 100 && checks > 15, "only {codes} and {checks}");
        assert_eq!(entries().count(), codes + checks, "a row that is not understood");
        for entry in entries() {
            let text = help(&entry.code, false).expect("a code");
            assert!(
                text.starts_with(&format!("{} (", entry.code)) && text.contains("what to do: "),
                "{text}"
            );
            assert!(!text.contains('`'), "{text}");
        }
    }

    #[test]
    fn a_check_of_doctor_is_known() {
        assert!(help("clock_slew", false).expect("a check").starts_with("clock_slew (doctor)\n"));
    }

    #[test]
    fn a_code_comes_before_a_check_of_its_name() {
        assert!(help("time_namespace", false).expect("a code").starts_with("time_namespace (start)\n"));
    }

    #[test]
    fn commands_are_shown_as_they_are_used() {
        assert!(help("module apply", false).expect("a command").contains("--dry-run"));
        assert!(help("", false).expect("all").contains("Commands:"));
    }

    #[test]
    fn what_is_neither_is_told_with_what_comes_near() {
        let Err(Error::Problem(problem)) = help("node_quiet", false) else { panic!("it is known") };
        assert_eq!(problem.exit, Exit::Usage);
        assert!(problem.fact.starts_with("\"node_quiet\" is neither a code nor a command; similar codes: "));
    }

    #[test]
    fn a_mistyped_code_is_offered_first() {
        for (typed, meant) in [("port_bloked", "port_blocked"), ("no_listner", "no_listener")] {
            let Err(Error::Problem(problem)) = help(typed, false) else { panic!("it is known") };
            assert!(problem.fact.contains(&format!("similar codes: {meant}")), "{}", problem.fact);
        }
    }

    #[test]
    fn programs_read_it_too() {
        let object: serde_json::Value = serde_json::from_str(&help("no_leader", true).unwrap()).unwrap();
        assert_eq!(object["code"], "no_leader");
        assert_eq!(help("error[no_leader]:", true).unwrap(), help("NO-LEADER", true).unwrap());
        assert_eq!(object["schema"], 1);
    }
}
