//! Mirrors: what is shown, when waiting ends, and that no data is given up without a confirmation.

use farmctl::render;
use v1::LifeStatus::{NotReady, Ready, Transient};
use v1::Place::{self, Alone, Prim, Second, Stop};

use super::*;

pub(super) fn change(loss: &str) -> v1::PrimaryChange {
    let (from, to, generation) = ("node1".into(), "node2".into(), "7".into());
    v1::PrimaryChange { from, to, generation, loss: loss.into(), ..Default::default() }
}

pub(super) fn installed_earlier() -> v1::PrimaryChange {
    v1::PrimaryChange { copies: "node2 has older files".into(), peer_may_be_newer: true, ..change("") }
}

/// `web` is a mirror with these states on node1 and node2.
fn mirror(primary: u64, states: [(Place, v1::LifeStatus); 2]) -> v1::StatusResponse {
    let mut status = green();
    let module = &mut status.modules[0];
    module.module.as_mut().unwrap().definition =
        Some(v1::ModuleDefinition { application: true, ..Default::default() });
    module.shares = vec![v1::Share { node: primary, buckets: 4096, weight: 100 }];
    let (servers, primary) = (vec!["node1".to_owned(), "node2".to_owned()], format!("node{primary}"));
    let up_to_date = if states.contains(&(Second, Ready)) { servers.clone() } else { vec![primary.clone()] };
    module.mirror = Some(v1::MirrorStatus { servers, primary, up_to_date, ..Default::default() });
    for (node, (place, status)) in (1..).zip(states) {
        let (wanted, replica) = (place != Stop, Some(v1::Replica::default()));
        let (place, status) = (place.into(), status.into());
        module.lives.push(v1::ModuleLife {
            module: "web".into(),
            node,
            place,
            status,
            wanted,
            replica,
            ..Default::default()
        });
    }
    status
}

fn healthy() -> v1::StatusResponse {
    mirror(1, [(Prim, Ready), (Second, Ready)])
}

fn on_node1(mut status: v1::StatusResponse, replica: v1::Replica) -> v1::StatusResponse {
    status.modules[0].lives[0].replica = Some(replica);
    status
}

const QUARTER: v1::ReplicaProgress = v1::ReplicaProgress {
    done_bytes: 1 << 30,
    total_bytes: 4 << 30,
    bytes_per_second: 100 << 20,
    remaining_ms: Some(30_720),
};

/// node1 receives what it has missed.
fn resynchronizing() -> v1::StatusResponse {
    on_node1(
        mirror(2, [(Second, Transient), (Alone, Ready)]),
        v1::Replica { resync: Some(QUARTER), ..Default::default() },
    )
}

/// The exit code or the code of the error. `stream_ended` means that the command was still waiting after the last state.
async fn outcome(line: &str, states: &[v1::StatusResponse]) -> String {
    match Daemon::start(Answers::Changing(states.into())).run(line).await.0 {
        Ok(exit) => exit.code().to_string(),
        error => problem(error).code.to_string(),
    }
}

#[test]
fn a_secondary_is_healthy_and_a_resynchronization_shows_the_time_left() {
    let (before, after) = (healthy(), resynchronizing());
    for (text, parts) in [
        (render::screen(&before, false), &["web PRIM", "web SECOND", "up, mirrored"][..]),
        (render::screen(&after, false), &["web ALONE", "up, resynchronizing 25%"]),
        (
            render::module(&after.modules[0], &after),
            &["node1: resynchronizing, 25% of 4 GiB, 100 MiB/s, about 31s left"],
        ),
        (render::changes(Some(&before), &after).concat(), &["mirror web: node1 SECOND, node2 ALONE"]),
    ] {
        assert!(parts.iter().all(|part| text.contains(part)), "{text}");
    }
}

#[tokio::test]
async fn a_swap_is_done_when_the_application_is_ready_on_the_other_server() {
    let mut asked = healthy();
    asked.modules[0].mirror.as_mut().unwrap().handover = true;
    let starting = mirror(2, [(Second, Ready), (Prim, Transient)]);
    for (last, expected) in [
        (starting.clone(), "stream_ended"),
        (resynchronizing(), "0"),
        (mirror(2, [(Second, Ready), (Stop, NotReady)]), "module_failed"),
        (healthy(), "module_failed"),
    ] {
        assert_eq!(
            outcome("module swap web --wait", &[asked.clone(), starting.clone(), last]).await,
            expected
        );
    }
}

