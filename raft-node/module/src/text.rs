//! Texts as people save them: on Windows, in an old code page, or copied from a web page.

use farm_core::{Fact, fact};

/// What Windows-1252 has from 0x80 on, where Latin-1 has control characters.
const WINDOWS: &str = "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ";

/// The text of a file that people write: UTF-8, UTF-16 or Windows-1252, with or without a byte-order mark.
#[must_use]
pub fn text(bytes: &[u8]) -> String {
    let text: String = match unit(bytes) {
        Some(unit) => {
            let units = bytes.as_chunks::<2>().0.iter().map(|pair| unit(*pair));
            char::decode_utf16(units).map(|c| c.unwrap_or(char::REPLACEMENT_CHARACTER)).collect()
        }
        // One line may have been added by an editor that saves otherwise.
        None => bytes
            .utf8_chunks()
            .flat_map(|c| c.valid().chars().chain(c.invalid().iter().map(windows)))
            .collect(),
    };
    text.strip_prefix('\u{feff}').map(str::to_owned).unwrap_or(text)
}

/// The decoder for the text, if it is UTF-16.
fn unit(bytes: &[u8]) -> Option<fn([u8; 2]) -> u16> {
    match bytes {
        // Text contains no NUL, so a zero byte beside a letter is half of a UTF-16 unit.
        [0xff, 0xfe, ..] | [1..=0xff, 0, ..] => Some(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0xff, ..] => Some(u16::from_be_bytes),
        _ => None,
    }
}

/// The first line of a TOML text, from 1, whose code page is unknown. Words in Windows-1252 do not have three non-ASCII letters
/// in a row. Comments are ignored.
#[must_use]
pub fn unreadable_line(bytes: &[u8]) -> Option<usize> {
    let is_foreign = |line: &[u8]| {
        let code = line.split(|byte| *byte == b'#').next().unwrap_or_default();
        str::from_utf8(code).is_err() && code.split(u8::is_ascii).any(|letters| letters.len() >= 3)
    };
    let found = bytes.split(|byte| *byte == b'\n').position(is_foreign);
    found.filter(|_| unit(bytes).is_none()).map(|before| before + 1)
}

fn windows(byte: &u8) -> char {
    let special = byte.checked_sub(0x80).and_then(|at| WINDOWS.chars().nth(at.into()));
    special.unwrap_or(char::from(*byte))
}

/// What the TOML parser says about a word without quotation marks, whose type it guesses from the first character.
const UNQUOTED: [&str; 5] =
    ["invalid float", "invalid boolean", "invalid date", "invalid time", "string values must be quoted"];
/// Other messages of the TOML parser, and their wording for readers who are not programmers.
const WORDS: [(&str, &str); 3] = [
    ("invalid type: map, expected a sequence", "there may be several of these: write [[…]] around its name"),
    ("expected a sequence", "expected a list, as [\"…\"]"),
    ("expected u16", "expected a whole number from 0 to 65535, without quotation marks"),
];

/// What is wrong with a TOML text, and with which line of it, from 1; `None`: with all of it.
#[must_use]
pub fn toml_fact(text: &str, error: &toml::de::Error) -> (Option<usize>, String) {
    let (line, fact) = coded_toml_fact(text, error);
    (line, fact.text)
}

/// Like [`toml_fact`]. The parser's own messages have no code.
pub(crate) fn coded_toml_fact(text: &str, error: &toml::de::Error) -> (Option<usize>, Fact) {
    let message = error.message().replace('\n', "; ");
    let word = error.span().and_then(|span| text.get(span)).unwrap_or_default();
    let is_boolean = word.eq_ignore_ascii_case("true") || word.eq_ignore_ascii_case("false");
    let fact = if !is_boolean && UNQUOTED.iter().any(|start| message.starts_with(start)) {
        fact!("toml_unquoted", "a text needs quotation marks")
    } else {
        WORDS.iter().fold(message, |fact, (from, to)| fact.replace(from, to)).into()
    };
    // What is missing altogether is missing at 0..0.
    let part = error.span().filter(|span| *span != (0..0));
    let Some(before) = part.and_then(|part| text.get(..part.start)) else { return (None, fact) };
    let number = before.matches('\n').count();
    let lookalike = text.lines().nth(number).and_then(lookalike);
    (Some(number + 1), Fact::sequence([fact, lookalike.unwrap_or_default()]))
}

