//! The files of `farmctl` import each other in one direction.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// The code of each module without comments and tests, by its path.
type Modules = BTreeMap<String, String>;

fn read(directory: &Path, parent: &str, modules: &mut Modules) {
    for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        let module = match path.file_stem().unwrap().to_str().unwrap() {
            "lib" | "mod" => parent.to_owned(),
            name => format!("{parent}::{name}"),
        };
        if path.is_dir() {
            read(&path, &module, modules);
        } else {
            let text = fs::read_to_string(&path).unwrap();
            let product = text.split("#[cfg(test)]\nmod ").next().unwrap().lines();
            modules.insert(module, product.filter(|line| !line.trim_start().starts_with("//")).collect());
        }
    }
}

/// Every path in `code`, with the groups in braces expanded.
fn paths(code: &str) -> Vec<String> {
    let (mut groups, mut path, mut found) = (vec![String::new()], String::new(), Vec::new());
    for c in code.chars() {
        if c.is_alphanumeric() || c == '_' || c == ':' {
            path.push(c);
            continue;
        }
        let whole = groups.last().unwrap().clone() + &path;
        match c {
            '{' if path.ends_with("::") => groups.push(whole),
            _ if !path.is_empty() => found.push(whole),
            _ => {}
        }
        if c == '}' && groups.len() > 1 {
            groups.pop();
        }
        path.clear();
    }
    found
}

/// The modules that `from` uses. A folder that is imported by its name counts with all its files.
fn imports<'a>(from: &str, modules: &'a Modules) -> BTreeSet<&'a str> {
    let mut found = BTreeSet::new();
    for path in
        paths(&modules[from]).iter().filter(|path| path.contains("::") && !path.starts_with("crate::view"))
    {
        let mut target: Vec<&str> =
            if path.starts_with("crate::") { Vec::new() } else { from.split("::").collect() };
        for part in path.split("::").filter(|part| *part != "self") {
            if part == "super" { target.truncate(target.len() - 1) } else { target.push(part) }
        }
        let mut outward = (1..=target.len()).rev().map(|length| target[..length].join("::"));
        found.extend(
            outward.find_map(|module| modules.get_key_value(&module)).map(|(module, _)| module.as_str()),
        );
        let folder = target.join("::") + "::";
        found.extend(modules.keys().filter(|module| module.starts_with(&folder)).map(String::as_str));
    }
    found.remove(from);
    found
}

/// The modules that are in a circle, or import one.
fn in_circles(modules: &Modules) -> Vec<&str> {
    let mut left: BTreeMap<&str, _> =
        modules.keys().map(|module| (module.as_str(), imports(module, modules))).collect();
    while let Some(&lowest) =
        left.keys().find(|module| left[*module].iter().all(|used| !left.contains_key(used)))
    {
        left.remove(lowest);
    }
    left.into_keys().collect()
}

#[test]
fn no_files_import_each_other_in_a_circle() {
    let mut modules = Modules::new();
    read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), "crate", &mut modules);
    assert_eq!(in_circles(&modules), [""; 0]);

    for (module, planted) in [
        ("crate::client", "use crate::{exit::{self, Exit}, args::Cli};"),
        ("crate::cmd::setup", "fn f() { crate::args::command(); }"),
        ("crate::cmd::drain", "use super::{done, node};"),
        ("crate::render::table", "use super::event;"),
    ] {
        let mut modules = modules.clone();
        modules.get_mut(module).unwrap().push_str(planted);
        assert!(in_circles(&modules).contains(&module), "{planted}");
    }
}
