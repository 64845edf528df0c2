//! Sentences for people that keep their code and values, so that the console can write them in another language.

use std::cmp::Ordering;
use std::error::Error;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::{fmt, io, iter};

/// Builds a [`Fact`] like `format!`, from a code, a sentence, and all values that the sentence names.
///
/// ```
/// let (node, cause) = ("node2", farm_core::fact!("script_killed", "{script} was killed", script = "prestart"));
/// let fact = farm_core::fact!("stopped_on", "stopped on {node}: {cause}", node, cause);
/// assert_eq!(fact, "stopped on node2: prestart was killed");
/// ```
///
/// A code stands for one sentence. A value is a name, a number, foreign text, or another fact. It is never a piece of English,
/// because that could not be translated. An error type keeps its code as a value if it has a method `to_fact`.
/// `tests/tests/suite/facts.rs` collects all sentences in `proto/facts.txt`.
#[macro_export]
macro_rules! fact {
    (@value $name:ident) => { $name };
    (@value $name:ident $value:expr) => { $value };
    ($code:literal, $sentence:literal $(, $name:ident $(= $value:expr)?)* $(,)?) => {{
        #[allow(unused_imports, reason = "a value that is a fact has its own method")]
        use $crate::fact::Verbatim as _;
        let ($($name,)*) = ($($crate::fact!(@value $name $($value)?).to_fact(),)*);
        // `concat!` keeps the sentence from capturing a variable that is not among the values.
        let text = ::std::fmt::format(format_args!(concat!($sentence) $(, $name = $name)*));
        $crate::Fact { text, code: $code.into(), values: Vec::new() }$(.with(stringify!($name), $name))*
    }};
}

/// An English sentence, or a part of one. It can be used like its text, and is compared by its text.
#[derive(Clone, Default, Eq, Debug)]
pub struct Fact {
    /// The sentence.
    pub text: String,
    /// Identifies the sentence. It is empty for text that has no translation, such as the message of another program.
    pub code: String,
    /// The values, each followed by its own values.
    pub values: Vec<FactValue>,
}

/// A value in a sentence.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct FactValue {
    /// Its name in the sentence. `cause.script` is the value `script` of the value `cause`.
    pub name: String,
    /// The value as it appears in the sentence.
    pub text: String,
    /// Its code, if it is a fact.
    pub code: String,
}

impl Fact {
    /// Text without a code: a message of the operating system or of another program, or what a user wrote.
    #[must_use]
    pub fn foreign(text: impl fmt::Display) -> Self {
        text.to_string().into()
    }

