//! The life of a mirror module. Every wait also writes, and fails if an acknowledged write is lost.

use std::time::{Duration, Instant};

use farm_mirror::Disk;
use farm_proto::v1::farm_server::Farm;
use farm_proto::v1::{self, LifeStatus, ModuleAction, Place};
use farm_view::goal::{Goal, LongAction, Progress};

use super::trio::{A, B, MODULE, NAMES, Trio, WITNESS, local};

/// Longer than the grace period of the profile `standard`, so that a wrong handover shows.
const BEYOND_GRACE: Duration = Duration::from_secs(2);

#[track_caller]
fn swap(trio: &Trio) {
    let request = v1::ModuleSwapRequest { module: MODULE.into(), dry_run: false };
    trio.call(A, async |api| api.module_swap(local(request)).await);
}

/// Asks for a verification. The error is the code of the refusal.
fn verify(trio: &Trio, node: usize) -> Result<(), String> {
    let request = v1::ModuleVerifyRequest { module: MODULE.into(), dry_run: false };
    let answer =
        trio.call(node, async |api| Ok(tonic::Response::new(api.module_verify(local(request)).await)));
    answer.map(drop).map_err(|status| status.metadata().get("farm-code").unwrap().to_str().unwrap().into())
}

fn stop_and_remove(trio: &mut Trio, node: Option<usize>) {
    trio.control(node, ModuleAction::Stop);
    trio.until_in(A, Place::Stop);
    trio.until(|trio| !trio.life(B).busy);
    assert_eq!([A, B].map(|node| trio.disks.state(node).disk), [Disk::Detached; 2]);
    trio.call(A, async |api| {
        api.module_remove(local(v1::ModuleRemoveRequest { module: MODULE.into() })).await
    });
    trio.until(|trio| !trio.has_volume(A));
    assert!(trio.disks.kept(A).is_empty(), "the data of the primary was moved out");
}

#[test]
fn a_mirror_starts_where_the_files_are_and_is_swapped_verified_and_removed() {
    let mut trio = Trio::new();
    trio.disks.put_files(B);
    trio.disks.hold_resync(true);
    trio.control(None, ModuleAction::Start);
    trio.until_in(B, Place::Alone);
    trio.until(|trio| trio.life(A).place() == Place::Second && !trio.life(A).busy);
    assert_eq!(trio.life(A).status(), LifeStatus::Transient);
    assert_eq!(trio.life(A).replica.unwrap().resync.unwrap().remaining_ms, Some(2000));
    trio.disks.hold_resync(false);
    trio.until_redundant(B);

    trio.set(B, "hold-stop_prim", true);
    swap(&trio);
    trio.until(|trio| trio.calls(B).ends_with("stop_prim"));
    assert_eq!([A, B].map(|node| trio.disks.is_mounted(node)), [false, true]);
    trio.set(B, "hold-stop_prim", false);
    trio.until_redundant(A);
    assert_eq!(trio.calls(A), "start_second stop_second start_prim");
    assert_eq!(trio.calls(B), "start_prim stop_prim start_second");

    assert_eq!(verify(&trio, B), Ok(()));
    trio.until(|trio| trio.life(A).replica.unwrap().verified.is_some());
    let verified = trio.life(A).replica.unwrap().verified;
    trio.apply("verify_interval = '1s'");
    trio.until(|trio| trio.life(A).replica.unwrap().verified != verified);

    stop_and_remove(&mut trio, None);
    trio.until(|trio| !trio.has_volume(B));
}

#[test]
fn the_secondary_takes_over_and_a_frozen_primary_is_freed() {
    let mut trio = Trio::running();
    trio.lose_power(A);
    trio.until_in(B, Place::Alone);
    trio.start(A);
    trio.until_redundant(B);

    trio.kill(B);
    trio.until_in(A, Place::Alone);
    assert!(trio.disks.state(B).frozen && trio.group(B).is_populated().unwrap());
    // Like a real script, it does not end while the volume is frozen.
    trio.set(B, "hold-stop_prim", true);
    trio.start(B);
    trio.until(|trio| !trio.disks.state(B).frozen);
    trio.set(B, "hold-stop_prim", false);
    trio.until_redundant(A);
    assert_eq!(trio.life(B).loops, 0);
}

