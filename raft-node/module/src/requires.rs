//! `requires`: the programs and files that tell whether the application is installed on a server.

use farm_core::fact;

use crate::definition::Definition;
use crate::macros;
use crate::reader::{Reader, Table};

/// Entries of the list. They are looked up while an administrator types.
const ENTRIES: usize = 16;

pub(crate) fn read<'t>(reader: &mut Reader<'t>, root: &mut Table<'t>) -> Vec<String> {
    let entries = reader.list(root, "requires", 0..=ENTRIES, "[\"nginx\", \"/opt/shop/shop.jar\"]");
    for entry in &entries {
        if !entry.value.split('|').map(str::trim).all(is_valid) {
            let fact = fact!(
                "requirement_invalid",
                "requires: {entry} is neither the name of a program nor an absolute path",
                entry = format!("{:?}", entry.value)
            );
            let remedy = fact!(
                "requirement_form",
                "write a name such as nginx, or a path that begins with /; separate alternatives with |"
            );
            reader.found.line(entry.line, fact, remedy);
        }
    }
    entries.into_iter().map(|entry| entry.value).collect()
}

fn is_valid(alternative: &str) -> bool {
    let is_program = !alternative.is_empty() && !alternative.contains(['/', ' ', '$']);
    let has_variable = variable(alternative).is_some_and(|(name, _)| macros::is_variable(name));
    !alternative.contains(char::is_control) && (is_program || has_variable || alternative.starts_with('/'))
}

/// The name of the variable at the start, and the rest.
fn variable(alternative: &str) -> Option<(&str, &str)> {
    let text = alternative.strip_prefix('$')?;
    Some(text.split_at(text.find('/').unwrap_or(text.len())))
}

impl Definition {
    /// The alternatives of each entry of `requires`. One that begins with a variable is left out if that is empty. Otherwise
    /// it is the only one, because the scripts use what the user has set.
    #[must_use]
    pub fn requirements(&self) -> Vec<Vec<String>> {
        let expand = |alternative: &str| {
            let (name, rest) = variable(alternative)?;
            self.env.get(name).filter(|value| !value.is_empty()).map(|value| format!("{value}{rest}"))
        };
        let alternatives = |entry: &String| -> Vec<String> {
            let all = entry.split('|').map(str::trim);
            match all.clone().find_map(expand) {
                Some(chosen) => vec![chosen],
                None => all.filter(|alternative| variable(alternative).is_none()).map(String::from).collect(),
            }
        };
        self.requires.iter().map(alternatives).filter(|all| !all.is_empty()).collect()
    }
}

#[cfg(test)]
mod tests {
    use farm_core::id::FeatureLevel;

    use crate::{Definition, File, Files, Finding, SETTINGS};

    fn parse(requires: &str) -> Result<Definition, Vec<Finding>> {
        let text = format!("kind = \"farm\"\nrequires = {requires}\n[env]\nHOME = \"/opt/a\"\nJAVA = \"\"\n");
        Definition::parse(
            "shop",
            Files([(SETTINGS.to_owned(), File { bytes: text.into_bytes(), executable: false })].into()),
        )
    }

    #[test]
    fn variables_are_replaced_and_empty_ones_are_left_out() {
        let definition = parse(r#"["$JAVA/bin/java | java", "$HOME/a.jar", "$JAVA"]"#).unwrap();
        assert_eq!(definition.requirements(), [["java"], ["/opt/a/a.jar"]]);
        assert_eq!(definition.ensure_supported(FeatureLevel(4)).unwrap_err().code, "level_not_final");
    }

    #[test]
    fn a_variable_that_is_set_rules_out_the_other_alternatives() {
        let definition = parse(r#"["/usr/share/a.jar | $HOME/a.jar | a"]"#).unwrap();
        assert_eq!(definition.requirements(), [["/opt/a/a.jar"]]);
    }

    #[test]
    fn a_relative_path_a_command_line_and_an_empty_alternative_are_refused() {
        for wrong in ["bin/run", "nginx -t", "nginx |", "${HOME}/a"] {
            assert_eq!(
                parse(&format!("{wrong:?}")).unwrap_err()[0].fact.code,
                "requirement_invalid",
                "{wrong}"
            );
        }
    }
}
