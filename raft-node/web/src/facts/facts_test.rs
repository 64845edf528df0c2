use farm_core::fact;
use farm_proto::v1;
use farm_view::Open;

use super::{Remedy, clause, condition, event, headline, problem, say};
use crate::language::Language::{English, French};
use crate::problem::Problem;
use crate::ui;

/// Each value has a name, a text and a code.
fn coded(code: &str, values: &[[&str; 3]]) -> v1::Fact {
    let value = |&[name, text, code]: &[&str; 3]| v1::FactValue {
        name: name.into(),
        text: text.into(),
        code: code.into(),
    };
    v1::Fact { code: code.into(), values: values.iter().map(value).collect() }
}

/// Shows no-break spaces as `~`.
fn french(code: &str, values: &[[&str; 3]]) -> String {
    say(French, "in English", Some(&coded(code, values))).replace('\u{a0}', "~")
}

#[test]
fn nested_facts_are_translated_and_the_text_of_users_is_not_changed() {
    let values = [
        ["state", "", "until"],
        ["state.state", "", "maintenance_on"],
        ["state.state.name", "alpha", ""],
        ["state.until", "2026-07-14T09:30:00Z", ""],
        ["reason", "l'admin : {state} 5m ?", ""],
    ];
    assert_eq!(
        french("with_reason", &values),
        "alpha passe en maintenance (fin prévue~: 14/07/2026 à 09:30:00~UTC)~: l'admin : {state} 5m ?"
    );
}

#[test]
fn plurals_durations_numbers_roles_and_channels_are_french() {
    for (code, values, expected) in [
        ("router_count", [["count", "0", ""], ["max", "3", ""]], "0 routeur indiqué~;"),
        ("router_count", [["count", "4", ""], ["max", "3", ""]], "4 routeurs indiqués~;"),
        ("drain_set", [["module", "web", ""], ["limit", "1day 5m 20ms", ""]], "1~jour 5~min 20~ms"),
        ("drill_began", [["name", "a.b", ""], ["seconds", "2.5", ""]], "a.b est figé pendant 2,5 s"),
        (
            "user_added",
            [["name", "admin", ""], ["role", "admin", ""]],
            "admin a été ajouté avec le rôle Administrateur",
        ),
        ("subject_user", [["name", "root", ""], ["origin", "", "origin_socket"]], "root (socket Unix)"),
    ] {
        let written = french(code, &values);
        assert!(written.contains(expected), "{written}");
    }
}

#[test]
fn facts_of_other_versions_are_quoted() {
    assert_eq!(french("from_the_future", &[]), "«~in English~»");
    assert_eq!(french("node_silent", &[["renamed", "node2", ""]]), "«~in English~»");
    assert_eq!(
        french("not_served", &[["name", "web", ""], ["why", "it sleeps", "from_the_future"]]),
        "Aucun nœud ne sert web~: «~it sleeps~»"
    );
}

#[test]
fn names_paths_and_programs_get_no_capital() {
    let fact = coded("failed_on", &[["nodes", "alpha, beta", ""]]);
    assert_eq!(say(French, "", Some(&fact)), "Échec sur alpha, beta");
    assert_eq!(clause(French, "", Some(&fact)), "échec sur alpha, beta");
    for text in ["alpha, beta failed", "bin/ is removed", "nft did not report", ""] {
        assert_eq!(say(English, text, Some(&fact)), text);
        assert_eq!(say(English, text, None), text);
    }
}

