//! The languages of the console, and how they write lists, durations and numbers.

use std::fmt::Display;

/// The language of a reader.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) enum Language {
    #[default]
    English,
    French,
}

/// Defines `Texts(Language)` with one method for each row. A row does not compile unless both languages use all its values.
///
/// ```text
/// title = "Logs", "Journaux";
/// stop(module, node) = "Stop {module} on {node}", "Arrêter {module} sur {node}";
/// errors[count](file) = "One error in {file}" | "{count} errors in {file}", "{count} erreur dans {file}" | "{count} erreurs dans {file}";
/// ```
macro_rules! texts {
    (@row $name:ident ($($value:ident),*) $english:literal, $french:literal) => {
        pub(crate) fn $name(self $(, $value: impl std::fmt::Display)*) -> String {
            let _ = (format_args!($english $(, $value = $value)*), format_args!($french $(, $value = $value)*));
            self.0.fill(self.0.pick($english, $french), &[$((stringify!($value), &$value)),*])
        }
    };
    (@row $name:ident [$count:ident] ($($value:ident),*) $one:literal $many:literal, $un:literal $plusieurs:literal) => {
        pub(crate) fn $name(self, $count: impl TryInto<u64> $(, $value: impl std::fmt::Display)*) -> String {
            let $count: u64 = $count.try_into().unwrap_or_default();
            let _ = (format_args!($one $(, $value = $value)*), format_args!($many $(, $value = $value)*));
            let _ = (format_args!($un $(, $value = $value)*), format_args!($plusieurs $(, $value = $value)*));
            let template = if self.0.is_singular($count) { self.0.pick($one, $un) } else { self.0.pick($many, $plusieurs) };
            self.0.fill(template, &[(stringify!($count), &$count) $(, (stringify!($value), &$value))*])
        }
    };
    ($($name:ident $([$count:ident])? $(($($value:ident),*))? = $($english:literal)|+, $($french:literal)|+;)*) => {
        #[derive(Clone, Copy)]
        pub(crate) struct Texts(pub(crate) $crate::language::Language);

        impl Texts {
            $($crate::language::texts!(@row $name $([$count])? ($($($value),*)?) $($english)+, $($french)+);)*
        }
    };
}
pub(crate) use texts;

impl Language {
    pub(crate) const ALL: [Self; 2] = [Self::English, Self::French];

    /// The best match for a list in the format of `Accept-Language` (RFC 9110 §12.5.4).
    pub(crate) fn preferred(list: &str) -> Option<Self> {
        let ranked = list.rsplit(',').filter_map(|entry| {
            let (range, weight) = entry.split_once(';').unwrap_or((entry, "q=1"));
            let primary = range.trim().split('-').next()?;
            let language = Self::ALL.into_iter().find(|known| known.tag().eq_ignore_ascii_case(primary))?;
            Some((language, weight.split_once('=')?.1.trim().parse::<f32>().ok().filter(|q| *q > 0.0)?))
        });
        ranked.max_by(|a, b| a.1.total_cmp(&b.1)).map(|(language, _)| language)
    }

    pub(crate) fn pick<T>(self, english: T, french: T) -> T {
        match self {
            Self::English => english,
            Self::French => french,
        }
    }

    pub(crate) fn tag(self) -> &'static str {
        self.pick("en", "fr")
    }

    pub(crate) fn is_singular(self, count: u64) -> bool {
        self.pick(count == 1, count <= 1)
    }

    /// Replaces each `{name}` by its value. French punctuation gets no-break spaces, but values stay as they are.
    pub(crate) fn fill(self, template: &str, values: &[(&str, &dyn Display)]) -> String {
        let mut template = template.to_owned();
        if self == Self::French {
            for spaced in [" :", " ;", " ?", " !", " »", "« ", " %"] {
                template = template.replace(spaced, &spaced.replace(' ', "\u{a0}"));
            }
        }
        let mut parts = template.split('{');
        let start = parts.next().unwrap_or_default().to_owned();
        parts.fold(start, |text, part| {
            let filled = part.split_once('}').and_then(|(name, rest)| {
                values.iter().find(|(known, _)| *known == name).map(|(_, value)| format!("{value}{rest}"))
            });
            text + &filled.unwrap_or_else(|| format!("{{{part}"))
        })
    }

    /// "a, b and c".
    pub(crate) fn list(self, items: impl IntoIterator<Item = impl Display>) -> String {
        let mut items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
        let last = items.pop().unwrap_or_default();
        if items.is_empty() {
            last
        } else {
            format!("{} {} {last}", items.join(", "), self.pick("and", "et"))
        }
    }

    /// An English number with its unit: `1.5 GiB` is `1,5 Gio` in French.
    pub(crate) fn quantity(self, english: &str) -> String {
        let english = english.replace(' ', "\u{a0}");
        let french = english.replace('.', ",").replace('B', "o");
        self.pick(english, french)
    }

    /// A duration, rounded down to one unit.
    pub(crate) fn duration(self, ms: u64) -> String {
        let (number, unit) = match ms / 1000 {
            0 => (ms, "ms"),
            seconds @ 1..120 => (seconds, "s"),
            seconds @ 120..7200 => (seconds / 60, "min"),
            seconds @ 7200..172_800 => (seconds / 3600, "h"),
            seconds => (seconds / 86_400, self.pick("days", "jours")),
        };
        format!("{number}\u{a0}{unit}")
    }
}

#[cfg(test)]
mod tests {
    use super::Language::{self, English, French};

    texts! {
        errors[count](file) = "{file}: one error" | "{file}: {count} errors", "{file} : {count} erreur" | "{file} : {count} erreurs";
    }

    #[test]
    fn plurals_and_punctuation_follow_the_language_and_values_stay_unchanged() {
        assert_eq!(Texts(English).errors(0, "a"), "a: 0 errors");
        assert_eq!(Texts(English).errors(1, "a"), "a: one error");
        assert_eq!(Texts(French).errors(0, "{count} ?"), "{count} ?\u{a0}: 0 erreur");
        assert_eq!(French.list(["a", "b", "c"]), "a, b et c");
    }

    #[test]
    fn the_highest_weight_wins_and_then_the_first_entry() {
        for (list, expected) in [
            ("FR-ca,en", Some(French)),
            ("de, en;q=0.5, fr; q=0.8", Some(French)),
            ("en-US,fr;q=0.9", Some(English)),
            ("fr;q=0,fry,*,;,en;q=x", None),
        ] {
            assert_eq!(Language::preferred(list), expected, "{list}");
        }
    }
}
