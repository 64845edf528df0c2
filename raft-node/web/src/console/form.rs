//! The values of a form or a query.

/// Limit on the number of values, which are searched one by one. The largest module has a few hundred fields.
pub(super) const VALUES_MAX: usize = 4096;

/// Names and values, in the order in which they were sent.
#[derive(Clone, Default)]
pub(crate) struct Form(Vec<(String, String)>);

impl Form {
    /// Browsers send each line break as CR LF, which would break a script. `None` if there are too many values.
    pub(crate) fn parse(encoded: &[u8]) -> Option<Self> {
        let mut pairs =
            form_urlencoded::parse(encoded).map(|(name, value)| (name, value.replace("\r\n", "\n")));
        let form = pairs.by_ref().take(VALUES_MAX).collect();
        pairs.next().is_none().then_some(form)
    }

    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.pairs().find(|(sent, _)| *sent == name).map(|(_, value)| value)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// As typed; empty if it is absent.
    pub(crate) fn value(&self, name: &str) -> String {
        self.get(name).unwrap_or_default().into()
    }

    /// The items of a list, whether commas, semicolons or spaces separate them.
    pub(crate) fn words(&self, name: &str) -> Vec<String> {
        self.value(name).replace([',', ';'], " ").split_whitespace().map(String::from).collect()
    }

    /// Without surrounding spaces, which phones add after a word.
    pub(crate) fn trimmed(&self, name: &str) -> String {
        self.get(name).unwrap_or_default().trim().into()
    }
}

impl<N: Into<String>, V: Into<String>> FromIterator<(N, V)> for Form {
    fn from_iter<T: IntoIterator<Item = (N, V)>>(pairs: T) -> Self {
        Self(pairs.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
    }
}

/// `url(&["modules", name], &[("node", node)])` is `/modules/NAME?node=NODE`, encoded. Empty values are left out.
pub(crate) fn url(segments: &[&str], query: &[(&str, &str)]) -> String {
    let encode =
        |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>().replace('+', "%20");
    let path = segments.iter().map(|segment| encode(segment)).collect::<Vec<_>>().join("/");
    let pairs = query.iter().filter(|(_, value)| !value.is_empty());
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
    if query.is_empty() { format!("/{path}") } else { format!("/{path}?{query}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_breaks_are_normalized_and_a_form_is_never_cut_short() {
        assert_eq!(Form::parse(b"script=a%0D%0Ab+").unwrap().value("script"), "a\nb ");
        assert!(Form::parse("a=1&".repeat(VALUES_MAX + 1).as_bytes()).is_none());
    }

    #[test]
    fn names_cannot_change_the_structure_of_a_url() {
        assert_eq!(
            url(&["modules", "a/b ?"], &[("node", ""), ("text", "x&y")]),
            "/modules/a%2Fb%20%3F?text=x%26y"
        );
    }
}
