//! The part of XML that `userconfig.xml` uses: elements, attributes, and the text of `<failover>`. No declared entity is
//! expanded, because a few nested ones can fill the memory.

use std::collections::{BTreeMap, BTreeSet};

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
    pub(super) attributes: BTreeMap<String, Value>,
    /// The text of `<failover>`: each CDATA section, and each piece of text between them.
    pub(super) sections: Vec<Section>,
}

pub(super) struct Section {
    /// Where it begins.
    pub(super) line: u32,
    pub(super) text: String,
    is_cdata: bool,
}

/// The value of an attribute.
#[derive(Clone, Default)]
pub(super) struct Value {
    /// With its macros replaced.
    pub(super) plain: String,
    /// In the notation of `module.toml`, where macros stay editable.
    pub(super) written: String,
    /// Each `%NAME%` in it that is not a macro.
    pub(super) variables: Vec<String>,
}

impl Value {
    pub(super) fn literal(text: &str) -> Self {
        Self { plain: text.into(), written: text.replace('%', "%%"), variables: Vec::new() }
    }
}

impl Element {
    pub(super) fn place(&self) -> (&str, &str) {
        (&self.parent, &self.name)
    }

    /// Takes an attribute with the spaces around its value.
    pub(super) fn take_exact(&mut self, attribute: &str) -> Value {
        self.attributes.remove(attribute).unwrap_or_default()
    }

    pub(super) fn take(&mut self, attribute: &str) -> Option<Value> {
        let value = self.attributes.remove(attribute)?;
        let plain = value.plain.trim();
        Some(if plain == value.plain { value } else { Value::literal(plain) })
    }

    pub(super) fn take_plain(&mut self, attribute: &str) -> String {
        self.take(attribute).unwrap_or_default().plain
    }

    /// Takes an attribute only if it is one of these words.
    pub(super) fn take_if(&mut self, attribute: &str, words: &[&'static str]) -> Option<&'static str> {
        let value = self.attributes.get(attribute)?.plain.trim();
        let word = *words.iter().find(|word| word.eq_ignore_ascii_case(value))?;
        self.attributes.remove(attribute);
        Some(word)
    }

    fn add_text(&mut self, line: u32, text: &str, is_cdata: bool) {
        match self.sections.last_mut() {
            Some(last) if !last.is_cdata && !is_cdata => last.text.push_str(text),
            _ => self.sections.push(Section { line, text: text.into(), is_cdata }),
        }
    }
}

pub(super) struct Document {
    /// In the order of the text.
    pub(super) elements: Vec<Element>,
    /// The line and the text of each reference to an entity that is not expanded.
    pub(super) references: BTreeSet<(u32, String)>,
}

/// The error has the line of the first fault.
pub(super) fn parse(text: &str) -> Result<Document, (u32, Fact)> {
    let malformed = |line| (line, fact!("import_malformed", "the XML is not well-formed"));
    // Text that was copied from a web page has no-break spaces.
    let text = text.replace('\u{a0}', " ").replace("\r\n", "\n").replace('\r', "\n");
    let mut reader = Reader::from_str(&text);
    reader.config_mut().allow_dangling_amp = true;
    let (mut elements, mut open, mut line) = (Vec::<Element>::new(), Vec::<usize>::new(), 1);
    let mut references = BTreeSet::new();
    loop {
        let start = reader.buffer_position() as usize;
        let event = reader.read_event().map_err(|_| malformed(line))?;
        let rules = open.last().copied().filter(|at| elements[*at].name == "failover");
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
                let parent = open.last().map(|at| elements[*at].name.clone()).unwrap_or_default();
                open.extend(matches!(event, Event::Start(_)).then_some(elements.len()));
                elements.push(Element { name, parent, line, attributes, sections: Vec::new() });
            }
            Event::Text(_) | Event::CData(_) | Event::GeneralRef(_) => {
                let text = match &event {
                    Event::GeneralRef(entity) => unescape(&format!("&{};", &**entity)),
                    text => (**text).to_owned(),
                };
                if let Some(at) = rules {
                    elements[at].add_text(line, &text, matches!(event, Event::CData(_)));
                }
            }
            Event::End(_) => drop(open.pop()),
            Event::Eof => {
                let unclosed = open.pop().map(|at| elements[at].line);
                return unclosed.map_or(Ok(Document { elements, references }), |line| Err(malformed(line)));
            }
            _ => {}
        }
        let read = &text.as_bytes()[start..reader.buffer_position() as usize];
        if matches!(event, Event::Start(_) | Event::Empty(_) | Event::GeneralRef(_)) {
            let unknown = unknown_references(&String::from_utf8_lossy(read));
            references.extend(unknown.into_iter().map(|reference| (line, reference)));
        }
        line += read.iter().map(|byte| u32::from(*byte == b'\n')).sum::<u32>();
    }
}

/// The library accepts any name.
fn name(name: &str) -> Option<String> {
    let is_plain = name.chars().all(|c| c.is_alphanumeric() || "_-.:".contains(c));
    (is_plain && (1..=NAME_BYTES).contains(&name.len())).then(|| name.into())
}

/// The last one of a name counts.
fn attributes(tag: &BytesStart<'_>) -> Option<BTreeMap<String, Value>> {
    let value = |text: &str| Value::literal(&unescape(&text.replace(['\n', '\t'], " ")));
    let pair = |a: Attribute<'_>| Some((name(a.key.as_ref())?, value(&a.value)));
    tag.attributes().with_checks(false).map(|attribute| pair(attribute.ok()?)).collect()
}

/// Each `&NAME;` in `text` that [`unescape`] keeps.
fn unknown_references(text: &str) -> Vec<String> {
    let names = text.split('&').skip(1).filter_map(|part| name(part.split_once(';')?.0));
    names.map(|name| format!("&{name};")).filter(|reference| unescape(reference) == *reference).collect()
}

/// Keeps an `&` that starts no known entity, because people write it in commands and URLs.
fn unescape(value: &str) -> String {
    let mut parts = value.split('&');
    let start = parts.next().unwrap_or_default().to_owned();
    parts
        .map(|part| format!("&{part}"))
        .fold(start, |text, part| text + quick_xml::escape::unescape(&part).as_deref().unwrap_or(&part))
}
