//! What the daemon reports, in the reader's language.
//!
//! The daemon sends an English sentence, usually with a code and values. English pages show that sentence, and French pages write
//! their own from the code. Text without a translation is marked: it is quoted, or shown below the meaning of the problem.

mod browser;
mod conditions;
#[cfg(test)]
mod facts_test;
mod french;

pub(crate) use browser::without_colours;
pub(crate) use conditions::{condition, headline, node_state};
use farm_proto::v1;

use crate::language::Language;
use crate::problem::Problem;

/// These names keep their spelling at the start of a sentence.
const PROGRAMS: [&str; 4] = ["farmctl", "farmd", "nft", "systemd"];

/// What was observed, and what to do about it.
#[derive(Default, Debug)]
pub(crate) struct Fact {
    pub(crate) text: String,
    pub(crate) remedy: Option<Remedy>,
    /// The lines that have no translation. It is empty on English pages.
    pub(crate) english: String,
}

/// The next step. In a message, an instruction has a code and a command has none.
#[derive(PartialEq, Debug)]
pub(crate) enum Remedy {
    Command(String),
    Instruction(String),
}

impl Fact {
    /// `meaning` is the French text that is shown if the sentence has no translation.
    fn new(language: Language, text: &str, coded: Option<&v1::Fact>, meaning: &str) -> Self {
        let (text, english) = match translate(language, text, coded) {
            Some(sentence) => (capitalize(&sentence, coded), String::new()),
            None => (uppercase_first(&language.fill(meaning, &[])), with_full_stop(capitalize(text, coded))),
        };
        Self { text: with_full_stop(without_colours(&text)), english, ..Self::default() }
    }

    pub(crate) fn with_remedy(mut self, language: Language, remedy: &str, coded: Option<&v1::Fact>) -> Self {
        if coded.is_none() {
            return Self { remedy: (!remedy.is_empty()).then(|| Remedy::Command(remedy.into())), ..self };
        }
        let reworded = coded.and_then(|fact| browser::remedy(language, &fact.code));
        match reworded.or_else(|| translate(language, remedy, coded)) {
            Some(translated) => self.remedy = Some(Remedy::Instruction(translated)),
            None => self.english = format!("{}\nNext step: {remedy}", self.english).trim_start().into(),
        }
        self
    }
}

pub(crate) fn problem(language: Language, problem: &Problem) -> Fact {
    let meaning = french::PROBLEMS.get(&*problem.code).unwrap_or(&"la demande a échoué");
    let mut fact = Fact::new(language, &problem.fact, problem.details.coded_fact.as_ref(), meaning);
    let Some(input) =
        browser::what_to_type(language, &problem.code).filter(|_| problem.remedy.contains("farmctl"))
    else {
        return fact.with_remedy(language, &problem.remedy, problem.details.coded_remedy.as_ref());
    };
    fact.remedy = Some(Remedy::Instruction(input));
    fact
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
        _ if finding.coded_resource.is_some() => clause(language, resource, finding.coded_resource.as_ref()),
        (Language::English, _) | (_, "flooding" | "module_files" | "mtu" | "mtu_differs" | "silent") => {
            resource.clone()
        }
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
    say(language, &event.text, event.coded_text.as_ref())
}

/// A sentence that stands alone in a list or a table, without a full stop.
pub(crate) fn say(language: Language, text: &str, coded: Option<&v1::Fact>) -> String {
    capitalize(&clause(language, text, coded), coded)
}

/// A sentence for use inside another one.
pub(crate) fn clause(language: Language, text: &str, coded: Option<&v1::Fact>) -> String {
    without_colours(&translate(language, text, coded).unwrap_or_else(|| french::quoted(text)))
}

fn translate(language: Language, text: &str, coded: Option<&v1::Fact>) -> Option<String> {
    match language {
        Language::English => Some(text.into()),
        Language::French => french::sentence(coded?),
    }
}

fn first_word(text: &str) -> &str {
    text.split([' ', '\u{a0}', ':', ',', ';']).next().unwrap_or_default()
}

/// Names, paths and text without a code keep their spelling.
fn capitalize(sentence: &str, coded: Option<&v1::Fact>) -> String {
    let word = first_word(sentence);
    let is_verbatim = |value: &v1::FactValue| value.code.is_empty() && first_word(&value.text) == word;
    let is_prose = coded.is_some_and(|fact| {
        !word.contains(['/', '_', '.']) && !PROGRAMS.contains(&word) && !fact.values.iter().any(is_verbatim)
    });
    if is_prose { uppercase_first(sentence) } else { sentence.into() }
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
