//! Fixed schedules on real farms.

use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, ensure};
use farm_chaos::coverage::Situation;
use farm_chaos::nemesis::{Fault, Procedure, RealFault, Target, Threads};
use farm_core::time::Span;
use farm_lab::{FIRST_VIP6, Mode, Place, shell};
use farm_tests::farm::{Farm, LIMIT};
use farm_tests::web::{Caller, HTTP_PORT};

use crate::campaign::Round;
use crate::judge::Verdict;
use crate::real::layout::{Layout, Members};
use crate::real::plan::Plan;

/// Keeps the logs if the verdict is another.
fn play_and_pass(plan: &Plan) -> Round {
    // All rounds of one process use the same name for their lab.
    static LAB: Mutex<()> = Mutex::new(());
    let _turn = LAB.lock().unwrap_or_else(PoisonError::into_inner);
    let folder = tempfile::tempdir().unwrap();
    let round = Round::play(plan, folder.path());
    assert_eq!(
        round.judgement.verdict(),
        Verdict::Passed,
        "{}\n{}",
        round.summary(),
        folder.keep().display()
    );
    round
}

#[test]
fn a_real_farm_keeps_its_promises_under_faults() {
    let lasts = Span::seconds(2);
    let noise = Fault::Noise { loss: 10, twice: 10, jitter: Span::millis(30), lasts };
    let plan = Plan::quiet(Layout::plain(Mode::Flood))
        .at(0, 0, Fault::Pause(Target::Leader, Threads::All, lasts))
        .at(1, 0, Fault::Isolate(Target::Leader, lasts))
        .at(1, 500, Fault::Restart(Target::Machine(1), lasts))
        .at(1, 500, noise);
    let round = play_and_pass(&plan);
    let reached = [Situation::OwnerPausedPastLease, Situation::LeaderFailed, Situation::ConnectionSurvived];
    assert_eq!(round.judgement.coverage.missing(&reached), []);
}

#[test]
#[ignore = "slow"]
fn a_standby_application_moves_and_never_runs_beside_a_running_daemon() {
    // Any server may be active at first. The successor is the first of the others, and each fault outlasts its wait.
    let (lasts, [first, second, third]) = (Span::seconds(8), [0, 1, 2].map(Target::Machine));
    let plan = Plan::quiet(Layout::plain(Mode::Flood))
        .at(0, 0, Fault::Isolate(third, lasts))
        .at(1, 0, Fault::Isolate(first, lasts))
        .at(2, 0, Fault::Isolate(second, lasts))
        .at(3, 0, Fault::Pause(first, Threads::All, lasts));
    let round = play_and_pass(&plan);
    assert!(round.judgement.coverage.count(Situation::StandbyTookOver) > 0);
}

#[test]
#[ignore = "slow"]
fn a_standby_application_that_started_on_a_full_disk_is_stopped_by_the_next_daemon() {
    // From seed 1798685699, for each server, because any may be active. The isolation ends after `stop_after`, and before the eviction.
    let plan = (0..3).fold(Plan::quiet(Layout::plain(Mode::Directed)), |plan, number| {
        let server = Target::Machine(number as usize);
        plan.at(number, 0, Fault::Isolate(server, Span::millis(3500)))
            .at(number, 3400, Fault::Real(server, RealFault::FullDisk(Span::millis(2540))))
            .at(number, 6000, Fault::Restart(server, Span::seconds(8)))
    });
    assert!(play_and_pass(&plan).judgement.coverage.count(Situation::StandbyTookOver) > 0);
}

#[test]
#[ignore = "slow"]
fn a_routed_address_keeps_its_promises_under_faults() {
    let lasts = Span::seconds(2);
    let plan = Plan::quiet(Layout::plain(Mode::Routed))
        .at(0, 0, Fault::Pause(Target::Leader, Threads::All, lasts))
        .at(1, 0, Fault::Isolate(Target::Leader, lasts))
        .at(2, 0, Fault::Restart(Target::Machine(1), lasts));
    let round = play_and_pass(&plan);
    let reached = [Situation::OwnerPausedPastLease, Situation::ConnectionSurvived];
    assert_eq!(round.judgement.coverage.missing(&reached), []);
}

#[test]
#[ignore = "slow"]
fn an_isolated_server_stays_closed_if_it_reboots_before_its_announcement_expires() {
    // From seed 1798889754, for each server, with a shorter reboot.
    let layout = Layout { vip: FIRST_VIP6, ..Layout::plain(Mode::Routed) };
    let plan = (0..3).fold(Plan::quiet(layout), |plan, number| {
        let server = Target::Machine(number as usize);
        let plan = plan.at(number, 0, Fault::Isolate(server, Span::millis(2736)));
        plan.at(number, 208, Fault::Reboot(server, Span::millis(200)))
    });
    assert!(play_and_pass(&plan).judgement.coverage.count(Situation::ClosedUnderLoad) > 0);
}

