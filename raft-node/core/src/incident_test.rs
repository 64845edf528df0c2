use super::*;

const START: u64 = 1_000_000_000_000;
const NOW: UnixTime = UnixTime(START + 60_000);

/// An event of the node's own; those of the log have names in `also`.
fn told(at: u64, node: &str, kind: &str, resource: &str, text: &str) -> Told {
    let id = format!("{node}-{at}-{kind}-{resource}");
    let names = text.split([' ', ',', ':']).map(str::to_owned).collect();
    let [node, kind, resource, text] = [node, kind, resource, text].map(str::to_owned);
    Told { at: UnixTime(START + at), id, node, kind, resource, text, names, ..Told::default() }
}

fn logged(at: u64, kind: &str, resource: &str, also: &[&str], text: &str) -> Told {
    let also = also.iter().map(|name| (*name).to_owned()).collect();
    Told { id: format!("log-{at}.0"), also, ..told(at, "node1", kind, resource, text) }
}

fn silent(at: u64, seen_by: &str, node: &str) -> Told {
    told(at, seen_by, "node_silent", node, &format!("{node} does not respond"))
}

/// The clients of `node` go to others.
fn taken(at: u64, node: &str, modules: &[&str]) -> [Told; 2] {
    let moved = logged(at, "buckets_moved", node, modules, &format!("{node} lost 1365 buckets (epoch 9)"));
    let text = "new owners accept the clients of 1365 buckets (epoch 10)";
    let active =
        Told { cause: moved.id.clone(), ..logged(at + 100, "buckets_activated", "buckets", &[], text) };
    [moved, active]
}

/// `module` cannot be started on `node`, and is given up.
fn unstartable(at: u64, node: &str, module: &str) -> [Told; 4] {
    let failed = |at| told(at, node, "script_failed", module, "start_both ended with exit code 1");
    let given_up = format!("{module} is in STOP (not ready): start_both ended with exit code 1");
    [
        failed(at),
        failed(at + 1_500),
        failed(at + 3_000),
        told(at + 3_001, node, "module_state", module, &given_up),
    ]
}

fn stopped(since: u64, node: &str, module: &str) -> Open {
    Open {
        code: "application_stopped".into(),
        resource: module.into(),
        place: node.into(),
        since: UnixTime(START + since),
        red: true,
        cause: format!("{module} is stopped on {node}"),
        names: vec![module.into(), node.into()],
        next: format!("farmctl module applog {module} --node {node}"),
    }
}

fn absent(since: u64, node: &str) -> Open {
    Open {
        code: "node_silent".into(),
        resource: node.into(),
        place: String::new(),
        since: UnixTime(START + since),
        red: true,
        cause: format!("{node} does not respond"),
        names: vec![node.into()],
        next: "farmctl node list".into(),
    }
}

fn ask(events: &[Told], open: &[Open], about: &str) -> Option<Story> {
    let about = about.split_whitespace().map(str::to_owned).collect();
    story(&Known { told: events, open, silent: &[], now: NOW }, &Question { about, at: None })
}

fn tell(events: &[Told], open: &[Open], about: &str) -> String {
    ask(events, open, about).expect("an incident").lines.join("\n") + "\n"
}

#[test]
fn a_node_that_dies() {
    let mut events = vec![silent(1_000, "node1", "node3")];
    events.extend(taken(1_010, "node3", &["shop"]));
    // Another node says the same a little later, and in any order.
    events.insert(0, Told { at: UnixTime(START + 1_013), node: "node2".into(), ..events[1].clone() });
    assert_eq!(
        tell(&events, &[absent(900, "node3")], ""),
        "Cause: node3 does not respond, 2001-09-09T01:46:41Z, 59s ago\n\
         \x20 +0.010 s node3 lost 1365 buckets (epoch 9)\n\
         \x20 +0.110 s new owners accept the clients of 1365 buckets (epoch 10)\n\
         Clients: new connections to node3 waited up to 0.110 s; connections that were open there were cut\n\
         Now: node3 does not respond\n\
         Next: farmctl node list\n"
    );
    // A module without a failure of its own has felt this one, whatever was asked for long before.
    events.insert(0, logged(0, "weight_set", "shop", &["node2"], "weight of node2 for shop is 50"));
    assert!(tell(&events, &[], "shop").starts_with("Cause: node3 does not respond"));
    assert_eq!(ask(&events, &[], "mail"), None);
}

