//! A wrong command line, in one sentence.

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::error::Problem;
use crate::exit::Exit;

/// Clap's error about `args` (program name first), in one sentence.
#[must_use]
pub fn problem(error: &clap::Error, farmctl: Command, args: &[OsString]) -> Problem {
    let command = deepest(farmctl, args);
    let fact = match error.kind() {
        ErrorKind::MissingSubcommand | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            format!("{} needs a subcommand: {}", command.path, command.subcommands.join(", "))
        }
        _ => sentence(error),
    };
    Problem::new(Exit::Usage, "usage", fact, format!("{} --help", command.path))
}

/// Clap's first paragraph on one line, with its suggestion if it has one.
fn sentence(error: &clap::Error) -> String {
    let text = error.to_string();
    let first = text.split("\n\n").next().unwrap_or_default();
    let line = first.split_whitespace().collect::<Vec<_>>().join(" ");
    let fact = line.strip_prefix("error: ").unwrap_or(&line).to_owned();
    match suggestion(error) {
        Some(similar) => format!("{fact}; did you mean {similar}?"),
        None => fact,
    }
}

fn suggestion(error: &clap::Error) -> Option<String> {
    let kinds = [ContextKind::SuggestedSubcommand, ContextKind::SuggestedArg, ContextKind::SuggestedValue];
    kinds.into_iter().find_map(|kind| match error.get(kind) {
        Some(ContextValue::String(one)) => Some(one.clone()),
        // Clap puts the most similar one last.
        Some(ContextValue::Strings(many)) => many.last().cloned(),
        Some(_) | None => None,
    })
}

struct Deepest {
    path: String,
    subcommands: Vec<String>,
}

/// The most specific command that `args` name.
fn deepest(mut command: Command, args: &[OsString]) -> Deepest {
    let mut path = command.get_name().to_owned();
    for word in args.iter().skip(1).filter_map(|a| a.to_str()) {
        if let Some(found) = command.find_subcommand(word).cloned() {
            path = format!("{path} {word}");
            command = found;
        }
    }
    let subcommands =
        command.get_subcommands().filter(|c| !c.is_hide_set()).map(|c| c.get_name().to_owned()).collect();
    Deepest { path, subcommands }
}