#[test]
fn the_restart_limit_hands_over_and_replication_continues() {
    let mut trio = Trio::running();
    trio.group(A).kill().unwrap();
    trio.until(|trio| trio.calls(A) == "start_prim stop_prim start_prim");
    trio.until_redundant(A);
    trio.group(A).kill().unwrap();
    trio.until_in(B, Place::Prim);
    assert!(trio.life(A).failed);
    // Farm retries there when no other server is left.
    trio.lose_power(B);
    trio.until_in(A, Place::Alone);
}

/// The secondary has moved, and the primary is lost before they meet.
#[test]
#[ignore = "slow"]
fn the_volume_of_a_server_with_a_new_address_is_replaced_before_it_takes_over() {
    let mut trio = Trio::running();
    trio.lose_power(B);
    trio.lose_power(A);
    trio.hosts[B] = 12;
    trio.start(B);
    trio.start(A);
    trio.until(|trio| trio.disks.kept(B).len() == 1);
    trio.until_redundant(A);
    trio.lose_power(A);
    trio.until_in(B, Place::Alone);
    assert_eq!(trio.disks.kept(B).len(), 1);
}

#[test]
#[ignore = "slow"]
fn the_only_fresh_volume_needs_an_operator_after_its_server_has_moved() {
    let mut trio = Trio::running();
    trio.disks.cut(true);
    trio.until_in(A, Place::Alone);
    trio.lose_power(A);
    trio.hosts[A] = 11;
    trio.disks.cut(false);
    trio.start(A);
    trio.until(|trio| format!("{:?}", trio.life(A)).contains("may be an old copy"));
    assert!(!trio.disks.state(A).primary && trio.disks.kept(A).is_empty());
    let mut force =
        v1::ModuleForceRequest { module: MODULE.into(), node: NAMES[A].into(), ..Default::default() };
    let dry_run = v1::ModuleForceRequest { dry_run: true, ..force.clone() };
    force.generation = trio.call(A, async |api| api.module_force(local(dry_run)).await).generation;
    trio.call(A, async |api| api.module_force(local(force)).await);
    trio.until_redundant(A);
    assert!(trio.disks.kept(A).is_empty());
}

#[test]
#[ignore = "slow"]
fn a_primary_keeps_its_application_without_a_peer_a_quorum_or_a_daemon() {
    let mut trio = Trio::running();
    let processes = trio.group(A).processes().unwrap();
    trio.disks.cut(true);
    trio.until_in(A, Place::Alone);
    trio.disks.cut(false);
    trio.until_redundant(A);

    trio.kill(WITNESS);
    trio.lose_power(B);
    trio.kill(A);
    trio.start(A);
    trio.until(|trio| trio.life(A).replica.is_some_and(|replica| replica.frozen));
    trio.start(WITNESS);
    trio.until_in(A, Place::Alone);
    trio.start(B);
    trio.until_redundant(A);
    assert_eq!((trio.calls(A), trio.group(A).processes().unwrap()), ("start_prim".into(), processes));
}

#[test]
#[ignore = "slow"]
fn a_primary_without_its_peer_is_not_verified() {
    let mut trio = Trio::running();
    trio.kill(WITNESS);
    trio.lose_power(B);
    trio.until(|trio| trio.life(A).replica.is_some_and(|replica| replica.frozen));
    assert_eq!(trio.life(A).place(), Place::Prim);
    assert_eq!(verify(&trio, A), Err("mirror_not_verifiable".into()));
}

#[test]
#[ignore = "slow"]
fn a_failing_repair_is_retried_and_reported_once() {
    let mut trio = Trio::running();
    trio.disks.damage();
    trio.disks.fail_disconnects(4);
    assert_eq!(verify(&trio, A), Ok(()));
    trio.until(|trio| !trio.disks.is_damaged());
    trio.until_redundant(A);
    assert_eq!(trio.count_events(A, "mirror_storage"), 1);
}

