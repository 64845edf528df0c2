//! Generates parts of the documents, between `<!-- NAME:begin -->` and `<!-- NAME:end -->`, and the plot.

mod configuration;
mod long_tests;

use std::collections::BTreeMap;
use std::fs::read_to_string;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::bench::Report;
use crate::splits;

/// A page of the documentation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// Where it is.
    pub path: PathBuf,
    /// What it says.
    pub text: String,
    /// What it should say, with the results that are there.
    pub rendered: String,
}

/// The pages with results under `root`, the root of the source tree.
///
/// # Errors
/// A result or a page cannot be read, or a page lacks a block.
pub fn pages(root: &Path) -> Result<Vec<Page>> {
    let read = |name: &str| read_to_string(root.join(name)).with_context(|| name.to_owned());
    let page = |name: &str, blocks: &[(&str, String)]| -> Result<Page> {
        let text = read(name)?;
        let rendered =
            blocks.iter().try_fold(text.clone(), |page, (block, body)| replace(&page, block, body));
        Ok(Page { path: root.join(name), text, rendered: rendered.with_context(|| name.to_owned())? })
    };
    let report = Report::read(&root.join("docs/bench.json"))?;
    let splits = splits::read(&root.join("docs/splits.json"))?;
    let long_tests = long_tests::table(&read("docs/long-tests.toml")?).context("docs/long-tests.toml")?;
    let plot = root.join("docs/failover.svg");
    Ok(vec![
        page("README.md", &[("headlines", report.headlines()?)])?,
        page("docs/figures.md", &report.excerpts()?)?,
        page("docs/splits.md", &[("splits", splits::table(&splits))])?,
        page("docs/long-tests.md", &[("results", long_tests)])?,
        page(
            "docs/operate/configuration.md",
            &[("keys", configuration::reference(&read("conf/farmd.toml")?))],
        )?,
        page("docs/adr/README.md", &[("index", decisions(&root.join("docs/adr"))?)])?,
        Page { text: read_to_string(&plot).unwrap_or_default(), rendered: report.plot()?, path: plot },
    ])
}

/// Brings the pages under `root` up to date.
///
/// # Errors
/// As [`pages`], or a page cannot be written.
pub fn write(root: &Path) -> Result<()> {
    for page in pages(root)?.iter().filter(|page| page.text != page.rendered) {
        std::fs::write(&page.path, &page.rendered).with_context(|| page.path.display().to_string())?;
    }
    Ok(())
}

/// The index of the decision records in `folder`, from their titles.
fn decisions(folder: &Path) -> Result<String> {
    let mut rows = BTreeMap::new();
    for entry in folder.read_dir()? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name.starts_with(|c: char| c.is_ascii_digit()) {
            let text = read_to_string(folder.join(&name))?;
            let heading = text.lines().next().and_then(|line| line.strip_prefix("# ")?.split_once(". "));
            let (number, title) =
                heading.with_context(|| format!("{name} does not begin with # NUMBER. TITLE"))?;
            let status = if text.contains("**Status.** Superseded") { " (superseded)" } else { "" };
            let row = format!("| {number} | [{title}]({name}){status} |\n");
            rows.insert(name, row);
        }
    }
    Ok(rows.into_values().fold("| ADR | decision |\n|---|---|\n".to_owned(), |table, row| table + &row))
}

/// `page` with `body` in the block `name`.
fn replace(page: &str, name: &str, body: &str) -> Result<String> {
    let (begin, end) = (format!("<!-- {name}:begin -->\n"), format!("<!-- {name}:end -->"));
    let (before, rest) = page.split_once(&begin).with_context(|| format!("no line {}", begin.trim_end()))?;
    let (_, after) = rest.split_once(&end).with_context(|| format!("no line {end}"))?;
    Ok([before, &begin, "\n", body, "\n", &end, after].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_block_is_replaced() -> Result<()> {
        let page = "a\n<!-- x:begin -->\nold\n<!-- x:end -->\nb\n<!-- y:begin -->\n<!-- y:end -->\n";
        let replaced = replace(page, "x", "new\n")?;
        assert_eq!(
            replaced,
            "a\n<!-- x:begin -->\n\nnew\n\n<!-- x:end -->\nb\n<!-- y:begin -->\n<!-- y:end -->\n"
        );
        assert_eq!(replace(&replaced, "x", "new\n")?, replaced);
        Ok(())
    }

    #[test]
    fn a_page_without_the_block_is_an_error() {
        assert!(replace("a\n", "x", "").is_err());
        assert!(replace("<!-- x:begin -->\n", "x", "").is_err());
    }
}
