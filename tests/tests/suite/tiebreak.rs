//! Two servers with a router as tie-break.

use std::fs::{read_to_string, write};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use farm_lab::witness::BootTime;
use farm_lab::{BUCKETS, FIRST_VIP, Fault, Mode, Network, Place, Status, WEB_MODULE, shell};
use farm_tests::events::Event;
use farm_tests::farm::{Farm, LIMIT, Service};
use farm_tests::fault::{survive, survive_overruled};
use farm_tests::load::Load;
use farm_tests::talk::{Servers, Talk, Talking};

const ONE: Place = Place::Node(1);
const TWO: Place = Place::Node(2);
const BOTH: [Place; 2] = [ONE, TWO];
const ROUTER: &str = "10.77.0.1";
/// An unused address.
const LOCK: &str = "10.77.0.99";
const BETWEEN: [(Place, Place); 2] = [(ONE, TWO), (TWO, ONE)];

fn other(server: Place) -> Place {
    if server == ONE { TWO } else { ONE }
}

/// Two servers that a router decides between.
fn up(prefix: &str, mode: Mode) -> Result<Farm> {
    let farm = Farm::of(prefix, 2, |spec| spec.mode(mode))?;
    farm.set_tie_break()?;
    Ok(farm)
}

/// Both vote, and the router would decide.
fn is_pair(status: &Status) -> bool {
    status.electors.len() == 2 && !status.conditions.iter().any(|c| c.code == "tie_break_idle")
}

/// They do again, and nothing moves any more.
fn await_pair(farm: &Farm) -> Result<Status> {
    let whole = |status: &Status| is_pair(status) && status.at_rest();
    farm.await_status(ONE, "both vote, and the tie-break was tried", LIMIT, whole)
}

#[test]
fn either_dies_and_the_other_one_goes_on_alone() -> Result<()> {
    let farm = up("tie", Mode::Directed)?;
    let first = farm.leader()?;
    survive_overruled(&farm, first, Place::Client, Fault::Kill)?;
    await_pair(&farm)?;
    let next = other(farm.leader()?);
    survive_overruled(&farm, next, Place::Client, Fault::Cut).map(drop)
}

