//! Finds what a script uses of SafeKit, and `bin/safekit` does not provide.

use std::collections::BTreeSet;

use farm_core::{Fact, fact};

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
            let text = fact!(
                "import_relocated",
                "the directory of SafeKit is replaced by its variable in this line"
            );
            remarks.push((number, Outcome::Adapted, text));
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

/// Scans a script of the module with the name `own` in Farm.
pub(super) fn scan(script: &str, own: &str, remarks: &mut Vec<Remark>) {
    // Variables that hold the path of the command.
    let mut aliases = BTreeSet::new();
    let reads_variables = script.contains("xpathGet");
    for (number, line) in (1..).zip(script.lines()) {
        let code = line.replace(['"', '\'', '{', '}'], "").replace([';', '(', '`', '|', '&'], " ; ");
        let words = code.split([' ', '\t', ')', ',', '[', ']']).filter(|word| !word.is_empty());
        let words: Vec<&str> = words.take_while(|word| !word.starts_with('#')).collect();
        let mut found = Vec::new();
        for (at, word) in words.iter().enumerate() {
            let begins = at == 0 || BEFORE.contains(&words[at - 1]);
            let is_tested = at > 0 && ["-x", "-f", "-e", "-d", "cd"].contains(&words[at - 1]);
            let is_command = word.ends_with("/safekit") && !INSTALLED.iter().any(|(path, _)| path == word);
            match word.split_once('=') {
                Some((name, _)) if is_command => drop(aliases.insert(format!("${name}"))),
                None if !is_tested
                    && (is_command || aliases.contains(*word) || (begins && *word == "safekit")) =>
                {
                    found.extend(call(&words[at + 1..], own));
                }
                _ => found.extend(path(word, reads_variables)),
            }
        }
        let changes_user = words.iter().any(|word| ["su", "sudo", "runuser", "setpriv"].contains(word));
        if changes_user && ["$SAFEUSERBIN", "$SAFEUSERCONF", "$SAFE/"].iter().any(|name| code.contains(name))
        {
            found.push((Outcome::Adapted, fact!(
                "import_other_user",
                "only root can read the module's files and call safekit; for another user, copy the file, or write files = \"public\""
            )));
        }
        if let Some((path, variable)) =
            INSTALLED.iter().find(|(p, _)| words.iter().any(|w| places(w, p).count() > 0))
        {
            let advice = fact!("import_advice_variable", "use {variable} instead", variable);
            found.push((Outcome::LeftOut, advice::unsupported(path, advice)));
        }
        remarks.extend(found.into_iter().map(|(outcome, text)| (number, outcome, text)));
    }
}

fn missing(what: &str) -> Option<(Outcome, Fact)> {
    let advice =
        fact!("import_advice_command", "remove it, or use farmctl as the page Coming from SafeKit shows");
    Some((Outcome::LeftOut, advice::unsupported(what, advice)))
}

/// A call of the command, by the words behind it.
fn call(rest: &[&str], own: &str) -> Option<(Outcome, Fact)> {
    let words: Vec<&str> = rest.iter().copied().take_while(|word| *word != ";").take(32).collect();
    let verb_at = if words.first() == Some(&"-m") { 2 } else { 0 };
    let (verb, next) = (*words.get(verb_at)?, words.get(verb_at + 1).copied().unwrap_or_default());
    let module = words.windows(2).find(|pair| pair[0] == "-m").map(|pair| pair[1]);
    let other = module.filter(|name| !name.contains('$')).map(module_name).filter(|name| name != own);
    match verb {
        // Its value is not known, or this is not a call.
        _ if !verb.starts_with(|c: char| c.is_ascii_alphabetic() || c == '-') => None,
        "-r" if HELPERS.contains(&next) || next.starts_with(['/', '$']) => None,
        "-r" => missing(&format!("safekit -r {next}")),
        "errd" if next == "list" => missing("safekit errd list"),
        "set" | "incloop" | "checkloop" | "resetloop" | "errd" | "checker" if other.is_some() => {
            missing(&format!("safekit {verb} -m {}", module?))
        }
        _ if !VERBS.contains(&verb) => missing(&format!("safekit {verb}")),
        "state" | "level" | "log" if !words.contains(&"-lq") => Some((
            Outcome::Adapted,
            fact!(
                "import_other_output",
                "safekit {verb} prints another text; check what the script does with it",
                verb
            ),
        )),
        _ => Some((
            Outcome::Adapted,
            fact!(
                "import_other_module",
                "this acts on the module {module}; import it under that name",
                module = other?
            ),
        )),
    }
}

/// A word that may name a file of SafeKit.
fn path(word: &str, reads_variables: bool) -> Option<(Outcome, Fact)> {
    let word = word.rsplit('=').next().unwrap_or(word);
    let helper = word.strip_prefix("$SAFEBIN/").or_else(|| word.strip_prefix("$SAFE/private/bin/"));
    let is_provided = match (helper, word.strip_prefix("$SAFE/")) {
        (Some(helper), _) => helper.is_empty() || HELPERS.contains(&helper),
        _ if word.ends_with("/userconfig.xml") || word.ends_with("/safeconf.xml") => reads_variables,
        (None, Some(below)) => {
            ["safekit", "private/bin", "modules/", "private/modules/", "var"]
                .iter()
                .any(|p| below.starts_with(p))
                || below.is_empty()
                || below.starts_with(':')
        }
        (None, None) => true,
    };
    if is_provided { None } else { missing(word) }
}