#[test]
fn an_application_that_dies_and_comes_back() {
    let mut events = vec![
        told(500, "node2", "process_down", "shop", "nginx ran once, now 0"),
        told(501, "node2", "module_state", "shop", "shop is in UP (on its way): restart"),
        logged(505, "module_closed", "shop", &["node2"], "shop accepts no clients on node2"),
    ];
    events.extend(taken(508, "node2", &["shop"]));
    events.push(logged(900, "module_opened", "shop", &["node2"], "shop is up on node2 and accepts clients"));
    assert_eq!(
        tell(&events, &[], "shop"),
        "Cause: nginx ran once, now 0 (on node2), 2001-09-09T01:46:40Z, 59s ago\n\
         \x20 +0.001 s shop is in UP (on its way): restart (on node2)\n\
         \x20 +0.005 s shop accepts no clients on node2\n\
         \x20 +0.008 s node2 lost 1365 buckets (epoch 9)\n\
         \x20 +0.108 s new owners accept the clients of 1365 buckets (epoch 10)\n\
         \x20 +0.400 s shop is up on node2 and accepts clients\n\
         Clients: new connections to node2 waited up to 0.108 s; connections that were open there were cut\n\
         Now: resolved after 0.400 s\n\
         Next: farmctl module applog shop --node node2\n"
    );
}

#[test]
fn a_module_whose_port_is_taken_is_not_told_with_a_node_failure_that_is_over() {
    let mut events = vec![silent(0, "node1", "node3")];
    events.extend(taken(10, "node3", &["pages", "web"]));
    events.push(told(5_000, "node1", "node_heard", "node3", "node3 responds again"));
    events.extend(unstartable(6_000, "node3", "pages"));
    let open = [stopped(9_000, "node3", "pages")];
    for about in ["pages", ""] {
        let text = tell(&events, &open, about);
        assert!(text.starts_with("Cause: start_both ended with exit code 1 (on node3)"), "{text}");
        assert!(!text.contains("lease"), "{text}");
        assert!(text.contains("\nNow: pages is stopped on node3\n"), "{text}");
        assert!(text.ends_with("\nNext: farmctl module applog pages --node node3\n"), "{text}");
    }
    let text = tell(&events, &[], "node3 ");
    assert!(text.starts_with("Cause: start_both ended"), "what failed there last: {text}");
}

#[test]
fn two_modules_that_fail_at_once_on_one_node_are_two_incidents() {
    let api = told(0, "node1", "process_down", "api", "python runs 0 times, at least 1 is wanted");
    let mut events = vec![api];
    events.extend(unstartable(40, "node1", "crash"));
    let open = [stopped(2_000, "node1", "api"), stopped(3_100, "node1", "crash")];
    let text = tell(&events, &open, "crash");
    assert!(text.starts_with("Cause: start_both ended with exit code 1 (on node1)"), "{text}");
    assert!(!text.contains("api") && !text.contains("python"), "{text}");
    assert!(text.ends_with("Next: farmctl module applog crash --node node1\n"), "{text}");
    let text = tell(&events, &open, "api");
    assert!(text.starts_with("Cause: python runs 0 times") && !text.contains("crash"), "{text}");
    // Without a name, the answer is about both.
    assert!(tell(&events, &open, "").contains("\nAlso open: farmctl why api\n"));
}

#[test]
fn a_dead_node_is_told_without_the_scripts_of_the_node_that_misses_it() {
    let mut events = unstartable(0, "node3", "pages").to_vec();
    events.extend(unstartable(500, "node1", "pages"));
    events.push(silent(4_000, "node3", "node1"));
    let open = [stopped(3_000, "node3", "pages"), absent(3_900, "node1")];
    let text = tell(&events, &open, "node1");
    assert!(text.starts_with("Cause: node1 does not respond, "), "{text}");
    assert!(!text.contains("start_both"), "{text}");
    assert!(text.ends_with("\nNext: farmctl node list\n"), "{text}");
    // The node that misses it has another failure: that of its application.
    assert!(tell(&events, &open, "node3").starts_with("Cause: start_both ended with exit code 1 (on node"));
}

