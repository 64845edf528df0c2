//! Lists the commands in `farmctl --help` by what they are for. Clap itself has only one list.

use clap::Command;

use crate::render::live::wrapped;

const GROUPS: [(&str, &[&str]); 6] = [
    ("See how the farm is doing", &["status", "watch", "why", "events", "explain"]),
    ("Set up servers", &["setup", "cluster", "node", "firewall"]),
    ("Run applications", &["module", "service", "checker", "preview", "script"]),
    ("Give access", &["user", "token", "access"]),
    ("Test and diagnose", &["doctor", "drill", "notify", "snapshot", "lab", "demo"]),
    ("Back up and recover", &["backup", "restore", "recover"]),
];
/// The group of all other commands.
const OTHER: &str = "Other";
/// The width of the names, and that of the text beside them. A line fits a terminal of 80 columns.
const NAME_WIDTH: usize = 12;
const TEXT_WIDTH: usize = 62;

/// `farmctl` with that help.
pub(crate) fn with_grouped_help(farmctl: Command) -> Command {
    let visible = |command: &&Command| !command.is_hide_set();
    let is_other = |command: &&Command| GROUPS.iter().all(|(_, names)| !names.contains(&command.get_name()));
    let mut list = String::new();
    for (heading, names) in GROUPS {
        list +=
            &group(heading, names.iter().filter_map(|name| farmctl.find_subcommand(name)).filter(visible));
    }
    list += &group(OTHER, farmctl.get_subcommands().filter(visible).filter(is_other));
    farmctl.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\nCommands:\n{list}Global options:\n{{options}}{{after-help}}"
    ))
}

fn group<'a>(heading: &str, commands: impl Iterator<Item = &'a Command>) -> String {
    let mut lines = vec![format!("  {heading}")];
    for command in commands {
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        for (index, text) in wrapped(&about, TEXT_WIDTH).iter().enumerate() {
            let name = if index == 0 { command.get_name() } else { "" };
            lines.push(format!("    {name:NAME_WIDTH$} {}", text.trim_start()));
        }
    }
    lines.join("\n") + "\n\n"
}
