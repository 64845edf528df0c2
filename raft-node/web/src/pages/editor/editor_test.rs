//! The form and the pages, without a daemon.

use farm_core::fact;
use farm_module::draft::SettingsText;
use farm_module::{Definition, File, Files, MIRROR_TEMPLATES, SETTINGS, TEMPLATES, template};
use farm_proto::v1;

use super::draft::{Draft, Encoding};
use super::fields::{Fields, KINDS};
use super::review::{Conflict, Review};
use super::sections::what_to_type;
use super::texts::Texts;
use super::{import, page, upload, versions};
use crate::console::fake::{self, HOSTILE};
use crate::console::{Form, Visit};
use crate::language::Language;

fn nginx() -> Draft {
    Draft::new("booking", 7, template("nginx").unwrap())
}

fn visit(language: Language) -> Visit {
    Visit { path: Form::from_iter([("module", "booking")]), ..fake::visit(language, v1::UserRole::Admin) }
}

/// Sends the form of a draft as a browser does, with some fields changed.
fn send(draft: &Draft, changed: &[(&str, &str)]) -> Draft {
    let mut values = std::collections::BTreeMap::from([
        ("revision".to_owned(), "7".to_owned()),
        ("shown".into(), draft.settings.as_str().into()),
    ]);
    values.extend(
        Fields::of(Texts(Language::English), &draft.settings)
            .all()
            .map(|field| (field.name(), field.value.clone())),
    );
    for (path, file) in &draft.files.0 {
        let (encoding, text) = Encoding::encode(file);
        values.insert(format!("{}{path}", encoding.prefix()), text);
        values.extend(file.executable.then(|| (format!("run:{path}"), "on".into())));
    }
    values.extend(changed.iter().map(|&(name, value)| (name.into(), value.into())));
    let values = values.iter().map(|(name, value)| (name, value.replace('\n', "\r\n")));
    let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(values).finish();
    Draft::read(&Visit { form: Form::parse(body.as_bytes()).unwrap(), ..visit(Language::English) })
        .unwrap()
        .unwrap()
}

fn text(draft: &Draft) -> &str {
    draft.files.0[SETTINGS].as_text().unwrap()
}

#[test]
fn an_untouched_form_returns_the_same_bytes() {
    for name in TEMPLATES.into_iter().chain(MIRROR_TEMPLATES).chain(farm_module::STANDBY_TEMPLATES) {
        let mut files = template(name).unwrap();
        for (path, bytes) in [
            ("dos", &b"a\r\nb\r\n"[..]),
            ("mixed", b"a\r\nb\n"),
            ("latin", b"\xe9"),
            ("null", b"\0"),
            ("empty", b""),
        ] {
            files.0.insert(path.into(), File { bytes: bytes.into(), executable: false });
        }
        assert_eq!(send(&Draft::new(name, 7, files.clone()), &[]).files, files);
    }
}

#[test]
fn fields_and_text_are_combined_and_a_dropped_value_is_reported() {
    let (draft, port) = (nginx(), ("set:service.0.port", " 81 "));
    let moved = text(&draft).replace("192.0.2.10", "192.0.2.99");
    let both = send(&draft, &[port, ("lf:module.toml", &moved)]);
    assert_eq!((text(&both), both.rejected.len()), (&*moved.replace("\"80\"", "\"81\""), 0));
    for edited in [moved.replace("\"80\"", "\"82\""), format!("{moved}[[service]]\n"), format!("{moved}[")] {
        let sent = send(&draft, &[port, ("lf:module.toml", &edited)]);
        assert_eq!(text(&sent), edited);
        assert!(sent.rejected[0].contains("81"));
    }
}

#[test]
fn a_second_virtual_ip_needs_only_its_address_and_port() {
    let mut draft = nginx();
    draft.add_table("vip", "");
    let draft = send(&draft, &[("set:vip.1.address", "192.0.2.11"), ("set:service.1.port", "443")]);
    let services = Definition::parse("booking", draft.files).unwrap().services;
    assert!(
        services
            .iter()
            .map(|(service, _)| format!("{}:{}", service.vip, service.port))
            .eq(["192.0.2.10:80", "192.0.2.11:443"])
    );
}

#[test]
fn an_address_that_is_no_longer_routed_loses_its_routing() {
    let routed = send(&nginx(), &[("set:vip.0.mode", "routed")]);
    let routed = send(&routed, &[("set:vip.0.attract", "none")]);
    assert!(text(&routed).contains("attract = \"none\""));
    for attract in ["none", "script"] {
        let directed = send(&routed, &[("set:vip.0.mode", "directed"), ("set:vip.0.attract", attract)]);
        Definition::parse("booking", directed.files).unwrap();
    }
}