/// Names a character that only looks like one of TOML, as in lines copied from a web page or a letter.
fn lookalike(line: &str) -> Option<Fact> {
    // What follows is a comment, or a text.
    let code = line.split(['#', '"', '\'']).next()?;
    let name = |c| match c {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => Some(fact!("lookalike_space", "no-break space")),
        '\u{200b}' | '\u{feff}' => Some(fact!("lookalike_invisible", "invisible character")),
        '“' | '”' | '„' | '‟' | '«' | '»' | '‘' | '’' | '‚' => {
            Some(fact!("lookalike_quote", "typographic quotation mark"))
        }
        _ => None,
    };
    let (c, name) = code.chars().find_map(|c| Some((c, name(c)?)))?;
    Some(fact!(
        "lookalike",
        "the line has a {name} (U+{number}): type a plain one",
        name,
        number = format!("{:04X}", u32::from(c))
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_the_same_however_it_was_saved() {
        let said = "# Gerät\r\nname = \"node1\"\r\n";
        let utf16 = |unit: fn(u16) -> [u8; 2]| said.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
        let latin1: Vec<u8> = said.chars().map(|c| u8::try_from(c).unwrap()).collect();
        let (little, big) = (utf16(u16::to_le_bytes), utf16(u16::to_be_bytes));
        let marked = |mark: &[u8], bytes: &[u8]| [mark, bytes].concat();
        let files = [
            said.as_bytes().to_vec(),
            marked(b"\xef\xbb\xbf", said.as_bytes()),
            latin1,
            marked(b"\xff\xfe", &little),
            marked(b"\xfe\xff", &big),
            little,
            big,
        ];
        files.iter().for_each(|file| assert_eq!(text(file), said, "{file:?}"));
        assert_eq!(text(b""), "");
        assert_eq!(text(b"\x8010 \x96 \xfcber \x9f"), "€10 – über Ÿ");
        assert_eq!(text(b"f\xc3\xbcr \xfcber"), "für über", "in one file");
    }

    #[test]
    fn a_code_page_that_nobody_can_tell_is_found() {
        let cyrillic = b"# \xd0\xf3\xf1\xf3\nname = \"a\"\nroom = \"\xd0\xf3\xf1\xf3\"\n";
        assert_eq!(unreadable_line(cyrillic), Some(3));
        assert_eq!(unreadable_line(b"room = \"Caf\xe9 Gr\xf6\xdfe\" # \xd0\xf3\xf1\xf3\n"), None);
        assert_eq!(unreadable_line("room = \"Русу\"".as_bytes()), None);
        let utf16 = "\u{feff}Русу".encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
        assert_eq!(unreadable_line(&utf16), None);
    }

    fn fact(text: &str) -> (Option<usize>, String) {
        #[derive(serde::Deserialize, Debug)]
        struct Named {
            #[expect(dead_code, reason = "only whether it is there")]
            name: String,
        }
        toml_fact(text, &toml::from_str::<Named>(text).expect_err("a mistake"))
    }

    #[test]
    fn a_mistake_is_found_in_its_line() {
        assert_eq!(fact(""), (None, "missing field `name`".into()));
        assert_eq!(fact("# Gerät\nnam = 1\n\n"), (None, "missing field `name`".into()));
        let (line, said) = fact("# Gerät\nname =\u{a0}\"a\"\n");
        assert!(line == Some(2) && said.contains("no-break space (U+00A0)"), "{said}");
        let (line, said) = fact("a = 1\r\n\r\nname = “a”\r\n");
        assert!(line == Some(3) && said.contains("typographic quotation mark (U+201C)"), "{said}");
        let (line, said) = fact("name = 1 # “so”");
        assert!(line == Some(1) && said.ends_with("expected a string"), "{said}");
        for word in
            ["node1", "192.0.2.1", "farm", "tcp", "instant", "mirror", "30s", "/srv", "8000-8010", "10:75"]
        {
            assert_eq!(
                fact(&format!("name = {word}")),
                (Some(1), "a text needs quotation marks".into()),
                "{word}"
            );
        }
        assert_eq!(fact("name = True").1, "invalid boolean, expected `true`");
    }
}