#[test]
fn a_request_just_before_a_failure_does_not_hide_it() {
    let mut events = vec![
        logged(0, "maintenance_on", "node1", &[], "node1 goes into maintenance: new disk"),
        logged(100, "weight_set", "shop", &["node2"], "weight of node2 for shop is 50"),
        told(5_000, "node2", "process_down", "shop", "nginx runs 0 times"),
    ];
    events.extend(taken(5_010, "node2", &["shop"]));
    for about in ["shop", "", "node2"] {
        let text = tell(&events, &[stopped(5_500, "node2", "shop")], about);
        assert!(text.starts_with("Cause: nginx runs 0 times (on node2), "), "{text}");
        assert!(text.contains("\n  -4.900 s weight of node2 for shop is 50\n"), "{text}");
        assert!(text.contains("\nClients: new connections to node2 waited up to 0.110 s; "), "{text}");
    }
    // Nor does one that follows it at once.
    events.push(logged(9_000, "maintenance_on", "node2", &[], "node2 goes into maintenance"));
    events.push(silent(12_000, "node1", "node2"));
    events.push(logged(15_000, "maintenance_on", "node2", &[], "node2 goes into maintenance again"));
    assert!(tell(&events, &[], "node2").starts_with("Cause: node2 does not respond, "));
}

#[test]
fn something_that_was_requested() {
    let mut events = vec![logged(0, "maintenance_on", "node2", &[], "node2 goes into maintenance: new disk")];
    events.extend(taken(300, "node2", &["shop"]));
    let text = tell(&events, &[], "node2");
    assert!(text.starts_with("Requested: node2 goes into maintenance: new disk, "), "{text}");
    assert!(
        text.contains("\nClients: those of node2 moved to other nodes; no connection was cut\n"),
        "{text}"
    );
    // What failed long before, and is not open any more, is another story.
    events.insert(0, told(0, "node2", "script_failed", "shop", "stop_both ended with exit code 1"));
    events.push(logged(50_000, "module_closing", "shop", &["node1"], "shop is about to stop on node1"));
    let text = tell(&events, &[], "shop");
    assert!(
        text.starts_with("Requested: shop is about to stop on node1, ") && !text.contains("stop_both"),
        "{text}"
    );
    // A node does not respond after a planned stop.
    let planned =
        [logged(0, "node_away", "node3", &[], "node3 is being stopped"), silent(800, "node1", "node3")];
    assert!(tell(&planned, &[], "").starts_with("Requested: node3 is being stopped, "));
}

/// Two of three nodes are dead: the third one says what it knows.
fn quorum_lost() -> Vec<Told> {
    let mut events = vec![silent(0, "node1", "node3")];
    events.extend(taken(10, "node3", &["shop"]));
    let text = "node1 lost quorum and accepts no clients: node2 and node3 do not respond";
    let lost = told(20_000, "node1", "quorum_lost", "node1", text);
    let lost = Told { also: vec!["node2".into(), "node3".into()], ..lost };
    let text = "no node that node1 reaches serves shop";
    let unserved = Told { cause: lost.id.clone(), ..told(20_000, "node1", "service_stopped", "shop", text) };
    events.extend([lost, unserved]);
    events
}

#[test]
fn an_outage_is_not_denied() {
    let open = [
        absent(0, "node3"),
        absent(19_500, "node2"),
        Open { code: "no_lease".into(), cause: "node1 has no lease".into(), ..absent(20_400, "node1") },
    ];
    for about in ["", "shop", "node1"] {
        let text = tell(&quorum_lost(), &open, about);
        assert!(
            text.starts_with("Cause: node1 lost quorum and accepts no clients: node2 and node3 do"),
            "{text}"
        );
        assert!(
            text.contains("\nClients: shop not served since 2001-09-09T01:47:00Z, for 40.000 s\n"),
            "{text}"
        );
        assert!(text.contains("\nNow: node1 has no lease\n"), "{text}");
    }
    let text = tell(&quorum_lost(), &open, "node2");
    assert!(text.starts_with("Cause: node2 does not respond, 2001-09-09T01:46:59Z"), "{text}");
    assert!(text.contains("\nClients: shop not served since "), "{text}");
}

