//! Finds what a script uses of SafeKit, and `bin/safekit` does not provide.

use std::collections::BTreeSet;

use farm_core::{Fact, fact};

use super::checks::legal;
use super::xml::Value;
use super::{Outcome, advice};

/// The subcommands of `bin/safekit`.
const VERBS: [&str; 23] = [
    "checker",
    "checkloop",
    "errd",
    "forcestop",
    "get",
    "incloop",
    "kill",
    "level",
    "log",
    "printe",
    "printi",
    "printw",
    "resetloop",
    "restart",
    "set",
    "start",
    "state",
    "stop",
    "stopstart",
    "swap",
    "waitstart",
    "waitstate",
    "waitstop",
];
/// Its helpers in `$SAFEBIN`.
const HELPERS: [&str; 7] =
    ["boundcmd", "exitcode", "gencron", "logI18nMSG", "processtree", "sleep", "xpathGet"];
/// Behind these words a command begins.
const BEFORE: [&str; 13] =
    [";", "!", "do", "elif", "else", "exec", "if", "nohup", "then", "time", "until", "while", "command"];
/// These programs run a command that is among their arguments.
const RUNNERS: [&str; 13] = [
    "bash", "boundcmd", "env", "eval", "flock", "nice", "runuser", "setsid", "sh", "su", "sudo", "timeout",
    "xargs",
];
/// Behind these words stands the name of a file or of a user.
const NAMING: [&str; 7] = ["-", "-d", "-e", "-f", "-u", "-x", "cd"];
/// The directories that have one directory for each module.
const MODULES: [&str; 3] = ["$SAFE/modules/", "$SAFE/private/modules/", "$SAFEVAR/modules/"];
/// The directories of a default installation, and the variables that name them now.
const INSTALLED: [(&str, &str); 2] = [("/opt/safekit", "${SAFE}"), ("/var/safekit", "${SAFEVAR}")];

/// A line, its outcome, and the report.
pub(super) type Remark = (u32, Outcome, Fact);

/// The name that `module import` gives a module of SafeKit.
pub(super) fn module_name(old: &str) -> String {
    old.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-")
}

/// Replaces the directories of a default installation in a shell script, where a variable has the same effect.
pub(super) fn relocate(script: &str, remarks: &mut Vec<Remark>) -> String {
    let mut relocated = String::new();
    // Variables are not replaced in some here-documents, and others are read later or elsewhere.
    let mut document_end = None;
    for (number, line) in (1..).zip(script.split_inclusive('\n')) {
        let is_code = document_end.is_none() && !line.trim_start().starts_with('#');
        document_end = document_end.filter(|end| *end != line.trim());
        let mut new = line.to_owned();
        for (path, variable) in INSTALLED.into_iter().filter(|_| is_code) {
            let ends: Vec<usize> = places(&new, path).collect();
            for at in ends.into_iter().rev().filter(|at| !line.contains('\'') || !is_quoted(line, *at)) {
                new.replace_range(at..at + path.len(), variable);
            }
        }
        if new != line {
            remarks.push((number, Outcome::Adapted, relocated_line()));
        }
        if let Some((_, rest)) = line.split_once("<<").filter(|(_, rest)| is_code && !rest.starts_with('<')) {
            let word = rest.trim_start_matches(['-', ' ']).split_whitespace().next().unwrap_or_default();
            document_end =
                Some(word.trim_matches(['"', '\'', '\\'])).filter(|w| w.starts_with(char::is_alphabetic));
        }
        relocated.push_str(&new);
    }
    relocated
}

/// Where `path` stands as a whole path, or as the start of one.
fn places<'a>(line: &'a str, path: &'a str) -> impl Iterator<Item = usize> + 'a {
    let continues = |c: char| c.is_alphanumeric() || "_.".contains(c);
    line.match_indices(path).map(|(at, _)| at).filter(move |at| {
        let after = &line[at + path.len()..];
        !line[..*at].ends_with(continues) && !after.starts_with(|c| continues(c) || c == '-')
    })
}

fn is_quoted(line: &str, at: usize) -> bool {
    line.bytes().take(at).filter(|byte| *byte == b'\'').count() % 2 == 1
}

/// Finds the calls in the scripts of one module.
pub(super) struct Scanner<'a> {
    /// The name of the module in Farm.
    module: &'a str,
    /// Its name in SafeKit.
    old_name: &'a str,
    /// The variables that hold the command, each with its `$`.
    aliases: BTreeSet<String>,
    /// The resources of its checkers and processes.
    pub(super) resources: BTreeSet<String>,
}

impl<'a> Scanner<'a> {
    pub(super) fn new(module: &'a str, old_name: &'a str) -> Self {
        Self { module, old_name, aliases: BTreeSet::new(), resources: BTreeSet::new() }
    }

