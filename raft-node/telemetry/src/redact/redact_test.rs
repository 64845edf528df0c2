use super::*;

/// One example a line. `«` and `»` enclose what must be removed, and `⏎` stands for a line end.
const SECRETS: &str = include_str!("secrets.txt");
const HARMLESS: &str = include_str!("harmless.txt");

/// Each example, and what must remain of it.
fn examples(line_end: &str) -> impl Iterator<Item = (String, String)> {
    SECRETS.lines().chain(HARMLESS.lines()).map(move |line| {
        let line = line.replace('⏎', line_end);
        let kept: Vec<&str> = line.split(['«', '»']).step_by(2).collect();
        (line.replace(['«', '»'], ""), kept.join(REMOVED))
    })
}

fn assert_all(results: impl Iterator<Item = (String, String)>) {
    let wrong: Vec<_> = results.filter(|(result, expected)| result != expected).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn secrets_are_removed_and_nothing_else() {
    assert_all(examples("\n").chain(examples("\r\n")).map(|(text, kept)| (redact(&text), kept)));
}

#[test]
fn redacting_again_changes_nothing() {
    assert_all(examples("\n").map(|(_, kept)| (redact(&kept), kept)));
}

#[test]
fn interleaved_scripts_are_redacted_separately() {
    let logged = |text: &str| -> String {
        text.lines().map(|line| format!("10:00Z start_both: {line}\n10:00Z farm: waiting\n")).collect()
    };
    assert_all(examples("\n").map(|(text, kept)| {
        let mut redactor = LogRedactor::default();
        (logged(&text).lines().map(|line| redactor.line(line) + "\n").collect(), logged(&kept))
    }));
}

#[test]
fn text_that_is_cut_anywhere_keeps_its_lines() {
    for (text, _) in examples("\n") {
        for (at, _) in text.char_indices() {
            for part in [&text[..at], &text[at..], &format!("{}€{}", &text[..at], &text[at..])] {
                assert_eq!(redact(part).lines().count(), part.lines().count(), "{part}");
            }
        }
    }
}

#[test]
fn an_excerpt_is_redacted_before_it_is_cut() {
    assert_eq!(excerpt("postgres://shop:7/Kx9abc@db/x", 99), "postgres://shop:[removed]@db/x");
    assert_eq!(excerpt("postgres://shop:hunter2hunter2@db", 25), "postgres://shop:[removed]");
}

#[test]
fn password_files_and_key_stores_are_removed_completely() {
    for (path, text) in
        [("etc/db_password.txt", "x"), (".pgpass", "x"), ("tls.key", "x"), ("shop.p12", "0\0x")]
    {
        assert_eq!(redact_file(path, text), "[removed]\n", "{path}");
    }
    assert_eq!(redact_file("bin/check_token", "#!/bin/sh\nTOKEN=x\n"), "#!/bin/sh\nTOKEN=[removed]\n");
}