#[test]
fn an_outage_that_is_over_is_told_with_its_length() {
    let mut events = quorum_lost();
    events.push(told(54_200, "node1", "lease_regained", "node1", "node1 has a lease again after 34.2 s"));
    events.push(told(54_200, "node1", "service_resumed", "shop", "shop is served again after 34.2 s"));
    // The dead nodes are heard now and then while they start, and get their share back in the end.
    events.push(told(50_000, "node1", "node_heard", "node2", "node2 responds again"));
    events.push(silent(50_500, "node1", "node2"));
    events.push(told(54_300, "node1", "node_heard", "node2", "node2 responds again"));
    events.extend(taken(57_000, "node1", &["shop"]));
    for about in ["", "shop", "node1"] {
        let text = tell(&events, &[], about);
        assert!(text.starts_with("Cause: node1 lost quorum"), "{text}");
        assert!(text.contains("\nClients: shop not served for 34.200 s\n"), "{text}");
        assert!(text.contains("\nNow: resolved after 34.200 s\n"), "{text}");
    }
}

#[test]
fn a_node_that_was_cut_off_alone_did_not_stop_the_service() {
    let mut events = quorum_lost().split_off(3);
    events.extend(taken(20_400, "node1", &["shop"]));
    events.push(told(25_000, "node1", "lease_regained", "node1", "node1 has a lease again"));
    events.push(told(25_000, "node1", "service_resumed", "shop", "shop is served again"));
    let text = tell(&events, &[], "shop");
    assert!(text.starts_with("Cause: node1 lost quorum"), "{text}");
    assert!(text.contains("\nClients: new connections to node1 waited up to 0.500 s; "), "{text}");
}

#[test]
fn a_module_that_fails_on_every_node_is_told_once() {
    let mut events: Vec<Told> =
        ["node1", "node2", "node3"].iter().flat_map(|node| unstartable(0, node, "pages")).collect();
    events.push(told(3_100, "node1", "service_stopped", "pages", "no node serves pages"));
    let open = ["node1", "node2", "node3"].map(|node| stopped(3_000, node, "pages"));
    let text = tell(&events, &open, "pages");
    assert!(
        text.starts_with("Cause: start_both ended with exit code 1 (on node1, node2 and node3)"),
        "{text}"
    );
    assert!(
        text.contains("\nClients: pages not served since 2001-09-09T01:46:43Z, for 56.900 s\n"),
        "{text}"
    );
}

#[test]
fn a_daemon_that_freezes_again_and_again() {
    let frozen = |at: u64| {
        let lapsed =
            told(at, "node2", "lease_lost", "node2", "node2 lost its lease: farmd did not run for 5 s");
        let mut events = vec![lapsed, silent(at + 80, "node1", "node2")];
        events.extend(taken(at + 90, "node2", &["web"]));
        events.push(told(at + 5_000, "node2", "lease_regained", "node2", "node2 has a lease again"));
        events.push(told(at + 5_020, "node1", "node_heard", "node2", "node2 responds again"));
        events
    };
    let events: Vec<Told> = [0, 10_000, 20_000].into_iter().flat_map(frozen).collect();
    let text = tell(&events, &[], "node2");
    assert!(
        text.starts_with("Cause: node2 lost its lease: farmd did not run for 5 s, 2001-09-09T01:47:00Z"),
        "{text}"
    );
    assert!(text.contains("\n  the same happened 2 times in the hour before\n"), "{text}");
    assert!(text.contains("\nClients: new connections to node2 waited up to 0.190 s; "), "{text}");
}

