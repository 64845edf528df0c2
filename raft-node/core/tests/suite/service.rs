//! Counters, local facts and the attempts of peers together say whether clients are served.

use std::collections::BTreeMap;

use farm_common::tally::ServiceCounts;
use farm_core::id::NodeId;
use farm_core::model::Criterion;
use farm_core::service::{Fault, Obstacle, Recheck, ServiceWatch, Standing, Standings, probe_source};
use farm_core::time::{BootTime, Span};

use crate::world::{World, service};

const IDLE: ServiceCounts = ServiceCounts { packets: 0, bytes: 0, attempts: 0, repeats: 0, completions: 0 };
const SERVED: ServiceCounts = ServiceCounts { attempts: 9, completions: 9, ..IDLE };
const FAILING: ServiceCounts = ServiceCounts { attempts: 1, repeats: 1, ..IDLE };

/// A server with one service, sampled once a second.
#[derive(Default)]
struct Server {
    watch: ServiceWatch,
    now: BootTime,
    obstacle: Option<Obstacle>,
    full: bool,
    /// Whether a peer gets an answer; `None` if its failure proves nothing.
    answers: Option<bool>,
    /// The resets of peers since the last sample.
    resets: u64,
}

impl Server {
    /// Returns the first fault within `seconds`.
    fn run(&mut self, seconds: u64, counts: ServiceCounts) -> Option<Fault> {
        let mut first = None;
        for _ in 0..seconds {
            self.now = self.now + Span::seconds(1);
            let completions = counts.completions + std::mem::take(&mut self.resets);
            self.watch.observe(self.now, ServiceCounts { completions, ..counts }, self.obstacle, self.full);
            if self.watch.wants_probe(self.now) {
                self.resets = 2;
                self.watch.on_probe(self.answers, self.resets);
            }
            first = first.or(self.watch.fault(self.now, false).map(|(fault, _)| fault));
        }
        first
    }

    /// One second in which it gets `counts`, unless it has given up its clients. Returns whether it had them.
    fn stand(&mut self, standing: &mut Standing, counts: ServiceCounts) -> bool {
        let owns = standing.failure().is_none();
        self.run(1, if owns { counts } else { IDLE });
        if !owns {
            self.watch.forget_attempts();
        }
        standing.update(self.now, &BTreeMap::from([(service(80).key(), &self.watch)]), owns, false);
        owns
    }
}

#[test]
fn clients_alone_cause_no_fault() {
    let flood = ServiceCounts { attempts: 1_000_000, ..IDLE };
    let datagrams = ServiceCounts { packets: 500, bytes: 50_000, ..IDLE };
    for answers in [Some(true), None] {
        for counts in [flood, FAILING, datagrams, IDLE, SERVED] {
            assert_eq!(Server { answers, ..Server::default() }.run(120, counts), None, "{counts:?}");
        }
    }
}

#[test]
fn a_failed_attempt_of_a_peer_counts_only_while_no_client_completes() {
    let mut server = Server { answers: Some(false), ..Server::default() };
    assert_eq!(server.run(60, ServiceCounts { completions: 1, ..FAILING }), None);
    assert_eq!(server.run(60, IDLE), None);
    assert_eq!(server.run(6, FAILING), Some(Fault::Unanswered));
    assert_eq!(server.run(1, SERVED), None);
}

#[test]
fn a_closed_port_counts_when_clients_call_unless_they_complete() {
    let closed = || Server { obstacle: Some(Obstacle::NoListener), ..Server::default() };
    let mut server = closed();
    assert_eq!(server.run(60, IDLE), None);
    assert_eq!(server.run(4, FAILING), Some(Fault::Obstacle(Obstacle::NoListener)));
    let mut server = Server { answers: Some(true), ..closed() };
    assert_eq!([server.run(2, SERVED), server.run(60, FAILING)], [None; 2]);
}

#[test]
fn a_stray_completion_among_refused_attempts_does_not_refute_a_closed_port() {
    let refused = ServiceCounts { attempts: 6, ..IDLE };
    let mut server = Server { obstacle: Some(Obstacle::NoListener), ..Server::default() };
    server.run(8, refused);
    for counts in [ServiceCounts { attempts: 7, completions: 1, ..IDLE }, refused] {
        assert_eq!(server.run(1, counts), Some(Fault::Obstacle(Obstacle::NoListener)));
    }
    assert_eq!(server.run(1, ServiceCounts { attempts: 1, completions: 1, ..IDLE }), None);
}