#[test]
#[ignore = "slow"]
fn connections_of_the_server_that_is_left_go_on() -> Result<()> {
    let farm = up("tie-flows", Mode::Directed)?;
    let service = Service::tcp(FIRST_VIP, 8080);
    farm.add_service(service, "source-port")?;
    farm.await_applied()?;
    let _servers = Servers::echo_tcp(&farm, service.at)?;
    let victim = farm.leader()?;
    let stays = other(victim);
    let mut talks = Talk::open_many(&farm, service.at, 60)?;
    let mut load = Load::start(&farm, Place::Client)?;
    // The packet observer must see these close: the victim's last list may still have them, and they are then reset.
    talks.retain(|talk| talk.node == stays);
    load.await_answers_of(&BOTH)?;
    let talking = Talking::start(talks);
    talking.await_rounds(20)?;

    let at = BootTime::now();
    farm.kill_farmd(victim)?;
    farm.await_sole_owner(&[stays])?;
    talking.await_rounds(50)?;
    farm.start_farmd(victim)?;
    // Ask the node that stayed, because its peer still reports its old state. Connections keep some changes open.
    farm.await_status(stays, "both vote again", LIMIT, is_pair)?;
    farm.await_owned_by(&[stays, victim])?;
    let back = BootTime::now();
    load.await_answers_of(&[victim])?;
    talking.await_rounds(100)?;
    talking.stop()?;
    load.await_everybody()?;
    load.expect_change(victim, stays, at);
    load.expect_no_filter(victim, at);
    load.expect_change(stays, victim, back);
    let seen = load.upheld(stays)?;
    let reset = seen.resets(service.at);
    ensure!(reset.is_empty(), "connections were reset: {reset:?}");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn of_three_routers_two_decide() -> Result<()> {
    let farm = Farm::of("tie-three", 2, |spec| spec.mode(Mode::Directed))?;
    let [client, switch] = [Place::Client.address().to_string(), "10.77.0.2".to_owned()];
    farm.namespace(Place::Switch).ip(&format!("addr add {switch}/24 dev {}\n", Network::Lan.bridge()))?;
    let exclusive = ["cluster", "tie-break", "exclusive", "--address", LOCK, ROUTER, &client, &switch];
    let set = farm.farmctl(ONE, &exclusive)?;
    ensure!(set.contains(": passed"), "{set}");
    farm.cut(Place::Router)?;
    let first = farm.leader()?;
    survive_overruled(&farm, first, Place::Client, Fault::Kill)?;
    // The one that is silent is left out, and the next loss is decided, too.
    farm.await_status(ONE, "both vote again", LIMIT, is_pair)?;
    farm.await_owned_by(&BOTH)?;
    let left_out = farm.farmctl(ONE, &["cluster", "tie-break"])?;
    ensure!(left_out.contains(&format!(": passed; not used: {ROUTER}")), "{left_out}");
    let next = other(farm.leader()?);
    survive_overruled(&farm, next, Place::Client, Fault::Kill)?;
    farm.await_status(ONE, "both vote once more", LIMIT, is_pair)?;
    let known = farm.events(ONE)?.len();
    farm.heal(Place::Router)?;
    let again = farm.await_event(ONE, "tie_break_rehearsed", known)?;
    ensure!(!again.text.contains("not"), "all three decide: {}", again.text);
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_router_that_is_silent_is_told_before_it_is_needed() -> Result<()> {
    let farm = up("tie-mute", Mode::Directed)?;
    let silent = |status: &Status| status.conditions.iter().any(|c| c.code == "router_silent");
    farm.farmctl(ONE, &["cluster", "check"])?;
    farm.cut(Place::Router)?;
    for server in BOTH {
        farm.await_event(server, "router_silent", 0)?;
        farm.await_status(server, "it says so", LIMIT, silent)?;
    }
    let check = farm.farmctl_output(ONE, &["cluster", "check"])?;
    let told = String::from_utf8_lossy(&check.stdout).into_owned();
    ensure!(!check.status.success() && told.contains("do not answer node1"), "{told}");
    farm.heal(Place::Router)?;
    farm.await_event(ONE, "router_answers", 0)?;
    farm.await_status(ONE, "all is well", LIMIT, |status| !silent(status))?;
    farm.farmctl(ONE, &["cluster", "check"]).map(drop)
}

#[test]
#[ignore = "slow"]
fn a_router_that_was_replaced_is_told_before_it_is_needed() -> Result<()> {
    let farm = up("tie-new", Mode::Directed)?;
    await_pair(&farm)?;
    let link = Network::Lan.interface();
    farm.namespace(Place::Router).ip(&format!("link set {link} address 02:00:00:00:77:01\n"))?;
    let is_told = |s: &Status| s.conditions.iter().any(|c| c.cause.contains("02:00:00:00:77:01 answers for"));
    // The kernel trusts the previous address for up to 45 s.
    farm.await_status(ONE, "it names the new router", LIMIT + Duration::from_secs(60), is_told)?;
    farm.set_tie_break()?;
    await_pair(&farm).map(drop)
}

#[test]
#[ignore = "slow"]
fn two_servers_without_a_third_vote_are_told_to_add_one() -> Result<()> {
    let farm = Farm::of("tie-advice", 2, |spec| spec)?;
    let screen = farm.farmctl(ONE, &["status"])?;
    ensure!(screen.contains("recommended: farmctl cluster check (without a witness"), "{screen}");
    farm.set_tie_break()?;
    let screen = farm.farmctl(ONE, &["status"])?;
    ensure!(!screen.contains("without a witness"), "{screen}");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn over_a_plain_tie_break_a_survivor_goes_on_and_of_two_survivors_one_joins_anew() -> Result<()> {
    let farm = Farm::of("tie-plain", 2, |spec| spec.mode(Mode::Flood))?;
    farm.farmctl(ONE, &["cluster", "tie-break", "plain", ROUTER])?;
    let first = farm.leader()?;
    survive_overruled(&farm, first, Place::Client, Fault::Kill)?;
    await_pair(&farm)?;
    let before = farm.names(ONE)?;
    farm.block(&BETWEEN)?;
    // The price of a plain tie-break: both do.
    for server in BOTH {
        farm.await_sole_owner(&[server])?;
    }
    farm.unblock(&BETWEEN)?;
    await_pair(&farm)?;
    farm.await_owned_by(&BOTH)?;
    let after = farm.names(ONE)?;
    let kept = before.keys().filter(|id| after.contains_key(id)).count();
    ensure!(kept == 1, "the higher generation holds: {before:?} became {after:?}");
    let load = Load::start(&farm, Place::Client)?;
    load.await_answers_of(&BOTH)?;
    load.await_everybody()?;
    load.upheld(ONE).map(drop)
}

/// What the survivor cannot serve waits for the one that had it, which comes back by itself, also under another name in its
/// file.
#[test]
#[ignore = "slow"]
fn who_is_overruled_by_a_server_in_maintenance_serves_again_when_it_is_back() -> Result<()> {
    let farm = up("tie-work", Mode::Directed)?;
    // One module has no node that can serve it when the server returns.
    let service = ["--vip", "10.77.0.120", "--protocol", "tcp", "--port", "81", "--criterion", "source-port"];
    let add = ["service", "add", "--module", "idle", "--mode", "directed"];
    farm.farmctl(ONE, &[&add[..], &service].concat())?;
    farm.await_status(ONE, "it has owners", LIMIT, |s| s.at_rest() && s.buckets("idle", ONE) > 0)?;
    for server in ["node1", "node2"] {
        farm.farmctl(ONE, &["module", "weight", "idle", server, "0"])?;
    }
    farm.farmctl(ONE, &["node", "maintenance", "on", "node2"])?;
    let mut load = Load::start(&farm, Place::Client)?;
    load.await_answers_of(&[ONE])?;
    let at = BootTime::now();
    farm.power_off(ONE)?;
    farm.await_event(TWO, "taken_over", 0)?;
    let file = farm.directory(ONE)?.join("farmd.toml");
    let renamed = read_to_string(&file)?.replace("name = \"node1\"", "name = \"other\"");
    ensure!(renamed.contains("other"), "{renamed}");
    write(&file, renamed)?;
    farm.power_on(ONE)?;
    farm.await_status(TWO, "it has everything again, and its former self is gone", LIMIT, |status| {
        status.nodes.len() == 2 && status.buckets(WEB_MODULE, ONE) == BUCKETS && is_pair(status)
    })?;
    load.expect_no_filter(ONE, at);
    load.await_everybody()?;
    load.upheld(TWO).map(drop)
}

/// The leader has the removal in its log before the router has decided.
#[test]
fn a_server_that_is_removed_during_the_tie_break_is_gone_afterwards() -> Result<()> {
    let farm = up("tie-leave", Mode::Directed)?;
    let stays = farm.leader()?;
    let lost = other(stays);
    farm.kill_farmd(lost)?;
    farm.farmctl(stays, &["node", "leave", &lost.to_string(), "--now"])?;
    farm.await_status(stays, "the lost server is no member", LIMIT, |status| status.nodes.len() == 1)?;
    farm.await_sole_owner(&[stays])?;
    farm.start_farmd(lost)?;
    farm.await_alone(lost)?;
    farm.join(lost, stays)?;
    await_pair(&farm)?;
    farm.await_owned_by(&BOTH).map(drop)
}

#[test]
#[ignore = "slow"]
fn a_server_that_leaves_during_the_tie_break_stays_and_serves_all_clients() -> Result<()> {
    let farm = up("tie-last", Mode::Directed)?;
    let stays = farm.leader()?;
    farm.kill_farmd(other(stays))?;
    // After the takeover, the command would be refused, with the same result.
    farm.farmctl_output(stays, &["node", "leave"])?;
    farm.await_sole_owner(&[stays])?;
    Load::start(&farm, Place::Client)?.await_everybody()?;
    farm.start_farmd(other(stays))?;
    await_pair(&farm)?;
    farm.await_owned_by(&BOTH).map(drop)
}

#[test]
#[ignore = "slow"]
fn who_was_let_go_while_it_was_away_stays_out_until_somebody_lets_it_in() -> Result<()> {
    let farm = up("tie-let-go", Mode::Directed)?;
    farm.kill_farmd(TWO)?;
    farm.await_sole_owner(&[ONE])?;
    farm.farmctl(ONE, &["node", "leave", "node2"])?;
    farm.await_status(ONE, "node2 is no member", LIMIT, |status| status.nodes.len() == 1)?;
    farm.start_farmd(TWO)?;
    farm.await_alone(TWO)?;
    ensure!(farm.status(ONE)?.nodes.len() == 1, "nobody has let it in");
    farm.join(TWO, ONE)?;
    await_pair(&farm)?;
    farm.await_owned_by(&BOTH).map(drop)
}

#[test]
#[ignore = "slow"]
fn a_server_that_stands_still_is_overruled_and_closed_by_its_kernel() -> Result<()> {
    let farm = up("tie-froz", Mode::Flood)?;
    let first = farm.leader()?;
    survive_overruled(&farm, first, Place::Client, Fault::Freeze).map(drop)
}

#[test]
#[ignore = "slow"]
fn a_server_that_hangs_while_the_tie_break_is_tried_is_overruled_all_the_same() -> Result<()> {
    let farm = up("tie-trial", Mode::Flood)?;
    for leader_hangs in [false, true] {
        let leader = farm.leader()?;
        let hangs = if leader_hangs { leader } else { other(leader) };
        let stays = other(hangs);
        let mut load = Load::start(&farm, Place::Client)?;
        load.await_answers_of(&BOTH)?;
        let known = farm.events(leader)?.len();
        let mut trial = farm.command(stays, "farmctl")?.args(["cluster", "tie-break", "rehearse"]).spawn()?;
        farm.await_event(leader, "tie_break_set", known)?;
        let at = BootTime::now();
        farm.freeze(hangs)?;
        let closed = farm.closed_since(BootTime::now());
        farm.await_sole_owner(&[stays])?;
        load.expect_change(hangs, stays, at);
        load.expect_closed(hangs, closed)?;
        load.await_everybody()?;
        // It now continues its interrupted self-test.
        farm.thaw(hangs)?;
        trial.wait()?;
        await_pair(&farm)?;
        farm.await_owned_by(&BOTH)?;
        load.expect_no_filter(hangs, at);
        load.expect_change(stays, hangs, at);
        load.await_everybody()?;
        load.upheld(stays)?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_server_that_is_stopped_leaves_the_other_one_to_go_on_alone_and_votes_again_when_it_is_back() -> Result<()>
{
    for decides in [false, true] {
        let farm = match decides {
            true => up("stop-tie", Mode::Directed)?,
            false => Farm::of("stop-none", 2, |spec| spec.mode(Mode::Flood))?,
        };
        let before = farm.names(ONE)?;
        let first = farm.leader()?;
        for victim in [first, other(first)] {
            survive(&farm, victim, Place::Client, Fault::Terminate)?;
            await_pair(&farm)?;
        }
        ensure!(farm.names(ONE)? == before, "they are who they were");
        let contest = |event: &Event| event.kind == "contest_begun" || event.kind == "taken_over";
        ensure!(!farm.events(ONE)?.iter().any(contest), "there was nothing to decide");
    }
    Ok(())
}

#[test]
fn servers_that_reach_the_router_and_not_each_other_never_both_accept() -> Result<()> {
    let farm = up("tie-split", Mode::Flood)?;
    let mut load = Load::start(&farm, Place::Client)?;
    load.await_answers_of(&BOTH)?;
    let at = BootTime::now();
    farm.block(&BETWEEN)?;
    let stays = farm.await_sole_owner(&BOTH)?;
    load.expect_change(other(stays), stays, at);
    load.await_answers_of(&[stays])?;
    load.await_everybody()?;
    let contest = farm.farmctl(other(stays), &["cluster", "tie-break"])?;
    ensure!(contest.contains("lost") || contest.contains("together"), "it does not go on: {contest}");
    farm.unblock(&BETWEEN)?;
    await_pair(&farm)?;
    farm.await_owned_by(&BOTH)?;
    load.expect_no_filter(other(stays), at);
    load.expect_change(stays, other(stays), at);
    load.await_answers_of(&BOTH)?;
    load.upheld(stays).map(drop)
}

#[test]
#[ignore = "slow"]
fn without_the_router_nobody_goes_on_and_both_are_back_when_they_meet() -> Result<()> {
    let farm = up("tie-none", Mode::Flood)?;
    let before = farm.names(ONE)?;
    let mut load = Load::start(&farm, Place::Client)?;
    load.await_answers_of(&BOTH)?;
    farm.keep_learnt_mac()?;
    let router = Place::Router;
    let lost = [(ONE, TWO), (TWO, ONE), (router, ONE), (router, TWO)];
    farm.block(&lost)?;
    let closed = |status: &Status| status.conditions.iter().any(|c| c.code == "no_lease");
    for server in BOTH {
        farm.await_status(server, "it accepts nothing", LIMIT, closed)?;
        load.expect_closed(server, BootTime::now())?;
    }
    farm.unblock(&lost)?;
    farm.await_owned_by(&BOTH)?;
    load.await_everybody()?;
    ensure!(farm.names(ONE)? == before, "nobody was overruled");
    load.upheld(ONE).map(drop)
}

#[test]
#[ignore = "slow"]
fn a_daemon_that_restarts_as_planned_is_not_overruled() -> Result<()> {
    let farm = up("tie-again", Mode::Directed)?;
    let before = farm.names(ONE)?;
    let load = Load::start(&farm, Place::Client)?;
    load.await_answers_of(&BOTH)?;
    for server in BOTH {
        farm.farmctl(server, &["node", "restart"])?;
        await_pair(&farm)?;
    }
    // A new timing profile needs a new self-test, which starts automatically.
    farm.farmctl(ONE, &["cluster", "profile", "virtual"])?;
    await_pair(&farm)?;
    ensure!(farm.names(ONE)? == before, "they are who they were");
    let events = farm.events(ONE)?;
    ensure!(events.iter().all(|e| e.kind != "taken_over"), "nobody went on alone");
    load.await_everybody()?;
    load.upheld(ONE).map(drop)
}

/// Seed 1799077333 of the soak: a daemon stopped during a self-test, and the tie-break stayed disabled for a minute.
#[test]
#[ignore = "slow"]
fn a_short_fault_during_the_self_test_disables_the_tie_break_only_briefly() -> Result<()> {
    const SOON: Duration = Duration::from_secs(20);
    let farm = up("tie-retry", Mode::Directed)?;
    let leader = farm.leader()?;
    let rehearse = ["cluster", "tie-break", "rehearse"];

    let known = farm.events(leader)?.len();
    let mut trial = farm.command(leader, "farmctl")?.args(rehearse).spawn()?;
    farm.await_event(leader, "tie_break_set", known)?;
    farm.farmctl(other(leader), &["node", "restart"])?;
    trial.wait()?;
    farm.await_status(leader, "the tie-break works after the restart", SOON, is_pair)?;

    // The router still answers the servers' own addresses, so no server sees it return.
    let nft = |rules: &str| shell::run(farm.command(Place::Router, "nft")?.arg(rules));
    nft(&format!(
        "table ip deaf {{ chain input {{ type filter hook input priority 0; ip saddr {LOCK} drop; }}; }}"
    ))?;
    let failed = farm.farmctl_output(leader, &rehearse)?;
    ensure!(!is_pair(&farm.status(leader)?), "the tie-break is still enabled: {failed:?}");
    nft("delete table ip deaf")?;
    farm.await_status(leader, "the tie-break works after the repair", SOON, is_pair).map(drop)
}

#[test]
#[ignore = "slow"]
fn what_would_not_decide_is_refused_or_said() -> Result<()> {
    let farm = Farm::of("tie-no", 2, |spec| spec.mode(Mode::Directed))?;
    let refused = |words: &[&str]| -> Result<String> {
        let output = farm.farmctl_output(ONE, &[&["cluster", "tie-break"], words].concat())?;
        ensure!(!output.status.success(), "{words:?} is taken: {output:?}");
        Ok(String::from_utf8_lossy(&output.stderr).into_owned() + &String::from_utf8_lossy(&output.stdout))
    };
    let used = refused(&["exclusive", "--address", "10.77.0.50", ROUTER])?;
    ensure!(used.contains("must be free"), "{used}");
    let own = refused(&["exclusive", "--address", "10.77.0.12", ROUTER])?;
    ensure!(own.contains("must be free") || own.contains("an address of a node"), "{own}");
    let nobody = refused(&["plain", "10.77.0.77"])?;
    ensure!(nobody.contains("no host on the link answers"), "{nobody}");
    let twice = format!("addr add {ROUTER}/24 dev eth0\n");
    farm.namespace(Place::Client).ip(&twice)?;
    let several = refused(&["exclusive", "--address", LOCK, ROUTER])?;
    ensure!(several.contains("all answer for"), "{several}");
    farm.namespace(Place::Client).ip(&format!("addr del {ROUTER}/24 dev eth0\n"))?;
    let far = refused(&["plain", "198.51.100.1"])?;
    ensure!(far.contains("is in no network"), "{far}");
    farm.farmctl(ONE, &["cluster", "tie-break", "plain", ROUTER])?;
    let plain = |status: &Status| status.conditions.iter().any(|c| c.code == "tie_break_plain");
    farm.await_status(TWO, "it says what plain means", LIMIT, plain)?;
    let kept = farm.farmctl(TWO, &["cluster", "tie-break"])?;
    ensure!(kept.contains("tie-break plain") && kept.contains(ROUTER), "{kept}");
    farm.farmctl(ONE, &["cluster", "tie-break", "none"])?;
    let none = farm.farmctl(TWO, &["cluster", "tie-break"]).context("it is none")?;
    ensure!(none.contains("No tie-break is set"), "{none}");
    Ok(())
}
