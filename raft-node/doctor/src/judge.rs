//! What facts about one node mean. Pure.

mod links;
mod machine;
mod network;

use farm_core::fact;

use crate::{Facts, Finding, Level};

/// Everything that is to be said, the worst first.
#[must_use]
pub fn judge(facts: &Facts) -> Vec<Finding> {
    let filter = machine::OF_THE_FILTER.iter().filter(|_| facts.serves);
    let machine = filter.chain(&machine::CHECKS).flat_map(|check| check(facts));
    let links = facts.links.iter().flat_map(|link| links::judge(link, facts));
    let mut findings: Vec<Finding> = machine.chain(links).chain(network::judge(facts)).collect();
    // In the order of the checks where they are equally bad.
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.level));
    findings
}

/// The warning for a module that does not say who may read its files.
#[must_use]
pub fn readable_module(name: &str) -> Finding {
    let fact = fact!(
        "doctor_files_readable",
        "every user of this server can read the files of {name}, and any passwords in them",
        name
    );
    let remedy = fact!(
        "doctor_set_files",
        "set files = \"private\" (or \"public\") at the top of module.toml, then apply and restart the module"
    );
    Finding::new("module_files", Level::Warning, name, fact, remedy)
}

#[cfg(test)]
mod tests;