#[test]
#[ignore = "slow"]
fn the_encryption_is_switched_while_the_application_runs() {
    let mut trio = Trio::running();
    for (keys, encrypted) in [("private_network = true", false), ("", true)] {
        trio.apply(keys);
        let has_switched = |replica: v1::Replica| replica.connected && replica.encrypted == encrypted;
        trio.until(|trio| [A, B].iter().all(|node| trio.life(*node).replica.is_some_and(has_switched)));
        trio.until_redundant(A);
    }
    assert_eq!(trio.calls(A), "start_prim");
}

#[test]
#[ignore = "slow"]
fn a_volume_grows_without_a_failover_and_only_md_restarts_the_application() {
    for (engine, calls) in [("drbd", "start_prim"), ("md", "start_prim stop_prim start_prim")] {
        let grows = move || {
            let mut trio = Trio::with(&format!("engine = '{engine}'"));
            trio.control(None, ModuleAction::Start);
            trio.until_redundant(A);
            trio.apply(&format!("engine = '{engine}'\nsize = '128MiB'"));
            let has_grown = |replica: v1::Replica| replica.size_bytes == 128 << 20 && !replica.growing;
            trio.until(|trio| [A, B].iter().all(|node| trio.life(*node).replica.is_some_and(has_grown)));
            trio.until_redundant(A);
            assert_eq!((trio.calls(A), trio.life(A).loops), (calls.into(), 0));
        };
        // Each trio needs the namespaces of its own thread.
        std::thread::spawn(grows).join().unwrap();
    }
}

#[test]
fn a_full_volume_causes_no_failover_and_can_be_mounted_without_the_application() {
    let mut trio = Trio::running();
    trio.disks.fill(true);
    trio.set(A, "fail-start_prim", true);
    trio.until(|trio| trio.life(A).replica.is_some_and(|replica| replica.full));
    trio.control(Some(A), ModuleAction::Restart);
    trio.until(|trio| trio.life(A).failed);
    assert_eq!(trio.life(A).coded_cause.unwrap().code, "volume_is_full");
    let failed_at = Instant::now();
    trio.until(|trio| {
        assert!(trio.disks.is_mounted(A));
        failed_at.elapsed() > BEYOND_GRACE && trio.life(A).failed
    });
    trio.set(A, "fail-start_prim", false);
    trio.disks.fill(false);
    trio.until_redundant(A);
    assert_eq!(trio.calls(B), "start_second");

    trio.control(None, ModuleAction::Stop);
    trio.until_in(A, Place::Stop);
    let starts = trio.calls(A).matches("start_prim").count();
    trio.control(None, ModuleAction::Mount);
    trio.until_in(A, Place::Wait);
    trio.until_in(B, Place::Second);
    trio.until(|trio| trio.disks.is_mounted(A) && trio.disks.read(B) == trio.acknowledged);
    assert_eq!(trio.calls(A).matches("start_prim").count(), starts);
    trio.control(None, ModuleAction::Start);
    trio.until_redundant(A);
}

#[test]
#[ignore = "slow"]
fn a_mount_outlasts_a_failover_and_a_reboot_until_the_unmount() {
    let mut trio = Trio::new();
    trio.control(None, ModuleAction::Mount);
    trio.until_in(B, Place::Second);
    trio.lose_power(A);
    trio.until(|trio| trio.disks.is_mounted(B));
    trio.start(A);
    trio.until_in(A, Place::Second);
    assert!(trio.life(A).replica.unwrap().mounted_only);
    trio.control(None, ModuleAction::Unmount);
    trio.until_in(B, Place::Stop);
    assert!(!trio.disks.is_mounted(B));
    assert!([A, B].iter().all(|node| !trio.calls(*node).contains("start_prim")));
}

fn fails_on_both(trio: &Trio, node: usize) -> bool {
    trio.life(node).replica.is_some_and(|replica| replica.fails_on_both)
}

