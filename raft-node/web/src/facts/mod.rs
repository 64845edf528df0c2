//! What the daemon reports, in the reader's language.
//!
//! The daemon sends an English sentence, usually with a code and values. English pages show that sentence, and French pages write
//! their own from the code. Text without a translation is marked: it is quoted, or shown below the meaning of the problem.

mod conditions;
#[cfg(test)]
mod facts_test;
mod french;

pub(crate) use conditions::{condition, headline, node_state};
use farm_proto::v1;

use crate::language::Language;
use crate::problem::Problem;

/// The programs that the daemon suggests as a next step.
const PROGRAMS: &[&str] = &[
    "adjtimex",
    "apt",
    "bpftool",
    "cat",
    "chmod",
    "df",
    "dmesg",
    "dnf",
    "drbdsetup",
    "du",
    "ethtool",
    "farmctl",
    "farmd",
    "firewall-cmd",
    "free",
    "fuser",
    "groupadd",
    "groupmod",
    "ip",
    "iptables-legacy",
    "journalctl",
    "ls",
    "mkdir",
    "modinfo",
    "mv",
    "nft",
    "ping",
    "realpath",
    "scp",
    "ss",
    "sysctl",
    "systemctl",
    "ufw",
    "uname",
    "useradd",
    "usermod",
];
/// A sentence without a code may begin with a name, so only these first words get a capital.
const OPENINGS: [&str; 11] =
    ["a", "an", "cannot", "it", "no", "only", "the", "there", "this", "without", "you"];

/// What was observed, and what to do about it.
#[derive(Default, Debug)]
pub(crate) struct Fact {
    pub(crate) text: String,
    /// A command or an instruction. It may be empty.
    pub(crate) remedy: String,
    /// The lines that have no translation. It is empty on English pages.
    pub(crate) english: String,
}

impl Fact {
    /// `meaning` is the French text that is shown if the sentence has no translation.
    fn new(language: Language, text: &str, coded: Option<&v1::Fact>, meaning: &str) -> Self {
        let (text, english) = match translate(language, text, coded) {
            Some(sentence) => (capitalize_translation(&sentence, text, coded), String::new()),
            None => (uppercase_first(&language.fill(meaning, &[])), with_full_stop(capitalize(text, coded))),
        };
        Self { text: with_full_stop(text), english, ..Self::default() }
    }

    fn with_remedy(mut self, language: Language, remedy: &str, coded: Option<&v1::Fact>) -> Self {
        if coded.is_none() && (remedy.is_empty() || is_command(remedy)) {
            return Self { remedy: remedy.into(), ..self };
        }
        match translate(language, remedy, coded) {
            Some(translated) => self.remedy = translated,
            None => self.english = format!("{}\nNext step: {remedy}", self.english).trim_start().into(),
        }
        self
    }
}

pub(crate) fn problem(language: Language, problem: &Problem) -> Fact {
    let meaning = french::PROBLEMS.get(&*problem.code).unwrap_or(&"la demande a échoué");
    Fact::new(language, &problem.fact, problem.details.coded_fact.as_ref(), meaning).with_remedy(
        language,
        &problem.remedy,
        None,
    )
}

/// An error in a file of a module. It has no code if it comes from the TOML parser or from a shell.
pub(crate) fn finding(language: Language, finding: &v1::Finding) -> Fact {
    Fact::new(language, &finding.fact, finding.coded_fact.as_ref(), "le fichier contient une erreur")
        .with_remedy(language, &finding.remedy, finding.coded_remedy.as_ref())
}

/// Without a translation, the French text names what was examined.
pub(crate) fn doctor(language: Language, finding: &v1::DoctorFinding) -> Fact {
    let subject = french::DOCTOR.get(&*finding.check).unwrap_or(&"autre vérification");
    Fact::new(language, &finding.fact, finding.coded_fact.as_ref(), subject).with_remedy(
        language,
        &finding.remedy,
        finding.coded_remedy.as_ref(),
    )
}