#[test]
fn a_slow_application_may_open_its_port_late_unless_clients_fail() {
    let mut server = Server { obstacle: Some(Obstacle::NoListener), ..Server::default() };
    let is_starting = |server: &Server, age| server.watch.starting(server.now, Span::seconds(age)).is_some();
    server.run(60, IDLE);
    assert!(is_starting(&server, 60));
    assert!(!is_starting(&server, 70), "the port was open at first");
    server.run(4, FAILING);
    assert!(!is_starting(&server, 64), "clients fail");
    server.run(56, IDLE);
    assert!(!is_starting(&server, 120), "it takes too long");
}

#[test]
fn a_start_is_not_over_while_the_port_is_open_only_at_another_address() {
    let elsewhere = Obstacle::ListensElsewhere("127.0.0.1:80".parse().unwrap());
    let mut server = Server { obstacle: Some(elsewhere), ..Server::default() };
    server.run(1, IDLE);
    assert!(server.watch.starting(server.now, Span::seconds(1)).is_some());
    server.run(5, IDLE);
    assert_eq!(server.watch.starting(server.now, Span::seconds(6)), None);
    assert_eq!(server.watch.fault(server.now, true).map(|found| found.0), Some(Fault::Obstacle(elsewhere)));
}

#[test]
fn local_clients_do_not_hide_a_missing_route() {
    for obstacle in [Obstacle::NoRoute, Obstacle::DeadGateway([10, 0, 0, 1].into())] {
        let mut server = Server { obstacle: Some(obstacle), ..Server::default() };
        assert_eq!(server.run(60, SERVED), None);
        assert_eq!(server.run(4, ServiceCounts { repeats: 1, ..SERVED }), Some(Fault::Obstacle(obstacle)));
    }
}

#[test]
fn distant_clients_that_never_repeat_a_syn_count_but_handshakes_in_flight_do_not() {
    let mut server = Server { obstacle: Some(Obstacle::NoRoute), ..Server::default() };
    for _ in 0..30 {
        assert_eq!(server.run(1, ServiceCounts { attempts: 10, ..SERVED }), None);
        assert_eq!(server.run(1, ServiceCounts { completions: 10, ..SERVED }), None);
    }
    let impatient = ServiceCounts { attempts: 11, ..SERVED };
    assert_eq!(server.run(4, impatient), Some(Fault::Obstacle(Obstacle::NoRoute)));
}

#[test]
fn completions_that_the_firewall_drops_refute_nothing() {
    let mut server = Server { obstacle: Some(Obstacle::OnlySyns), ..Server::default() };
    assert_eq!(server.run(4, SERVED), Some(Fault::Obstacle(Obstacle::OnlySyns)));
    assert!(server.watch.should_give_up(server.now));
}

#[test]
fn a_list_of_sources_counts_only_if_clients_call_and_none_has_completed() {
    let listed = || Server { obstacle: Some(Obstacle::OnlyListed), ..Server::default() };
    let mut server = listed();
    assert_eq!(server.run(60, IDLE), None);
    assert_eq!(server.run(4, FAILING), Some(Fault::Obstacle(Obstacle::OnlyListed)));
    let mut server = listed();
    assert_eq!([server.run(2, SERVED), server.run(60, FAILING)], [None; 2]);
}

#[test]
fn a_full_accept_queue_counts_only_if_nothing_completes() {
    let mut server = Server { full: true, answers: Some(false), ..Server::default() };
    assert_eq!(server.run(60, ServiceCounts { repeats: 50, ..SERVED }), None);
    assert_eq!(server.run(4, FAILING), Some(Fault::Overloaded));
}

/// When the fault of `server` began, in ms since its first sample.
fn onset(server: &Server) -> Option<u64> {
    let (_, since) = server.watch.fault(server.now, false)?;
    Some(since.since(BootTime::default() + Span::seconds(1)).as_millis())
}

