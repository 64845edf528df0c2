//! The part of XML that `userconfig.xml` uses: elements and attributes. Text is skipped, and no declared entity is expanded.

use std::collections::BTreeMap;

use farm_core::{Fact, fact};
use quick_xml::Reader;
use quick_xml::events::attributes::Attribute;
use quick_xml::events::{BytesStart, Event};

/// Limit on elements, because each one rewrites the draft. A large module has about a hundred.
const ELEMENTS: usize = 512;
/// Limit on the bytes of a name, because each child keeps a copy of its parent's name.
const NAME_BYTES: usize = 64;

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
pub(super) fn parse(text: &str) -> Result<Vec<Element>, (u32, Fact)> {
    let malformed = |line| (line, fact!("import_malformed", "the XML is not well-formed"));
    // Text that was copied from a web page has no-break spaces.
    let text = text.replace('\u{a0}', " ");
    let mut reader = Reader::from_str(&text);
    reader.config_mut().allow_dangling_amp = true;
    let (mut elements, mut open, mut line) = (Vec::new(), Vec::<(String, u32)>::new(), 1);
    loop {
        let start = reader.buffer_position() as usize;
        let event = reader.read_event().map_err(|_| malformed(line))?;
        match &event {
            Event::Start(_) | Event::Empty(_) if elements.len() == ELEMENTS => {
                return Err((
                    line,
                    fact!("import_too_long", "the file has more than {most} elements", most = ELEMENTS),
                ));
            }
            Event::Start(tag) | Event::Empty(tag) => {
                let (name, attributes) =
                    name(tag.name().as_ref()).zip(attributes(tag)).ok_or_else(|| malformed(line))?;
                let parent = open.last().map(|(name, _)| name.clone()).unwrap_or_default();
                open.extend(matches!(event, Event::Start(_)).then(|| (name.clone(), line)));
                elements.push(Element { name, parent, line, attributes });
            }
            Event::End(_) => drop(open.pop()),
            Event::Eof => return open.pop().map_or(Ok(elements), |(_, line)| Err(malformed(line))),
            _ => {}
        }
        let read = &text.as_bytes()[start..reader.buffer_position() as usize];
        line += read.iter().map(|byte| u32::from(*byte == b'\n')).sum::<u32>();
    }
}

/// The library accepts any name.
fn name(name: &str) -> Option<String> {
    let is_plain = name.chars().all(|c| c.is_alphanumeric() || "_-.:".contains(c));
    (is_plain && (1..=NAME_BYTES).contains(&name.len())).then(|| name.into())
}

/// The last one of a name counts.
fn attributes(tag: &BytesStart<'_>) -> Option<BTreeMap<String, String>> {
    let pair = |a: Attribute<'_>| Some((name(a.key.as_ref())?, unescape(&a.value)));
    tag.attributes().with_checks(false).map(|attribute| pair(attribute.ok()?)).collect()
}

/// Keeps an `&` that starts no known entity, because people write it in commands and URLs.
fn unescape(value: &str) -> String {
    let mut parts = value.split('&');
    let start = parts.next().unwrap_or_default().to_owned();
    parts
        .map(|part| format!("&{part}"))
        .fold(start, |text, part| text + quick_xml::escape::unescape(&part).as_deref().unwrap_or(&part))
}
