//! In which direction the parts of the daemon, and the files of `farmctl`, import each other.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};

use super::{Source, architecture, sources};

const FOLDER: &str = "raft-node/src/";

/// One path in the code that leads from a part of the daemon to another one.
#[derive(Debug, PartialEq, Eq)]
struct Import {
    from: String,
    to: String,
    line: usize,
}

/// The parts of the table "Parts of the daemon", each with its row.
fn rows() -> Result<BTreeMap<String, usize>> {
    let rows = architecture("## Parts of the daemon")?;
    let parts = rows.iter().enumerate().flat_map(|(row, cells)| {
        cells[0].split(", ").map(move |part| (part.trim_matches('`').to_owned(), row))
    });
    Ok(parts.collect())
}

/// What `source` imports from other parts: every path that begins at the root of the crate.
fn imports(source: &Source) -> Vec<Import> {
    let Some(own) = module_of(source, FOLDER) else { return Vec::new() };
    let import = |(line, path): (usize, String)| {
        // The tests at the end of a file are a module of their own.
        let inner = [&own[..], if line > source.product() { &["tests"] } else { &[] }].concat();
        let to = resolve(&inner, &path).first()?.to_string();
        (to != own[0]).then(|| Import { from: own[0].to_owned(), to, line })
    };
    paths(source).into_iter().filter_map(import).collect()
}

/// The path of the module of `source` in the crate with the sources in `folder`.
fn module_of<'a>(source: &'a Source, folder: &str) -> Option<Vec<&'a str>> {
    let path = source.path.strip_prefix(folder)?.strip_suffix(".rs")?;
    Some(path.split('/').filter(|module| *module != "mod").collect())
}

/// Every path in the code, with the number of its line. Groups in braces are expanded.
fn paths(source: &Source) -> Vec<(usize, String)> {
    let (mut groups, mut found) = (Vec::<String>::new(), Vec::new());
    for (index, line) in source.lines.iter().enumerate() {
        let is_end = |c: char| !(c.is_alphanumeric() || c == '_' || c == ':');
        for piece in line.split("//").next().unwrap_or_default().split_inclusive(is_end) {
            let path = piece.trim_end_matches(is_end);
            let whole = groups.last().cloned().unwrap_or_default() + path;
            if piece.ends_with("::{") {
                groups.push(whole);
            } else if !path.is_empty() && whole.contains("::") {
                found.push((index + 1, whole));
            }
            if piece.ends_with('}') {
                groups.pop();
            }
        }
    }
    found
}

/// What `path` means in the module `from`, as a path from the root of the crate.
fn resolve<'a>(from: &[&'a str], path: &'a str) -> Vec<&'a str> {
    let mut target = from.to_vec();
    for part in path.split("::") {
        match part {
            "crate" => target.clear(),
            "super" if target.is_empty() => break,
            "super" => drop(target.pop()),
            "self" => {}
            _ => target.push(part),
        }
    }
    target
}

/// The files of `farmctl` that are in a circle of imports, or import one. A folder that is imported by its name counts with all
/// its files.
fn in_circles(sources: &[Source]) -> Vec<&str> {
    let files: BTreeMap<_, _> = sources.iter().filter_map(|s| Some((module_of(s, "cli/src/")?, s))).collect();
    let imports = |(own, source): (&Vec<&str>, &Source)| {
        let mut found = BTreeSet::new();
        for (_, path) in paths(source).iter().filter(|(line, _)| *line <= source.product()) {
            let target = resolve(own, path);
            let file = (1..=target.len()).rev().find_map(|length| files.get(&target[..length]));
            let folder = files.iter().filter(|(module, _)| module.starts_with(&target)).map(|(_, file)| file);
            found.extend(file.into_iter().chain(folder).map(|file| file.path.as_str()));
        }
        found.remove(source.path.as_str());
        found
    };
    let mut left: BTreeMap<&str, _> =
        files.iter().map(|(own, s)| (s.path.as_str(), imports((own, s)))).collect();
    while let Some(&lowest) = left.keys().find(|file| left[*file].iter().all(|used| !left.contains_key(used)))
    {
        left.remove(lowest);
    }
    left.into_keys().collect()
}