#[test]
#[ignore = "slow"]
fn two_servers_keep_their_promises_for_ipv6_and_udp() {
    let lasts = Span::seconds(3);
    for members in [Members::TwoAndWitness, Members::TwoAndRouter] {
        let plan =
            Plan::quiet(Layout { members, vip: FIRST_VIP6, has_udp: true, ..Layout::plain(Mode::Flood) })
                .at(0, 0, Fault::Pause(Target::Leader, Threads::All, lasts))
                .at(1, 0, Fault::Isolate(Target::Leader, lasts));
        let reached = [Situation::FailedOverIpv6, Situation::DatagramDuringFailure];
        assert_eq!(play_and_pass(&plan).judgement.coverage.missing(&reached), [], "{members:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_server_rejoins_while_its_disk_fails_and_its_console_is_used() {
    // The second daemon takes over, and is away until the disk fails. Only then does the first learn that it must rejoin.
    let (lasts, [first, second]) = (Span::seconds(3), [0, 1].map(Target::Machine));
    let plan = Plan::quiet(Layout { members: Members::TwoAndRouter, ..Layout::plain(Mode::Directed) })
        .at(0, 0, Fault::Pause(first, Threads::All, lasts))
        .at(0, 100, Fault::Real(first, RealFault::Browse(lasts)))
        .at(0, 100, Fault::Real(first, RealFault::FailDisk(lasts)))
        .at(0, 2_500, Fault::Restart(second, Span::millis(700)));
    play_and_pass(&plan);
}

#[test]
#[ignore = "slow"]
fn a_server_is_replaced_while_the_tie_break_decides() {
    // The removal precedes the takeover only in the log of a leader. The second server leads after the first episode.
    let replace = Fault::Real(Target::Machine(0), RealFault::Operate(Procedure::Replace));
    let pair = Layout { members: Members::TwoAndRouter, ..Layout::plain(Mode::Directed) };
    play_and_pass(&Plan::quiet(pair).at(0, 0, replace.clone()).at(1, 0, replace));
}

#[test]
#[ignore = "slow"]
fn a_daemon_is_paused_for_longer_than_a_page_may_take() {
    // A page waits for the status of the paused peer. Each episode pauses the console's daemon later in that wait.
    let (lasts, [console, peer]) = (Span::seconds(3), [0, 1].map(Target::Machine));
    let plan = (0..3).fold(Plan::quiet(Layout::plain(Mode::Routed)), |plan, episode| {
        plan.at(episode, 0, Fault::Real(console, RealFault::Browse(lasts)))
            .at(episode, 1_500, Fault::Pause(peer, Threads::All, lasts))
            .at(episode, 1_700 + 200 * episode, Fault::Pause(console, Threads::All, Span::millis(10_400)))
    });
    play_and_pass(&plan);
}

#[test]
#[ignore = "slow"]
fn a_server_reboots_while_a_user_logs_in() {
    // The time of the login depends on the machine, so each episode cuts the power later.
    let (lasts, server) = (Span::seconds(2), Target::Machine(2));
    let plan = (0..5).fold(Plan::quiet(Layout::plain(Mode::Routed)), |plan, episode| {
        let plan = plan.at(episode, 0, Fault::Real(server, RealFault::Browse(lasts)));
        plan.at(episode, 50 + 100 * episode, Fault::Reboot(server, lasts))
    });
    play_and_pass(&plan);
}

/// The freeze forces the order that the schedule above reaches only by chance.
#[test]
#[ignore = "slow"]
fn a_request_that_a_reboot_has_lost_ends_with_a_reset() -> Result<()> {
    let (farm, node) = (Farm::of("lost-call", 1, |spec| spec)?, Place::Node(1));
    let caller = Caller::new(&farm, node)?;
    farm.freeze(node)?;
    std::thread::scope(|scope| {
        let request = scope.spawn(|| caller.send("GET", "/healthz", b""));
        let filter = ["-Hti", "state", "established", "sport", &format!(":{HTTP_PORT}")];
        shell::await_value("the node has received the request", LIMIT, || {
            Ok(shell::run(farm.command(node, "ss")?.args(filter))?.contains("bytes_received").then_some(()))
        })?;
        farm.power_off(node)?;
        farm.power_on(node)?;
        let error = request.join().unwrap().err().context("the request was answered")?;
        ensure!(error.to_string().contains("reset by peer"), error);
        Ok(())
    })
}