#[test]
fn a_fault_begins_in_the_middle_of_the_sample_with_its_first_sign() {
    let after = |first: ServiceCounts, obstacle| {
        let mut server = Server { answers: Some(false), ..Server::default() };
        server.run(11, SERVED);
        server.obstacle = obstacle;
        server.run(1, first);
        server.run(8, FAILING);
        onset(&server)
    };
    assert_eq!(after(SERVED, Some(Obstacle::PortBlocked)), Some(10_500));
    assert_eq!(after(FAILING, None), Some(10_500));
    assert_eq!(after(ServiceCounts { completions: 4, ..SERVED }, None), Some(10_500));
    assert_eq!(after(SERVED, None), Some(11_500));
    assert_eq!(after(IDLE, None), Some(11_500));
}

#[test]
fn a_fault_includes_the_clients_that_an_unreported_obstacle_has_failed_before_it() {
    for (seconds, counts, began) in
        [(2, FAILING, 500), (2, IDLE, 2_500), (2, SERVED, 2_500), (9, FAILING, 9_500)]
    {
        let mut server = Server::default();
        server.run(1, SERVED);
        server.obstacle = Some(Obstacle::NoListener);
        // Its buckets may arrive only after the first sample.
        server.run(1, IDLE);
        server.run(seconds - 1, counts);
        server.obstacle = Some(Obstacle::PortBlocked);
        server.run(4, FAILING);
        assert_eq!(onset(&server), Some(began), "{seconds} s of {counts:?}");
    }
}

#[test]
fn a_server_without_clients_stays_at_fault_if_one_obstacle_has_hidden_another() {
    use Obstacle::{NoListener, NoRoute, PortBlocked};
    for (first, seconds, second, is_reported) in [
        (PortBlocked, 20, NoListener, true),
        (NoRoute, 20, PortBlocked, true),
        // The reload of a firewall, also during a slow start.
        (PortBlocked, 2, NoListener, false),
        (NoListener, 20, PortBlocked, false),
        // All clients may be local.
        (PortBlocked, 20, NoRoute, false),
    ] {
        let mut server = Server { obstacle: Some(first), ..Server::default() };
        server.run(seconds, IDLE);
        server.obstacle = Some(second);
        server.run(1, IDLE);
        let fault = server.watch.fault(server.now, true).map(|(fault, _)| fault);
        assert_eq!(fault, is_reported.then_some(Fault::Obstacle(second)), "{first:?} for {seconds} s");
        assert!(!server.watch.should_give_up(server.now));
    }
}

#[test]
fn a_refuted_obstacle_counts_again_when_neither_clients_nor_peers_get_an_answer() {
    for obstacle in [Obstacle::PortBlocked, Obstacle::NoListener] {
        for (answers, seconds, began) in [(Some(false), 2, 500), (None, 2, 500), (None, 60, 60_500)] {
            let mut server = Server { answers, ..Server::default() };
            server.run(1, SERVED);
            server.obstacle = Some(obstacle);
            assert_eq!([server.run(seconds, SERVED), server.run(5, FAILING)], [None; 2]);
            assert_eq!(server.run(1, FAILING), Some(Fault::Obstacle(obstacle)));
            server.run(10, FAILING);
            assert_eq!(onset(&server), Some(began), "{answers:?} after {seconds} s");
            assert_eq!(server.run(1, SERVED), None);
        }
    }
}

#[test]
fn a_dead_gateway_dates_back_to_its_last_answer_but_not_before_the_service_opened() {
    let mut server = Server::default();
    server.run(11, SERVED);
    server.obstacle = Some(Obstacle::DeadGateway([10, 0, 0, 1].into()));
    server.run(1, IDLE);
    server.watch.date_dead_gateway(server.now - Span::seconds(5));
    assert_eq!(onset(&server), None, "the grace period begins when it is found");
    server.run(3, IDLE);
    assert_eq!(onset(&server), Some(6_000));
    server.watch.date_dead_gateway(BootTime::default());
    assert_eq!(onset(&server), Some(0));
}

/// For how many seconds `server` has its clients, and has none, in turn. Its clients fail whenever it has them.
fn turns(mut server: Server, seconds: u64) -> Vec<usize> {
    let mut standing = Standing::default();
    let history: Vec<bool> = (0..seconds).map(|_| server.stand(&mut standing, FAILING)).collect();
    history.chunk_by(|a, b| a == b).map(<[bool]>::len).collect()
}