#[test]
fn a_dead_node_that_seems_to_answer_for_a_moment_is_one_failure() {
    let mut events = vec![silent(0, "node1", "node3")];
    events.extend(taken(10, "node3", &["web"]));
    events.push(told(700, "node1", "node_heard", "node3", "node3 responds again"));
    events.push(silent(1_400, "node1", "node3"));
    let text = tell(&events, &[absent(600, "node3")], "node3");
    assert!(text.starts_with("Cause: node3 does not respond, 2001-09-09T01:46:40Z"), "{text}");
    assert!(text.contains("\n  +0.010 s node3 lost 1365 buckets") && !text.contains("the same"), "{text}");
    assert!(text.contains("\nClients: new connections to node3 waited up to 0.110 s"), "{text}");
}

#[test]
fn a_drill_is_its_own_cause() {
    let mut events = vec![
        told(0, "node2", "drill_began", "node2", "drill: the daemon of node2 is frozen for 10 s"),
        silent(80, "node1", "node2"),
    ];
    events.extend(taken(90, "node2", &["shop"]));
    events.push(told(10_000, "node2", "drill_over", "node2", "the drill is over"));
    events.push(told(10_040, "node1", "node_heard", "node2", "node2 responds again"));
    let text = tell(&events, &[], "node2");
    assert!(text.starts_with("Cause: drill: the daemon of node2 is frozen for 10 s, "), "{text}");
    assert!(text.contains("waited up to 0.190 s; connections that were open there were cut\n"), "{text}");
    assert!(text.ends_with("Now: resolved after 10.040 s\nNext: farmctl status\n"), "{text}");
}

#[test]
fn an_incident_is_found_by_its_time_as_it_is_printed() {
    let old = told(700, "node1", "check_down", "shop", "tcp.web is down: refused");
    let new = silent(200_000, "node1", "node3");
    let events = [old.clone(), new];
    let at = |seconds: u64| {
        let question = Question { at: Some(UnixTime(START + seconds * 1000)), ..Question::default() };
        let known = Known {
            told: &events,
            open: &[absent(200_000, "node3")],
            silent: &[],
            now: UnixTime(START + 300_000),
        };
        story(&known, &question).map(|story| story.events)
    };
    assert_eq!(at(0), Some(vec![old.clone()]), "the time is cut to the second");
    assert_eq!(at(100), Some(vec![old]));
    assert_eq!(at(250).expect("the new one")[0].resource, "node3");
    assert_eq!(story(&Known { told: &[], open: &[], silent: &[], now: NOW }, &Question::default()), None);
}

#[test]
fn what_only_the_state_tells() {
    let open = Open {
        code: "disk_full".into(),
        cause: "the disk of node2 is full".into(),
        ..absent(3_000, "node2")
    };
    let old = told(0, "node1", "check_down", "shop", "tcp.web is down: refused");
    let text = tell(&[old], &[open], "");
    assert_eq!(
        text,
        "Cause: the disk of node2 is full, 2001-09-09T01:46:43Z, 57s ago\n\
         Clients: no interruption is recorded\n\
         Now: the disk of node2 is full\n\
         Next: farmctl node list\n"
    );
}

#[test]
fn what_another_node_could_not_see_is_no_outage_of_a_module() {
    let mut events = unstartable(0, "node2", "shop").to_vec();
    events.push(told(100, "node1", "module_state", "shop", "shop is in UP (ready)"));
    // Node 1 is cut off for a while, in maintenance until just before.
    events.push(logged(5_000, "maintenance_on", "node1", &[], "node1 goes into maintenance"));
    events.push(logged(6_000, "maintenance_off", "node1", &[], "the maintenance of node1 was ended"));
    events.extend(quorum_lost().split_off(3));
    events.extend(taken(20_400, "node1", &["shop", "web"]));
    let text = tell(&events, &[stopped(3_000, "node2", "shop")], "shop");
    assert!(
        text.starts_with("Cause: start_both ended with exit code 1 (on node2), 2001-09-09T01:46:40Z"),
        "{text}"
    );
    assert!(text.contains("\nClients: no interruption is recorded\n"), "{text}");
    assert!(!text.contains("node1") && !text.contains("(ready)"), "{text}");
    let text = tell(&events, &[], "node1");
    assert!(text.starts_with("Cause: node1 lost quorum") && !text.contains("maintenance"), "{text}");
}