/// The start fails on `a`, and then on `b`, which reaches its restart limit.
fn broken_on_both() -> Trio {
    let mut trio = Trio::running();
    for (node, flag) in [(A, "fail-start_prim"), (B, "fail-start_prim"), (B, "hold-start_prim")] {
        trio.set(node, flag, true);
    }
    trio.control(Some(A), ModuleAction::Restart);
    trio.until(|trio| trio.calls(B).ends_with("start_prim"));
    trio.until_in(A, Place::Second);
    assert_eq!(restart_progress(&trio), Progress::Running);
    trio.print(B, "shop.conf: syntax error");
    trio.set(B, "hold-start_prim", false);
    trio.until(|trio| trio.life(B).failed && fails_on_both(trio, B));
    trio.until(|trio| restart_progress(trio) == Progress::Failed);
    trio
}

/// What `module restart --wait` makes of a restart on `a`.
fn restart_progress(trio: &Trio) -> Progress {
    let status = trio.call(A, async |api| api.status(local(v1::StatusRequest::default())).await);
    Goal::on(LongAction::Restart, MODULE, NAMES[A]).check(&status).progress
}

#[test]
#[ignore = "slow"]
fn an_application_that_fails_on_both_servers_stays_is_named_first_and_recovers() {
    let mut trio = broken_on_both();
    let (calls, failed_at) = (trio.calls(A), Instant::now());
    trio.until(|trio| {
        assert!(trio.disks.is_mounted(B));
        failed_at.elapsed() > 2 * BEYOND_GRACE
    });
    let status = trio.call(A, async |api| api.status(local(v1::StatusRequest::default())).await);
    let first = &status.conditions[0];
    assert_eq!((&*first.code, &*first.next), ("mirror_fails", "farmctl module mount shop"));
    assert!(first.cause.ends_with("shop.conf: syntax error"), "{first:?}");

    trio.set(B, "fail-start_prim", false);
    trio.until_redundant(B);
    assert_eq!(trio.calls(A), calls);

    // The earlier failure of `a` does not count any more.
    trio.set(A, "fail-start_prim", false);
    trio.set(B, "fail-start_prim", true);
    trio.control(Some(B), ModuleAction::Restart);
    trio.until_redundant(A);
}

#[test]
#[ignore = "slow"]
fn a_failure_on_both_servers_still_fails_over_and_a_returning_server_follows_the_mount() {
    let mut trio = broken_on_both();
    trio.lose_power(B);
    trio.until(|trio| trio.disks.is_mounted(A) && trio.life(A).failed && fails_on_both(trio, A));
    trio.control(Some(A), ModuleAction::Mount);
    trio.until_in(A, Place::Wait);
    assert!(!fails_on_both(&trio, A));

    let starts = trio.calls(B).matches("start_prim").count();
    trio.set(B, "fail-start_prim", false);
    trio.start(B);
    trio.until_in(B, Place::Second);
    trio.until_all_vote();
    trio.lose_power(A);
    trio.until(|trio| trio.disks.is_mounted(B));
    trio.until_in(B, Place::Wait);
    assert_eq!(trio.calls(B).matches("start_prim").count(), starts);
    trio.control(Some(B), ModuleAction::Start);
    trio.until_in(B, Place::Alone);
}

/// For `make mirror-bench`. The scripts and the storage take almost no time here.
#[test]
#[ignore = "slow"]
fn own_time_of_a_takeover() {
    let (mut trio, mut primary) = (Trio::running(), A);
    for (name, is_swap) in [("failover", false), ("swap", true)] {
        let mut times = Vec::new();
        for _ in 0..3 {
            let (began, secondary) = (Instant::now(), 1 - primary);
            if is_swap {
                swap(&trio);
            } else {
                trio.lose_power(primary);
            }
            trio.until(|trio| {
                let life = trio.life(secondary);
                matches!(life.place(), Place::Prim | Place::Alone) && life.status() == LifeStatus::Ready
            });
            times.push(began.elapsed());
            if !is_swap {
                trio.start(primary);
            }
            trio.until_redundant(secondary);
            primary = secondary;
        }
        times.sort();
        println!("{name} without emulation and storage, profile standard: Farm {:.2?}", times[1]);
    }
}