    /// Remembers a variable if it holds the command.
    pub(super) fn learn_variable(&mut self, name: &str, value: &str) {
        if value == "safekit" || is_command(value) {
            self.aliases.insert(format!("${name}"));
        }
    }

    /// One script can use the variables of another, which it includes.
    pub(super) fn learn_script(&mut self, script: &str) {
        for word in script.lines().flat_map(words) {
            if let Some((name, value)) = word.split_once('=') {
                self.learn_variable(name, value);
            }
        }
    }

    pub(super) fn scan(&self, script: &str, remarks: &mut Vec<Remark>) {
        let reads_variables = script.contains("xpathGet");
        let (mut numbers, mut all) = (Vec::<u32>::new(), Vec::new());
        for (number, line) in (1..).zip(script.lines()) {
            let words = words(line);
            remarks.extend(of_line(&words).into_iter().map(|(outcome, text)| (number, outcome, text)));
            all.extend(words);
            numbers.resize(all.len(), number);
        }
        let all: Vec<&str> = all.iter().map(String::as_str).collect();
        let mut start = 0;
        for command in all.split(|word| *word == ";") {
            for (at, (outcome, text)) in self.command(command, reads_variables) {
                remarks.push((numbers[start + at], outcome, text));
            }
            start += command.len() + 1;
        }
    }

    /// The findings in one command, each with the index of its word.
    fn command(&self, words: &[&str], reads_variables: bool) -> Vec<(usize, (Outcome, Fact))> {
        let first = words.iter().position(|word| !BEFORE.contains(word) && !word.contains('='));
        let program = first.and_then(|at| words[at].rsplit('/').next()).unwrap_or_default();
        let of_word = |at: usize, word: &str| {
            let (previous, rest) = (words[..at].last().copied().unwrap_or_default(), &words[at + 1..]);
            let begins = Some(at) == first || RUNNERS.contains(&program);
            let is_name = begins && (word == "safekit" || self.aliases.contains(word));
            let value = word.rsplit('=').next().unwrap_or(word);
            if NAMING.contains(&previous) {
                self.path(value, reads_variables)
            } else if is_name || is_command(value) {
                self.call(rest)
            } else if word.rsplit('/').next() == Some("xpathGet") && !is_variable_query(rest) {
                missing(&format!("xpathGet {}", rest.first()?))
            } else if word.rsplit('/').next() == Some("gencron") && rest.first() == Some(&"add") {
                let text = fact!(
                    "import_cron",
                    "gencron does not enable the entries that SafeKit has disabled; after SafeKit has stopped, enable them once on each server with crontab -e"
                );
                Some((Outcome::Adapted, text))
            } else {
                self.path(value, reads_variables)
            }
        };
        words.iter().enumerate().filter_map(|(at, word)| Some((at, of_word(at, word)?))).collect()
    }

    /// A call of the command, by the words behind it.
    fn call(&self, rest: &[&str]) -> Option<(Outcome, Fact)> {
        let words = &rest[..rest.len().min(32)];
        let verb_at = if words.first() == Some(&"-m") { 2 } else { 0 };
        let (verb, next) = (*words.get(verb_at)?, words.get(verb_at + 1).copied().unwrap_or_default());
        let option = |name: &str| {
            let value = words.windows(2).find(|pair| pair[0] == name).map(|pair| pair[1]);
            value.filter(|value| !value.contains('$'))
        };
        let other = option("-m").filter(|name| *name != self.old_name && module_name(name) != self.module);
        let is_readable = |name: &str| name == "state.local" || self.resources.contains(&legal(name));
        let unknown =
            option("-r").filter(|name| !name.starts_with("custom.") && (verb == "set" || !is_readable(name)));
        let adapted = |text| Some((Outcome::Adapted, text));
        match verb {
            _ if verb.starts_with('$') => adapted(fact!(
                "import_computed",
                "the subcommand of safekit is in a variable; check that the page Coming from SafeKit lists it"
            )),
            // This is not a call.
            _ if verb.contains('=') || !verb.starts_with(|c: char| c.is_ascii_alphabetic() || c == '-') => {
                None
            }
            "-r" if HELPERS.contains(&next) || next.starts_with(['/', '$']) => None,
            "-r" => missing(&format!("safekit -r {next}")),
            "errd" if next == "list" => missing("safekit errd list"),
            "get" | "set" if unknown.is_some() => missing(&format!("safekit {verb} -r {}", unknown?)),
            "get" | "set" | "incloop" | "checkloop" | "resetloop" | "errd" | "checker"
                if other.is_some() && option("-r") != Some("state.local") =>
            {
                missing(&format!("safekit {verb} -m {}", other?))
            }
            _ if !VERBS.contains(&verb) => missing(&format!("safekit {verb}")),
            "state" | "level" | "log" if !words.contains(&"-lq") => adapted(fact!(
                "import_other_output",
                "safekit {verb} prints another text; check what the script does with it",
                verb
            )),
            _ => adapted(fact!(
                "import_other_module",
                "this acts on the module {module}; import it under that name",
                module = module_name(other?)
            )),
        }
    }