#[test]
fn a_problem_without_a_coded_fact_shows_its_meaning_above_the_english_sentence() {
    let mut refusal = Problem::new("unknown_module", "there was never a <b>", "look elsewhere");
    refusal.details.coded_remedy = Some(coded("from_the_future", &[]));
    let html = ui::problem(French, Some(&refusal)).into_string();
    let (meaning, original) = html.split_once("lang=\"en\"").expect(&html);
    assert!(meaning.contains("Ce module n’existe pas."), "{html}");
    assert!(original.contains("there was never a &lt;b&gt;\nNext step: look elsewhere"), "{html}");
    assert_eq!(problem(English, &refusal).english, "");

    refusal.details.coded_fact = Some(coded("unknown_module", &[["name", "web", ""]]));
    (refusal.remedy, refusal.details.coded_remedy) = ("farmctl module list".into(), None);
    let fact = problem(French, &refusal);
    assert_eq!([fact.text, fact.english], ["Le module web n’existe pas.", ""]);
    assert_eq!(fact.remedy, Some(Remedy::Command("farmctl module list".into())));
}

#[test]
fn a_command_gets_no_full_stop() {
    let text = |sentence: &str| problem(English, &Problem::new("bad_request", sentence, "")).text;
    assert_eq!(text("it waits: farmctl watch"), "it waits: farmctl watch");
    assert_eq!(text("it waits (farmctl watch)"), "it waits (farmctl watch).");
}

#[test]
fn each_condition_gets_its_own_cause_and_a_node_without_one_is_explained() {
    let on = |node: &str| v1::Condition {
        code: "application_not_started".into(),
        resource: "web".into(),
        cause: format!("web was never started on {node}"),
        coded_cause: Some(coded("application_not_started_on", &[["name", "web", ""], ["node", node, ""]])),
        ..Default::default()
    };
    let node = v1::Node { name: "gamma".into(), phase: v1::NodePhase::Away.into(), ..Default::default() };
    let nodes = vec![v1::NodeStatus { node: Some(node), ..Default::default() }];
    let status =
        v1::StatusResponse { conditions: vec![on("alpha"), on("beta")], nodes, ..Default::default() };
    let shown = |open: &Open| [headline(French, &status, open), condition(French, &status, open).text];
    let open = Open::all(&status);
    assert_eq!(shown(&open[1]), ["web n’a pas été démarré partout", "web n’a jamais été démarré sur beta."]);
    assert_eq!(shown(&open[2]), ["gamma\u{a0}: arrêté", "Un opérateur l’a arrêté."]);
}

#[test]
fn a_problem_of_the_console_keeps_the_codes_of_its_fact_and_its_remedy() {
    let (fact, remedy) =
        (fact!("not_logged_in", "you are not logged in"), fact!("reload_page", "reload the page"));
    let shown = problem(French, &Problem::new("login_required", fact, remedy));
    assert_eq!((&*shown.english, shown.remedy), ("", Some(Remedy::Instruction("rechargez la page".into()))));
}

#[test]
fn text_without_a_code_is_quoted_even_if_it_reads_like_a_fact() {
    let of_script = v1::Event { text: "db does not respond".into(), ..Default::default() };
    assert_eq!(event(French, &of_script), "«\u{a0}db does not respond\u{a0}»");
    assert_eq!(
        french("doctor_unknown", &[["why", "db does not respond", ""]]),
        "Vérification impossible~: «~db does not respond~»"
    );
}

#[test]
fn the_cause_of_a_condition_names_no_buckets() {
    let silent =
        [["cause", "beta does not respond", "node_silent"], ["cause.name", "beta", ""], ["left", "9", ""]];
    let partly = [["buckets", "9", ""], ["name", "web", ""], ["why", "they wait", "not_assigned"]];
    for (cause, expected) in [
        (coded("buckets_left", &silent), "beta does not respond; its clients are not served yet."),
        (coded("partly_served", &partly), "Clients of web are not served: they wait."),
        (coded("buckets_moving", &[["buckets", "9", ""]]), "Clients are being moved to other servers."),
    ] {
        let reported =
            v1::Condition { code: "no_owner".into(), coded_cause: Some(cause), ..Default::default() };
        let open = Open::from(&reported);
        let status = v1::StatusResponse { conditions: vec![reported], ..Default::default() };
        assert_eq!(condition(English, &status, &open).text, expected);
        let french = condition(French, &status, &open).text;
        assert!(french.contains("clients") && !french.contains("groupe"), "{french}");
    }
}
