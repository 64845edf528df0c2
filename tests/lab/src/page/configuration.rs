//! The reference of `farmd.toml`, from the comments of the example that the packages install.

use std::fmt::Write;

const HEAD: &str = "| key | default | meaning |\n|---|---|---|\n";

/// One table for each section of `example`. The comment directly above a key or a section describes it.
pub(super) fn reference(example: &str) -> String {
    let (mut page, mut comment) = (HEAD.to_owned(), Vec::new());
    for line in example.lines() {
        if let Some(text) = line.strip_prefix("# ") {
            comment.extend(text.split(' ').map(link));
            continue;
        }
        let (meaning, setting) = (std::mem::take(&mut comment).join(" "), line.trim_start_matches('#'));
        if setting.starts_with('[') {
            let _ = write!(page, "\n## `{setting}`\n\n{meaning}\n\n{HEAD}");
        } else if let Some((key, value)) = setting.split_once(" = ") {
            let _ = match value.strip_suffix("  # example").or((line == setting).then_some(value)) {
                Some(value) => writeln!(page, "| `{key}` | | {meaning} Example: `{value}` |"),
                None => writeln!(page, "| `{key}` | `{value}` | {meaning} |"),
            };
        }
    }
    page
}

/// Turns the path of a page of the manual into a link.
fn link(word: &str) -> String {
    match word.strip_prefix("docs/operate/").and_then(|page| page.split_once(".md")) {
        Some((page, rest)) => format!("[{page}.md]({page}.md){rest}"),
        None => word.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_and_examples_are_told_apart() {
        let example = "# Title\n\n# A\n# b.\na = 1\n# See docs/operate/c.md.\n#[c]\n# D.\n#d = 2\n# E.\n#e = 3  # example\n";
        let expected = format!(
            "{HEAD}| `a` | | A b. Example: `1` |\n\n## `[c]`\n\nSee [c.md](c.md).\n\n\
             {HEAD}| `d` | `2` | D. |\n| `e` | | E. Example: `3` |\n"
        );
        assert_eq!(reference(example), expected);
    }
}