#[test]
#[ignore = "slow"]
fn planned_stops_hand_over() {
    let mut trio = Trio::running();
    let request = v1::MaintenanceOnRequest { node: NAMES[A].into(), ..Default::default() };
    trio.call(A, async |api| api.maintenance_on(local(request)).await);
    trio.until_in(B, Place::Prim);
    trio.call(A, async |api| {
        api.maintenance_off(local(v1::MaintenanceOffRequest { node: NAMES[A].into() })).await
    });
    trio.until_redundant(B);

    trio.terminate(B);
    assert!(!trio.disks.is_mounted(B));
    trio.start(B);
    trio.until_redundant(A);

    trio.control(Some(A), ModuleAction::Stopstart);
    trio.until_redundant(B);

    trio.control(Some(B), ModuleAction::Shutdown);
    trio.until_in(B, Place::Stop);
    trio.lose_power(B);
    trio.until_in(A, Place::Alone);
    trio.start(B);
    trio.until_redundant(A);

    trio.apply("prefer = 'b'");
    trio.until_redundant(B);
}

#[test]
#[ignore = "slow"]
fn a_swap_survives_a_daemon_restart_in_each_script() {
    let mut trio = Trio::running();
    let mut primary = A;
    for (script, on_primary) in
        [("stop_prim", true), ("stop_second", false), ("start_prim", false), ("start_second", true)]
    {
        let (node, hold) = (if on_primary { primary } else { 1 - primary }, format!("hold-{script}"));
        trio.set(node, &hold, true);
        swap(&trio);
        trio.until(|trio| trio.calls(node).ends_with(script));
        trio.kill(node);
        trio.set(node, &hold, false);
        trio.start(node);
        trio.until(|trio| [A, B].iter().all(|node| trio.life(*node).status() == LifeStatus::Ready));
        primary = if trio.disks.is_mounted(A) { A } else { B };
        trio.until_redundant(primary);
        // Resets the count of automatic restarts.
        trio.control(None, ModuleAction::Start);
    }
}

#[test]
#[ignore = "slow"]
fn a_failing_start_and_a_failing_disk_hand_over() {
    let mut trio = Trio::running();
    trio.set(A, "fail-start_prim", true);
    trio.control(Some(A), ModuleAction::Restart);
    trio.until_redundant(B);
    trio.set(A, "fail-start_prim", false);
    trio.disks.fail_disk(B);
    trio.until(|trio| trio.calls(A).ends_with("stop_second start_prim"));
    trio.until_redundant(A);
    trio.disks.fail_disk(B);
    trio.until_in(A, Place::Alone);
    trio.control(Some(B), ModuleAction::Stopstart);
    trio.until_redundant(A);
}

#[test]
#[ignore = "slow"]
fn an_outdated_server_waits_until_it_is_forced_and_the_other_copy_is_kept() {
    let mut trio = Trio::running();
    trio.lose_power(B);
    trio.until_in(A, Place::Alone);
    trio.until(|trio| trio.disks.read(A) != trio.disks.read(B));
    trio.lose_power(A);
    trio.start(B);
    trio.until_in(B, Place::Wait);
    trio.until(|trio| trio.life(B).cause.contains("newer"));
    assert!(!trio.calls(B).contains("start_prim"));

    trio.acknowledged = trio.disks.read(B);
    let mut request = v1::ModuleForceRequest {
        module: MODULE.into(),
        node: NAMES[B].into(),
        dry_run: true,
        ..Default::default()
    };
    let planned = trio.call(B, async |api| api.module_force(local(request.clone())).await);
    assert!(planned.loss.contains("would be lost"), "{planned:?}");
    (request.dry_run, request.generation) = (false, planned.generation);
    trio.call(B, async |api| api.module_force(local(request)).await);
    trio.until_in(B, Place::Alone);
    trio.start(A);
    trio.until_redundant(B);
    assert_eq!(trio.disks.kept(A).len(), 1);
}

