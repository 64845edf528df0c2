//! In which direction the parts of the daemon import each other.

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
    let Some(path) = source.path.strip_prefix(FOLDER).and_then(|path| path.strip_suffix(".rs")) else {
        return Vec::new();
    };
    let modules: Vec<&str> = path.split('/').filter(|module| *module != "mod").collect();
    let code: Vec<&str> = source.lines.iter().map(|l| l.split("//").next().unwrap_or_default()).collect();
    let text = code.join("\n");
    let line = |at: usize| text[..at].matches('\n').count();
    let mut found = Vec::new();
    for (at, _) in text.match_indices("crate::").chain(text.match_indices("super::")) {
        if text[..at].ends_with("::") {
            continue;
        }
        let path = text[at..].trim_start_matches("super::");
        let climbed = (text.len() - at - path.len()) / "super::".len();
        // The tests at the end of a file are a module of their own.
        let depth = modules.len() + usize::from(line(at) > source.product());
        let path = path.strip_prefix("crate::").or((climbed == depth).then_some(path));
        let Some(path) = path else { continue };
        let start = text.len() - path.len();
        let heads = heads(path).into_iter().filter(|(_, to)| *to != modules[0] && !to.is_empty());
        found.extend(heads.map(|(offset, to)| Import {
            from: modules[0].to_owned(),
            to: to.to_owned(),
            line: line(start + offset) + 1,
        }));
    }
    found
}

/// Where `path` leads first, with the offset: one name, or each one of a group in braces.
fn heads(path: &str) -> Vec<(usize, &str)> {
    let word = |at: usize| {
        let rest = &path[at..];
        (at, rest.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default())
    };
    if !path.starts_with('{') {
        return vec![word(0)];
    }
    let (mut depth, mut begins, mut found) = (0, false, Vec::new());
    for (at, c) in path.char_indices() {
        match c {
            '{' => depth += 1,
            '}' => depth -= 1,
            _ => {}
        }
        if depth == 0 {
            break;
        }
        if begins && !c.is_whitespace() {
            found.push(word(at));
        }
        begins = depth == 1 && (c == ',' || at == 0 || (begins && c.is_whitespace()));
    }
    found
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