#[test]
fn the_files_of_farmctl_import_in_one_direction() -> Result<()> {
    assert_eq!(in_circles(&sources(&[".rs"])?), [""; 0]);
    for (file, planted) in [
        ("cli/src/client.rs", "use crate::{exit::{self, Exit}, args::Cli};"),
        ("cli/src/cmd/setup/mod.rs", "fn f() { crate::args::command(); }"),
        ("cli/src/cmd/drain.rs", "use super::{done, node};"),
        ("cli/src/render/table.rs", "use super::event;"),
    ] {
        let mut sources = sources(&[".rs"])?;
        sources.iter_mut().find(|source| source.path == file).context(file)?.lines.insert(0, planted.into());
        ensure!(in_circles(&sources).contains(&file), "{planted}");
    }
    Ok(())
}

/// The imports that do not lead down: from, to, and every place.
fn upward() -> Result<BTreeMap<(String, String), Vec<String>>> {
    let (rows, mut upward) = (rows()?, BTreeMap::<_, Vec<String>>::new());
    let row = |part: &str| rows.get(part).with_context(|| format!("{part} is not in the table"));
    for source in &sources(&[".rs"])? {
        for Import { from, to, line } in imports(source) {
            if row(&from)? >= row(&to)? {
                let place = format!("{}:{line} imports {to}", source.path);
                upward.entry((from, to)).or_default().push(place);
            }
        }
    }
    Ok(upward)
}

#[test]
fn parts_of_the_daemon_import_only_what_stands_below_them() -> Result<()> {
    let upward = upward()?;
    ensure!(upward.is_empty(), "not below it in ARCHITECTURE.md, \"Parts of the daemon\": {upward:#?}");
    Ok(())
}

#[test]
fn the_table_has_every_part_of_the_daemon_and_no_other() -> Result<()> {
    let library =
        sources(&[".rs"])?.into_iter().find(|s| s.path == "raft-node/src/lib.rs").context("lib.rs")?;
    let modules = library.lines.iter().filter_map(|line| {
        line.trim_start_matches("pub ").strip_prefix("mod ")?.strip_suffix(';').map(str::to_owned)
    });
    assert_eq!(rows()?.into_keys().collect::<BTreeSet<_>>(), modules.collect());
    Ok(())
}

#[test]
fn an_import_is_seen_however_it_is_written() {
    let text = "use crate::{\n    api::{self, raft},\n    node,\n};\nuse super::{member, wire::x};\n\
                // crate::comment\nfn f() { crate::lease::g(); super::super::inner(); crate::peer::h() }\n\
                #[cfg(test)]\nmod tests {\n    use super::own;\n    use super::super::journal::Journal;\n}";
    let found = |path: &str| {
        let lines = text.lines().map(str::to_owned).collect();
        let mut found = imports(&Source { path: path.into(), lines });
        found.sort_by_key(|import| import.line);
        found.dedup();
        found.into_iter().map(|import| (import.to, import.line)).collect::<Vec<_>>()
    };
    let seen =
        |all: &[(&str, usize)]| all.iter().map(|(to, line)| ((*to).to_owned(), *line)).collect::<Vec<_>>();
    let absolute = [("api", 2), ("node", 3), ("lease", 7)];
    let top = [("api", 2), ("node", 3), ("member", 5), ("wire", 5), ("lease", 7), ("journal", 11)];
    assert_eq!(found("raft-node/src/peer.rs"), seen(&top));
    assert_eq!(found("raft-node/src/peer/mod.rs"), seen(&top));
    assert_eq!(found("raft-node/src/peer/deep/er.rs"), seen(&absolute));
    assert_eq!(found("cli/src/peer.rs"), []);
}