#[test]
fn a_module_that_was_stopped_by_hand_has_not_failed() {
    let events = [
        logged(
            0,
            "module_closing",
            "shop",
            &["node1"],
            "shop is about to stop on node1: new clients go to other nodes",
        ),
        told(400, "node1", "service_stopped", "shop", "no node serves shop"),
    ];
    let text = tell(&events, &[], "shop");
    assert!(text.starts_with("Requested: shop is about to stop on node1"), "{text}");
    assert!(text.contains("\nClients: shop not served since 2001-09-09T01:46:40Z, for 59.600 s\n"), "{text}");
}

#[test]
fn an_outage_whose_witness_died_is_not_told_for_ever() {
    let mut events = quorum_lost();
    events.push(told(50_000, "node2", "process_down", "mail", "postfix runs 0 times"));
    let text = tell(&events, &[], "");
    assert!(text.starts_with("Cause: postfix runs 0 times (on node2)"), "{text}");
}

#[test]
fn what_is_long_is_cut_and_what_is_said_twice_is_told_once() {
    let mut events = vec![told(0, "node1", "process_down", "shop", "nginx runs 0 times")];
    events.extend((1..20).map(|n| told(n, "node1", "module_state", "shop", &format!("step {}", n / 2))));
    let text = tell(&events, &[], "");
    assert_eq!(text.lines().count(), 1 + STEPS + 1 + 3, "{text}");
    assert!(text.contains("  and 4 more until +0.018 s\n"), "{text}");
}

#[test]
fn a_large_farm_that_fails_all_the_time_is_told_at_once() {
    // As many events as 30 nodes may have told. What compares each with each takes minutes.
    let crash = |n: u64| {
        let (node, module) = (format!("node{}", n % 30), format!("shop{}", n % 7));
        told(n * 700, &node, "process_down", &module, "nginx runs 0 times")
    };
    let events: Vec<Told> = (0..30_000).map(crash).collect();
    assert!(
        tell(&events, &[stopped(30_000 * 700, "node1", "shop1")], "")
            .starts_with("Cause: nginx runs 0 times")
    );
}

/// The leader records it, and the leader may change in between.
#[test]
fn a_node_that_nobody_reaches_is_told_as_that_node_and_not_as_the_one_that_noted_it() {
    let unreached = told(0, "node1", "node_unreached", "node2", "clients cannot reach node2");
    let reached = told(5_000, "node3", "node_reached", "node2", "clients can reach node2 again");
    let events = [unreached, reached];
    let open = Open {
        code: "node_unreached".into(),
        cause: "eth0 has no carrier on node2".into(),
        place: "node2".into(),
        ..absent(10, "node2")
    };
    let story = ask(&events[..1], &[open], "node2").unwrap();
    assert!(story.lines[0].starts_with("Cause: eth0 has no carrier on node2, "), "{story:#?}");
    let story = ask(&events, &[], "node2").unwrap();
    assert!(story.lines[0].starts_with("Cause: clients cannot reach node2, "), "{story:#?}");
    assert!(story.lines.contains(&"Now: resolved after 5.000 s".to_owned()), "{story:#?}");
    assert_eq!(ask(&events, &[], "node1"), None, "nothing is wrong with it");
}

#[test]
fn what_comes_and_goes_is_told_without_leading_back_to_itself() {
    let events =
        [silent(0, "node1", "node2"), told(900, "node1", "node_heard", "node2", "node2 responds again")];
    let unsteady =
        Open { code: "unsteady".into(), red: false, next: "farmctl why node2".into(), ..absent(0, "node2") };
    assert_eq!(ask(&events, &[], "node2").unwrap().next, "farmctl status");
    for events in [&events[..], &[]] {
        assert_eq!(ask(events, std::slice::from_ref(&unsteady), "node2").unwrap().next, "farmctl doctor");
    }
}