#[test]
fn a_failing_server_is_retried_after_growing_pauses_unless_the_obstacle_is_known() {
    let unanswering = || Server { answers: Some(false), ..Server::default() };
    assert_eq!(turns(unanswering(), 88), [6, 10, 6, 20, 6, 40]);
    assert_eq!(turns(Server { obstacle: Some(Obstacle::PortBlocked), ..unanswering() }, 88), [4, 84]);
    assert_eq!(turns(Server { full: true, ..unanswering() }, 88), [88], "overload moves nothing");
}

/// Whether `server` says that it fails after `seconds` without clients.
fn fails_when_idle(server: &mut Server, standing: &mut Standing, seconds: u64) -> bool {
    for _ in 0..seconds {
        server.run(1, IDLE);
        standing.update(server.now, &BTreeMap::from([(service(80).key(), &server.watch)]), false, true);
    }
    standing.is_failing()
}

#[test]
fn a_server_without_clients_stays_out_once_it_is_known_to_refuse_all() {
    use Obstacle::{NoListener, NoRoute, OnlyListed, PortBlocked};
    for (obstacle, seconds, is_out) in [
        (PortBlocked, 2, false),
        (PortBlocked, 5, true),
        (NoListener, 5, false),
        (NoListener, 12, true),
        (NoRoute, 60, false),
        (OnlyListed, 60, false),
    ] {
        let mut server = Server { obstacle: Some(obstacle), ..Server::default() };
        let mut standing = Standing::default();
        assert_eq!(fails_when_idle(&mut server, &mut standing, seconds), is_out, "{obstacle:?}, {seconds} s");
        server.obstacle = None;
        assert!(!fails_when_idle(&mut server, &mut standing, 1), "{obstacle:?}");
    }
}

#[test]
fn a_failing_server_stays_out_over_a_restart_of_its_application_unless_the_obstacle_is_gone() {
    for afterwards in [Some(Obstacle::PortBlocked), None] {
        let mut server = Server { obstacle: Some(Obstacle::PortBlocked), ..Server::default() };
        let mut standing = Standing::default();
        assert!((0..10).any(|_| !server.stand(&mut standing, FAILING)));
        standing.close();
        standing.close();
        assert!(standing.is_failing());
        let mut server = Server { now: server.now, obstacle: afterwards, ..Server::default() };
        for _ in 0..10 {
            assert_eq!(fails_when_idle(&mut server, &mut standing, 1), afterwards.is_some());
        }
    }
}

#[test]
fn an_obstacle_is_in_its_grace_only_until_it_is_a_fault() {
    use Obstacle::{NoListener, NoRoute, OnlyListed, OnlySyns, PortBlocked};
    for (obstacle, has_application, grace) in [
        (Some(PortBlocked), false, 3),
        (Some(OnlySyns), true, 3),
        (Some(NoRoute), true, 3),
        (Some(NoListener), true, 10),
        (Some(NoListener), false, 0),
        (Some(OnlyListed), true, 0),
        (None, true, 0),
    ] {
        let mut server = Server { obstacle, ..Server::default() };
        for second in 0..20 {
            server.run(1, IDLE);
            let is_in_grace = server.watch.is_in_grace(server.now, has_application);
            assert_eq!(is_in_grace, second < grace, "{obstacle:?} after {second} s");
        }
    }
}

#[test]
fn a_blocked_owner_keeps_its_buckets_while_no_client_calls_but_does_not_get_them_again() {
    let mut server = Server { obstacle: Some(Obstacle::PortBlocked), ..Server::default() };
    let mut standing = Standing::default();
    assert!((0..10).all(|_| server.stand(&mut standing, IDLE) && !standing.is_failing()));
    standing.close();
    assert!(standing.is_failing());
}

#[test]
fn one_failing_server_gives_up_its_clients_if_a_peer_is_sound() {
    let mut world = World::new(3, 12);
    world.service_add();
    world.run(3_000);
    let (failing, sound) =
        (Standings { failing: u32::MAX, sound: 0 }, Standings { failing: 0, sound: u32::MAX });
    let unsure = Standings::default();
    let steps = [
        ([failing, failing, failing], vec![1, 2, 3]),
        ([unsure, failing, unsure], vec![1, 2, 3]),
        ([sound, failing, sound], vec![1, 3]),
        ([failing, failing, sound], vec![1, 3]),
        ([unsure, failing, unsure], vec![1, 3]),
        ([sound, sound, sound], vec![1, 2, 3]),
    ];
    for (said, owners) in steps {
        for (id, standings) in (1..).zip(said) {
            world.servers.get_mut(&NodeId(id)).unwrap().standings = standings;
        }
        world.run(3_000);
        let accepting: Vec<u64> = world.accepting().keys().map(|id| id.0).collect();
        assert_eq!(accepting, owners, "{said:?}\n{}", world.tail());
    }
}