    /// The message of `error`. It keeps its code if the error only wraps a fact, as `io::Error::other(fact)` does.
    #[must_use]
    pub fn of_error(error: &(dyn Error + 'static)) -> Self {
        let mut chain = iter::successors(Some(error), |&error| match error.downcast_ref::<io::Error>() {
            Some(error) => Some(error.get_ref()?),
            None => error.source(),
        });
        let whole = Self::foreign(error);
        chain
            .find_map(|error| error.downcast_ref().filter(|inner| **inner == whole))
            .cloned()
            .unwrap_or(whole)
    }

    /// Adds a value, for [`fact!`].
    #[must_use]
    pub fn with(mut self, name: &str, Self { text, code, values }: Self) -> Self {
        self.values.push(FactValue { name: name.into(), text, code });
        let nested = |value: FactValue| FactValue { name: format!("{name}.{}", value.name), ..value };
        self.values.extend(values.into_iter().map(nested));
        self
    }

    /// Takes precedence over [`Verbatim::to_fact`] in [`fact!`], so that a fact keeps its code inside another one.
    #[must_use]
    pub fn to_fact(&self) -> Self {
        self.clone()
    }

    /// Appends `reason` after a colon, unless it is empty.
    #[must_use]
    pub fn because(self, reason: impl Into<Self>) -> Self {
        let reason: Self = reason.into();
        if reason.is_empty() { self } else { fact!("with_reason", "{state}: {reason}", state = self, reason) }
    }

    /// Joins names as in "a, b and c". The names lose their codes, so they must not be sentences.
    pub fn all_of(names: impl IntoIterator<Item = impl Into<Self>>) -> Self {
        let names: Vec<Self> = names.into_iter().map(Into::into).collect();
        let texts: Vec<&str> = names.iter().map(|name| name.text.as_str()).collect();
        match texts.as_slice() {
            [others @ .., last] if !others.is_empty() => {
                fact!("list_and", "{first} and {second}", first = others.join(", "), second = last)
            }
            _ => texts.concat().into(),
        }
    }

    /// Joins names with "or".
    pub fn one_of(names: impl IntoIterator<Item = impl Into<Self>>) -> Self {
        let join = |first: Self, second: Self| fact!("list_or", "{first} or {second}", first, second);
        join_in_halves(names.into_iter().map(Into::into).collect(), join)
    }

    /// Joins the sentences that are not empty with semicolons.
    pub fn sequence(sentences: impl IntoIterator<Item = Self>) -> Self {
        let join = |first: Self, second: Self| fact!("sequence", "{first}; {second}", first, second);
        join_in_halves(sentences.into_iter().filter(|sentence| !sentence.is_empty()).collect(), join)
    }
}

/// Keeps the nesting of a long list low, because the console does not translate deeply nested facts.
fn join_in_halves(mut items: Vec<Fact>, join: fn(Fact, Fact) -> Fact) -> Fact {
    if items.len() < 2 {
        return items.pop().unwrap_or_default();
    }
    let second = items.split_off(items.len().div_ceil(2));
    join(join_in_halves(items, join), join_in_halves(second, join))
}

/// A value that is the same in every language.
pub trait Verbatim: fmt::Display {
    /// Its text, without a code.
    fn to_fact(&self) -> Fact {
        self.to_string().into()
    }
}

impl<T: fmt::Display + ?Sized> Verbatim for T {}

impl From<String> for Fact {
    fn from(text: String) -> Self {
        Self { text, ..Self::default() }
    }
}

impl From<&String> for Fact {
    fn from(text: &String) -> Self {
        text.clone().into()
    }
}

impl From<&str> for Fact {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl Error for Fact {}

impl Deref for Fact {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for Fact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.text)
    }
}

impl PartialEq for Fact {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Ord for Fact {
    fn cmp(&self, other: &Self) -> Ordering {
        self.text.cmp(&other.text)
    }
}

impl PartialOrd for Fact {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for Fact {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.text.hash(state);
    }
}

impl PartialEq<&str> for Fact {
    fn eq(&self, text: &&str) -> bool {
        self.text == *text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_name_of_a_list_follows_and() {
        let lists = [0, 1, 2, 4].map(|count| Fact::all_of(["a", "b", "c", "d"].into_iter().take(count)));
        assert_eq!(lists, ["", "a", "a and b", "a, b, c and d"]);
        assert!(lists[3].code == "list_and" && lists[3].values.iter().all(|value| value.code.is_empty()));
    }

    #[test]
    fn a_long_list_is_not_nested_deeply() {
        let list = Fact::sequence((0..64).map(Fact::foreign));
        assert!(list.starts_with("0; 1; 2; ") && list.values.iter().all(|v| v.name.matches('.').count() < 6));
    }

    #[test]
    fn a_fact_keeps_its_code_inside_an_error() {
        let wrapped = io::Error::other(io::Error::other(fact!("killed", "it was killed")));
        assert_eq!(Fact::of_error(&wrapped).code, "killed");
        let foreign = Fact::of_error(&io::Error::other("it was killed"));
        assert_eq!([foreign.text, foreign.code], ["it was killed", ""]);
    }

    #[test]
    fn a_fact_inside_another_keeps_its_code_and_values() {
        let cause = &fact!("killed", "{script} was killed", script = "{node}");
        let fact = fact!("stopped", "stopped on {node}: {cause}", node = 2, cause);
        assert_eq!(fact, "stopped on 2: {node} was killed");
        let values: Vec<_> = fact.values.iter().map(|v| [&*v.name, &*v.text, &*v.code]).collect();
        let cause = ["cause", "{node} was killed", "killed"];
        assert_eq!(values, [["node", "2", ""], cause, ["cause.script", "{node}", ""]]);
    }
}