    /// A word that may name a file of SafeKit.
    fn path(&self, word: &str, reads_variables: bool) -> Option<(Outcome, Fact)> {
        let helper = word.strip_prefix("$SAFEBIN/").or_else(|| word.strip_prefix("$SAFE/private/bin/"));
        let module = MODULES.iter().find_map(|modules| word.strip_prefix(modules)?.split('/').next());
        let is_provided = match (helper, module, word.strip_prefix("$SAFE/")) {
            (Some(helper), ..) => helper.is_empty() || HELPERS.contains(&helper),
            _ if word.ends_with("/userconfig.xml") || word.ends_with("/safeconf.xml") => reads_variables,
            // Each module has its own copy of these directories.
            (None, Some(module), _) => module == self.old_name || module.starts_with('$'),
            (None, None, Some(below)) => {
                below.is_empty()
                    || ["safekit", "private/bin", "var", ":"].iter().any(|p| below.starts_with(p))
            }
            (None, None, None) => true,
        };
        if is_provided { None } else { missing(word) }
    }

    /// Replaces the directories of a default installation in a value that a program gets, if it finds the same files then.
    pub(super) fn relocate_value(&self, value: &mut Value) -> Option<(Outcome, Fact)> {
        let (mut text, mut variables) = (value.plain.clone(), value.variables.clone());
        for (path, variable) in INSTALLED {
            let name = variable.trim_matches(['$', '{', '}']);
            let found: Vec<usize> = places(&text, path).collect();
            variables.extend(found.first().map(|_| name.to_owned()));
            for at in found.into_iter().rev() {
                text.replace_range(at..at + path.len(), &format!("%{name}%"));
            }
        }
        let as_in_script = ["SAFE", "SAFEBIN", "SAFEVAR"]
            .iter()
            .fold(text.clone(), |text, name| text.replace(&format!("%{name}%"), &format!("${name}")));
        let lost = as_in_script.split([' ', ':', '=']).find_map(|word| self.path(word, false));
        if lost.is_some() || text == value.plain {
            return lost;
        }
        *value = Value { variables, ..Value::literal(&text) };
        Some((Outcome::Adapted, relocated_line()))
    }
}

/// The words of a line, without quotation marks and comment. The word `;` ends a command.
fn words(line: &str) -> Vec<String> {
    let code = line.strip_suffix('\\').map_or_else(|| format!("{line};"), str::to_owned);
    let code = code.replace(['"', '\'', '{', '}'], "").replace([';', '(', ')', '`', '|', '&'], " ; ");
    let mut words: Vec<String> =
        code.split([' ', '\t', ',', '[', ']']).filter(|word| !word.is_empty()).map(str::to_owned).collect();
    if let Some(comment) = words.iter().position(|word| word.starts_with('#')) {
        words.truncate(comment);
        words.push(";".into());
    }
    words
}

/// Whether this is a path of the command.
fn is_command(word: &str) -> bool {
    word.ends_with("/safekit") && !INSTALLED.iter().any(|(path, _)| *path == word)
}

/// Whether the arguments of `xpathGet` ask for the value of a `<var>`.
fn is_variable_query(arguments: &[&str]) -> bool {
    matches!(arguments, [element, name, "/@value", ..] if element.ends_with("/var") && name.starts_with("@name="))
}

/// The findings that depend on a whole line.
fn of_line(words: &[String]) -> Vec<(Outcome, Fact)> {
    let mut found = Vec::new();
    let changes_user = words.iter().any(|word| ["su", "sudo", "runuser", "setpriv"].contains(&word.as_str()));
    let is_private = |word: &String| {
        word == "safekit"
            || ["$SAFEUSERBIN", "$SAFEUSERCONF", "$SAFE/", "$SAFEBIN"].iter().any(|name| word.contains(name))
    };
    if changes_user && words.iter().any(is_private) {
        let text = fact!(
            "import_other_user",
            "only root can read the module's files and call safekit; for another user, copy the file, or write files = \"public\""
        );
        found.push((Outcome::Adapted, text));
    }
    if let Some((path, variable)) =
        INSTALLED.iter().find(|(p, _)| words.iter().any(|w| places(w, p).count() > 0))
    {
        let advice = fact!("import_advice_variable", "use {variable} instead", variable);
        found.push((Outcome::LeftOut, advice::unsupported(path, advice)));
    }
    found
}

fn missing(what: &str) -> Option<(Outcome, Fact)> {
    let advice =
        fact!("import_advice_command", "remove it, or use farmctl as the page Coming from SafeKit shows");
    Some((Outcome::LeftOut, advice::unsupported(what, advice)))
}

fn relocated_line() -> Fact {
    fact!("import_relocated", "the directory of SafeKit is replaced by its variable in this line")
}