/// What a finding of the doctor is about: a part of the machine, or a name that a user chose.
pub(crate) fn doctor_resource(language: Language, finding: &v1::DoctorFinding) -> String {
    let resource = &finding.resource;
    match (language, &*finding.check) {
        (Language::English, _) | (_, "flooding" | "module_files" | "mtu_differs" | "silent") => {
            resource.clone()
        }
        (_, "lease_port" | "mtu" | "peer_port") => resource.replace(" on ", " sur "),
        _ => french::term(resource).into(),
    }
}

pub(crate) fn recommendation(language: Language, recommendation: &v1::Recommendation) -> Fact {
    Fact::new(
        language,
        &recommendation.text,
        recommendation.coded_text.as_ref(),
        "une modification est recommandée",
    )
    .with_remedy(language, &recommendation.next, None)
}

/// An event has no code if a script or an earlier version wrote it, or if a secret was removed from it.
pub(crate) fn event(language: Language, event: &v1::Event) -> String {
    if language == Language::French && event.coded_text.is_none() && !event.text.contains("[removed]") {
        return french::quoted(&event.text);
    }
    say(language, &event.text, event.coded_text.as_ref())
}

/// A line of an application log, after its time. Only what Farm itself wrote is translated.
pub(crate) fn log_line(language: Language, line: &str) -> String {
    let (label, text) = line.split_once(": ").unwrap_or_default();
    // The notice about lost lines has the label of the script that wrote them.
    let is_own = label == "farm" || text.ends_with(" and are lost");
    let translated = is_own.then(|| translate(language, text, None)).flatten();
    translated.map_or_else(|| line.into(), |text| format!("{label}: {text}"))
}

/// A sentence that stands alone in a list or a table, without a full stop.
pub(crate) fn say(language: Language, text: &str, coded: Option<&v1::Fact>) -> String {
    capitalize_translation(&clause(language, text, coded), text, coded)
}

/// A sentence for use inside another one.
pub(crate) fn clause(language: Language, text: &str, coded: Option<&v1::Fact>) -> String {
    if coded.is_none() && is_command(text) {
        return text.into();
    }
    translate(language, text, coded).unwrap_or_else(|| french::quoted(text))
}

/// Whether a remedy is a command line, and not an instruction.
pub(crate) fn is_command(remedy: &str) -> bool {
    PROGRAMS.contains(&first_word(remedy)) && !remedy.contains(", ")
}

fn translate(language: Language, text: &str, coded: Option<&v1::Fact>) -> Option<String> {
    match language {
        Language::English => Some(text.into()),
        Language::French => coded.map_or_else(|| french::plain_sentence(text), french::sentence),
    }
}

fn first_word(text: &str) -> &str {
    text.split([' ', '\u{a0}', ':', ',', ';']).next().unwrap_or_default()
}

/// Names, paths and commands keep their spelling.
fn capitalize(sentence: &str, coded: Option<&v1::Fact>) -> String {
    let word = first_word(sentence);
    let is_verbatim = |value: &v1::FactValue| value.code.is_empty() && first_word(&value.text) == word;
    let is_prose = coded.map_or(OPENINGS.contains(&word), |fact| {
        !word.contains(['/', '_', '.']) && !PROGRAMS.contains(&word) && !fact.values.iter().any(is_verbatim)
    });
    if is_prose { uppercase_first(sentence) } else { sentence.into() }
}

/// Without a code, the first word is no name if the English sentence lacks it.
fn capitalize_translation(sentence: &str, english: &str, coded: Option<&v1::Fact>) -> String {
    let is_french =
        coded.is_none() && !english.split(' ').any(|word| first_word(word) == first_word(sentence));
    if is_french { uppercase_first(sentence) } else { capitalize(sentence, coded) }
}

fn uppercase_first(text: &str) -> String {
    let mut rest = text.chars();
    rest.next().into_iter().flat_map(char::to_uppercase).chain(rest).collect()
}

/// Adds none after a command or the output of a program, where it would be taken for a part of them.
fn with_full_stop(mut sentence: String) -> String {
    let last_clause = sentence.rsplit([';', ')']).next().unwrap_or_default();
    let has_command = ["farmctl ", "systemctl ", "farmd --"].iter().any(|start| last_clause.contains(start));
    if !has_command
        && !sentence.contains('\n')
        && sentence.ends_with(|c: char| c.is_alphanumeric() || ")\"»".contains(c))
    {
        sentence.push('.');
    }
    sentence
}