#[test]
fn every_peer_has_a_source_in_a_bucket_of_every_server() {
    let mut world = World::new(3, farm_common::layout::BUCKETS);
    world.service_add();
    world.run(3_000);
    let (mut state, key) = (world.state(), service(80).key());
    for criterion in [Criterion::SourceAddress, Criterion::SourcePort, Criterion::SourceNetwork] {
        state.modules.values_mut().for_each(|module| _ = module.services.insert(key, criterion.into()));
        let assignment = &state.module_of(key.0).unwrap().1.assignment;
        for (sender, target) in [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)] {
            let source = probe_source(&state, NodeId(sender), NodeId(target), key).unwrap();
            let bucket = farm_core::table::bucket_of(&state, source.from, criterion);
            assert_eq!(assignment[bucket.index()].current, Some(NodeId(target)), "{criterion:?}");
            assert!(!source.is_borrowed() || criterion != Criterion::SourcePort);
        }
    }
}

#[test]
fn an_attempt_that_proves_nothing_does_not_make_a_server_sound() {
    let mut server = Server::default();
    server.run(5, FAILING);
    for _ in 0..20 {
        server.run(1, FAILING);
        assert!(server.watch.wants_probe(server.now) && !server.watch.is_sound(server.now));
    }
}

#[test]
fn a_retry_is_reported_until_clients_decide_it() {
    for (counts, seconds) in [(SERVED, 1), (FAILING, 6), (IDLE, 15)] {
        let mut server = Server { answers: Some(false), ..Server::default() };
        let mut standing = Standing::default();
        let mut second = |standing: &mut Standing, counts| {
            server.stand(standing, counts);
            standing.retried().is_some()
        };
        assert_eq!((1..=30).find(|_| second(&mut standing, FAILING)), Some(16));
        assert_eq!((1..=30).find(|_| !second(&mut standing, counts)), Some(seconds));
    }
}

#[test]
fn an_obstacle_that_is_removed_is_not_reported_for_ever_longer() {
    let (mut server, mut standing) = (Server::default(), Standing::default());
    for round in 0..5 {
        for (obstacle, seconds) in [(Some(Obstacle::PortBlocked), 6), (None, 10)] {
            server.obstacle = obstacle;
            for _ in 0..seconds {
                server.stand(&mut standing, if obstacle.is_some() { FAILING } else { IDLE });
            }
            assert_eq!(standing.failure().is_some(), obstacle.is_some(), "round {round}");
        }
    }
}

/// For how many samples a recheck is pending after an outage of `outage` seconds.
fn recheck_after(outage: u64, mut server: Server, counts: ServiceCounts) -> usize {
    let mut recheck = Recheck::Done;
    for _ in 0..outage {
        server.now = server.now + Span::seconds(1);
        recheck.update(server.now, true, false);
    }
    let is_pending = |_: &u32| {
        server.run(1, counts);
        recheck.update(server.now, false, server.watch.has_doubt(server.now));
        recheck.is_pending()
    };
    (0..60).take_while(is_pending).count()
}

#[test]
fn a_recheck_follows_a_long_outage_and_is_short_unless_there_is_a_sign_of_a_fault() {
    let behind = |obstacle| Server { obstacle: Some(obstacle), ..Server::default() };
    assert_eq!(recheck_after(3, Server::default(), FAILING), 0);
    assert_eq!(recheck_after(4, Server::default(), IDLE), 1);
    assert_eq!(recheck_after(60, Server::default(), SERVED), 1);
    assert_eq!(recheck_after(60, behind(Obstacle::NoListener), IDLE), 1);
    assert_eq!(recheck_after(60, behind(Obstacle::PortBlocked), IDLE), 15);
    assert_eq!(recheck_after(60, Server::default(), FAILING), 15);
    assert_eq!(recheck_after(60, Server::default(), ServiceCounts { repeats: 1, ..SERVED }), 15);
}
