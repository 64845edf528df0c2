//! The part of XML that `userconfig.xml` uses: elements and attributes. Text is skipped, and no declared entity is expanded.

use std::collections::BTreeMap;

use farm_core::{Fact, fact};

/// Limit on elements, because each one rewrites the draft. A large module has about a hundred.
const ELEMENTS: usize = 512;
/// The beginning and the end of what is not an element.
const SKIPPED: [(&str, &str); 4] = [("!--", "-->"), ("![CDATA[", "]]>"), ("?", "?>"), ("!", ">")];

#[derive(Default)]
pub(super) struct Element {
    pub(super) name: String,
    /// The name of the element around it.
    pub(super) parent: String,
    pub(super) line: u32,
    /// The conversion removes those that it understands, and reports the rest.
    pub(super) attributes: BTreeMap<String, String>,
}

impl Element {
    pub(super) fn place(&self) -> (&str, &str) {
        (&self.parent, &self.name)
    }

    pub(super) fn take(&mut self, attribute: &str) -> Option<String> {
        self.attributes.remove(attribute)
    }

    /// Takes an attribute only if it has one of these values.
    pub(super) fn take_if(&mut self, attribute: &str, values: &[&str]) -> Option<String> {
        self.attributes.get(attribute).filter(|value| values.contains(&value.as_str()))?;
        self.take(attribute)
    }
}

/// All elements in the order of the text, or the line of the first error.
pub(super) fn parse(mut text: &str) -> Result<Vec<Element>, (u32, Fact)> {
    let malformed = |line| (line, fact!("import_malformed", "the XML is not well-formed"));
    let (mut elements, mut open) = (Vec::<Element>::new(), Vec::<(&str, u32)>::new());
    let (mut line, mut uncounted) = (1, text);
    while let Some((_, tag)) = text.split_once('<') {
        line += uncounted[..uncounted.len() - tag.len()].matches('\n').map(|_| 1).sum::<u32>();
        uncounted = tag;
        if let Some((_, end)) = SKIPPED.iter().find(|(start, _)| tag.starts_with(start)) {
            text = tag.split_once(end).ok_or_else(|| malformed(line))?.1;
        } else if let Some(closing) = tag.strip_prefix('/') {
            let expected = open.pop().map(|(name, _)| name);
            text = closing
                .split_once('>')
                .filter(|(name, _)| Some(name.trim()) == expected)
                .ok_or_else(|| malformed(line))?
                .1;
        } else if elements.len() == ELEMENTS {
            return Err((
                line,
                fact!("import_too_long", "the file has more than {most} elements", most = ELEMENTS),
            ));
        } else {
            text = tag;
            let (name, attributes) =
                name(&mut text).zip(attributes(&mut text)).ok_or_else(|| malformed(line))?;
            let parent = open.last().map_or("", |(name, _)| name).into();
            elements.push(Element { name: name.into(), parent, line, attributes });
            open.extend(text.starts_with('>').then_some((name, line)));
        }
    }
    open.pop().map_or(Ok(elements), |(_, line)| Err(malformed(line)))
}

fn name<'t>(text: &mut &'t str) -> Option<&'t str> {
    let (name, rest) = text.split_at(text.find(|c: char| !c.is_alphanumeric() && !"_-.:".contains(c))?);
    *text = rest.trim_start();
    // Limited, because each child keeps a copy of its parent's name.
    Some(name).filter(|name| (1..=64).contains(&name.len()))
}

/// Reads up to the end of the tag.
fn attributes(text: &mut &str) -> Option<BTreeMap<String, String>> {
    let mut attributes = BTreeMap::new();
    while !text.starts_with('>') && !text.starts_with("/>") {
        let name = name(text)?;
        let quoted = text.strip_prefix('=')?.trim_start();
        let (value, rest) = quoted.strip_prefix(['"', '\''])?.split_once(&quoted[..1])?;
        attributes.insert(name.into(), unescape(value));
        *text = rest.trim_start();
    }
    Some(attributes)
}

fn unescape(value: &str) -> String {
    let mut parts = value.split('&');
    let start = parts.next().unwrap_or_default().to_owned();
    parts.fold(start, |mut text, part| {
        let (first, rest) =
            part.split_once(';').and_then(|(name, rest)| Some((entity(name)?, rest))).unwrap_or(('&', part));
        text.push(first);
        text + rest
    })
}

fn entity(name: &str) -> Option<char> {
    match name {
        "amp" => Some('&'),
        "lt" => Some('<'),
        "gt" => Some('>'),
        "quot" => Some('"'),
        "apos" => Some('\''),
        _ => {
            let number = name.strip_prefix('#')?;
            char::from_u32(
                number
                    .strip_prefix('x')
                    .map_or_else(|| number.parse(), |hex| u32::from_str_radix(hex, 16))
                    .ok()?,
            )
        }
    }
}