#[tokio::test]
async fn a_start_does_not_wait_for_the_resynchronization() {
    // The exit code is 1, because node2 of the fake daemon refuses every start.
    assert_eq!(outcome("module start web --wait", &[resynchronizing()]).await, "1");
    assert_eq!(outcome("module start web --wait", &[mirror(2, [(Second, Ready); 2])]).await, "stream_ended");
}

#[tokio::test]
async fn a_start_follows_a_node_that_rejoins_with_a_new_id() {
    let mut rejoined = resynchronizing();
    rejoined.nodes[0].node.as_mut().unwrap().id = 9;
    rejoined.modules[0].lives[0].node = 9;
    assert_eq!(outcome("module start web --wait", &[rejoined]).await, "1");
}

#[tokio::test]
async fn a_drain_waits_for_the_swap_unless_no_server_can_take_over() {
    let alone = mirror(1, [(Alone, Ready), (Stop, NotReady)]);
    for (mut state, expected) in
        [(healthy(), "stream_ended"), (resynchronizing(), "0"), (alone, "still_draining")]
    {
        (state.nodes[0].maintenance, state.nodes[0].buckets) = (Some(v1::Maintenance::default()), 0);
        assert_eq!(outcome("node drain node1", &[state]).await, expected);
    }
}

#[tokio::test]
async fn a_verification_succeeds_only_with_a_new_result_without_differences() {
    let running = on_node1(healthy(), v1::Replica { verify: Some(QUARTER), ..Default::default() });
    for (different, expected) in [(Some(0), "0"), (Some(4096), "8"), (None, "verify_interrupted")] {
        let verified = different.map(|different_bytes| v1::Verification { at_ms: 1, different_bytes });
        let ended = on_node1(healthy(), v1::Replica { verified, ..Default::default() });
        assert_eq!(outcome("module verify web --wait", &[running.clone(), ended]).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn force_shows_the_loss_and_then_asks() {
    for (typed, forced) in [("\n", false), ("y\n", false), ("\x04", false), ("yes\n", true)] {
        let daemon = Daemon::start(Answers::Good);
        let (mut farmctl, _) = OnTerminal::start(&daemon.socket(), "module prim web node2 --force");
        farmctl.until("DATA LOSS: node2 is outdated");
        farmctl.until("Type yes to continue: ");
        farmctl.terminal.write_all(typed.as_bytes()).unwrap();
        assert_eq!(farmctl.child.wait().unwrap().success(), forced, "{typed:?}");
        assert_eq!(daemon.asked().contains("dry_run: false"), forced, "{typed:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn files_that_are_a_little_older_stop_a_person_but_not_a_script() {
    for (typed, chosen) in [("\n", false), ("yes\n", true)] {
        let daemon = Daemon::start(Answers::Good);
        let (mut farmctl, _) = OnTerminal::start(&daemon.socket(), "module prim web node2");
        farmctl.until("node2 has older files");
        farmctl.until("Type yes to continue: ");
        farmctl.terminal.write_all(typed.as_bytes()).unwrap();
        assert_eq!(farmctl.child.wait().unwrap().success(), chosen, "{typed:?}");
        assert_eq!(daemon.asked().contains("dry_run: false"), chosen, "{typed:?}");
    }
    let (exit, text) = Daemon::start(Answers::Good).run("module prim web node2").await;
    assert!(exit.is_ok() && text.contains("node2 has older files"), "{text}");
}

#[tokio::test]
async fn a_script_forces_only_with_yes() {
    for (options, forced) in [("--json", false), ("--yes --dry-run", false), ("--yes --json", true)] {
        let daemon = Daemon::start(Answers::Good);
        let (_, text) = daemon.run(&format!("module prim web node2 --force {options}")).await;
        assert_eq!(
            daemon.asked().ends_with(r#"dry_run: false, generation: "7" }"#),
            forced,
            "{options}: {text}"
        );
    }
}