#[test]
fn the_examples_are_valid_and_the_defaults_are_those_of_the_parser() {
    let mut draft = nginx();
    draft.files.0.insert("bin/check_database".into(), File { bytes: Vec::new(), executable: true });
    for kind in &KINDS {
        draft.add_table("check", kind.key);
        draft = send(&draft, &[(&format!("set:{}", draft.added.as_ref().unwrap()), kind.example)]);
    }
    let meaning = |draft: &Draft| Definition {
        files: Files::default(),
        drain: None,
        hold: None,
        ..Definition::parse("booking", draft.files.clone()).unwrap()
    };
    let implicit = meaning(&draft);
    for field in Fields::of(Texts(Language::English), &draft.settings).all() {
        draft.edit_settings(|settings| settings.set(&field.source, &field.value));
    }
    assert_eq!(meaning(&draft), implicit);
    assert_eq!(implicit.checks.len() + implicit.processes.len(), KINDS.len() + 2);
}

#[test]
fn text_that_looks_like_html_stays_text() {
    let mut draft = nginx();
    draft.settings =
        SettingsText::parse(&format!("boot = '{HOSTILE}'\n[env]\n# {HOSTILE}\n'{HOSTILE}' = '{HOSTILE}'"))
            .unwrap();
    draft
        .files
        .0
        .insert(HOSTILE.into(), File { bytes: format!("</textarea>{HOSTILE}").into(), executable: false });
    draft.report.push(import::Note { outcome: 1, place: HOSTILE.into(), text: HOSTILE.into() });
    let revision = v1::AppliedRevision { number: 9, author: HOSTILE.into(), applied_ms: 1 };
    let review = Review {
        current: Some(nginx().files),
        findings: vec![v1::Finding {
            file: HOSTILE.into(),
            line: Some(5),
            fact: HOSTILE.into(),
            ..Default::default()
        }],
        conflict: Some(Conflict::Changed { revision: revision.clone(), base: None }),
        ..Review::default()
    };
    for visit in Language::ALL.map(visit) {
        let html = fake::render(&visit, &page(&visit, &draft, &review));
        assert!(html.contains(">1</mark>") && html.contains("overwrite 9") && !html.contains("merge 9"));
        fake::render(
            &visit,
            &versions::page(
                &visit,
                &[(revision.clone(), draft.files.clone()), (revision.clone(), nginx().files)],
            ),
        );
    }
}

#[test]
fn an_upload_keeps_its_bytes_and_a_truncated_one_is_refused() {
    let body = b"--x\r\nContent-Disposition: form-data; name=\"do\"\r\n\r\n\r\n\
        --x\r\nContent-Disposition: form-data; name=\"upload\"; filename=\"a b\"\r\n\r\n\xff\r\n\r\n--\r\n--x--";
    let form = Form::parse(upload::urlencode(body, "x").unwrap().as_bytes()).unwrap();
    let file = upload::Upload::of(&form).unwrap();
    assert_eq!((form.get("do"), &*file.name, &*file.bytes), (Some(""), "a b", &b"\xff\r\n\r\n--"[..]));
    assert!((0..body.len()).all(|end| upload::urlencode(&body[..end], "x").is_none()));
}

#[test]
fn the_fields_alone_complete_a_mirror_in_a_farm_of_three() {
    let mut visit = fake::visit(Language::English, v1::UserRole::Admin);
    fake::status(&mut visit).nodes.push(fake::node(3));
    let mut draft = Draft::from_template("booking", template("postgresql").unwrap());
    draft.ask_for_servers(&visit);
    let typed = [
        ("set:vip.0.address", "192.0.2.100"),
        ("set:replicate.directories", " /srv/my data,/srv/logs , "),
        ("set:replicate.size", "1GiB "),
        ("set:replicate.private_network", "true"),
        ("set:replicate.nodes", "node1, node3"),
    ];
    let mirror = Definition::parse("booking", send(&draft, &typed).files).unwrap().replicate.unwrap();
    assert!(["/srv/my data", "/srv/logs"].iter().all(|path| mirror.directories.contains(&path.into())));
    assert_eq!((mirror.size, mirror.nodes), (1 << 30, Some(["node1".into(), "node3".into()])));
}

#[test]
fn the_error_of_a_field_says_what_to_type_without_toml() {
    let remedy = fact!("write_as", "write it as {example}", example = "drain = \"5m\"");
    for (why, expected) in [
        (fact!("value_without_unit", "has no unit"), "This has no unit. Enter a value such as 5m."),
        (
            fact!("value_out_of_range", "is not {least} to {most}", least = "0s", most = "1day"),
            "Enter a value from 0s to 1day.",
        ),
    ] {
        let fact = fact!("value_wrong", "{key} = {value} {why}", key = "drain", value = "\"90000\"", why);
        let finding = v1::Finding {
            coded_fact: Some(fake::coded(&fact)),
            coded_remedy: Some(fake::coded(&remedy)),
            ..Default::default()
        };
        assert_eq!(what_to_type(Texts(Language::English), &finding).as_deref(), Some(expected));
    }
}