#[test]
#[ignore = "slow"]
fn a_server_that_missed_the_removal_keeps_its_volume_aside() {
    let mut trio = Trio::running();
    trio.lose_power(B);
    trio.until_in(A, Place::Alone);
    stop_and_remove(&mut trio, Some(A));
    trio.start(B);
    trio.until(|trio| !trio.has_volume(B));
    assert_eq!(trio.disks.kept(B).len(), 1);
}

#[test]
fn an_upgrade_excuses_the_application_but_not_its_server() {
    let mut trio = Trio::running();
    let waits = |trio: &Trio| trio.life(A).coded_doing.is_some_and(|doing| doing.code == "step_packages");
    // Without an upgrade, the second failure would exceed the restart limit.
    for restarts in 1..=2 {
        let upgrade = trio.upgrade(A);
        trio.group(A).kill().unwrap();
        trio.until(waits);
        assert_eq!(trio.calls(A).matches("stop_prim").count(), restarts - 1);
        drop(upgrade);
        trio.until_redundant(A);
    }
    assert_eq!((trio.calls(B), trio.life(A).loops), ("start_second".into(), 0));

    let _upgrade = trio.upgrade(A);
    trio.group(A).kill().unwrap();
    trio.until(waits);
    trio.lose_power(A);
    trio.until_in(B, Place::Alone);
}

#[test]
#[ignore = "slow"]
fn an_upgrade_excuses_a_failed_start_and_does_not_delay_a_swap() {
    let mut trio = Trio::running();
    let _upgrade = trio.upgrade(A);
    trio.set(A, "fail-start_prim", true);
    trio.control(Some(A), ModuleAction::Restart);
    trio.until(|trio| trio.life(A).coded_doing.is_some_and(|doing| doing.code == "step_packages"));
    assert_eq!((trio.calls(B), trio.count_events(A, "mirror_upgrade")), ("start_second".into(), 1));
    swap(&trio);
    trio.until_redundant(B);
}

#[test]
#[ignore = "slow"]
fn older_files_become_the_data_only_after_a_confirmation() {
    let mut trio = Trio::new();
    trio.disks.put_files_of(A, 86_400);
    trio.disks.put_files_of(B, 86_460);
    let prim = |node: usize, dry_run| {
        let request = v1::ModulePrimRequest { module: MODULE.into(), node: NAMES[node].into(), dry_run };
        trio.call(A, async |api| Ok(tonic::Response::new(api.module_prim(local(request)).await)))
    };
    let installed_earlier = prim(A, true).unwrap().into_inner();
    assert!(
        installed_earlier.peer_may_be_newer && installed_earlier.loss.is_empty(),
        "{installed_earlier:?}"
    );

    trio.disks.put_files_of(B, 3 * 86_400);
    let newer = prim(B, true).unwrap().into_inner();
    assert!(newer.loss.is_empty() && !newer.peer_may_be_newer, "{newer:?}");
    assert!(["1970-01-02", "1970-01-04"].iter().all(|day| newer.copies.contains(day)), "{newer:?}");
    let refusal = prim(A, false).unwrap_err();
    assert_eq!(refusal.metadata().get("farm-code").unwrap(), "mirror_data_loss");
    assert!(!trio.life(A).wanted);

    let mut force =
        v1::ModuleForceRequest { module: MODULE.into(), node: NAMES[A].into(), ..Default::default() };
    let dry_run = v1::ModuleForceRequest { dry_run: true, ..force.clone() };
    let planned = trio.call(A, async |api| api.module_force(local(dry_run)).await);
    assert_eq!(planned.coded_loss.unwrap().code, "copies_older");
    force.generation = planned.generation;
    trio.call(A, async |api| api.module_force(local(force)).await);
    trio.until_in(A, Place::Alone);
}
