//! Every way to lose a server or to split a cluster: never two acceptors, and the outcome that the documents name.
//! `make splits` writes the table of `docs/splits.md` from a run of these.

use std::fs::read_to_string;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use farm_lab::{Lab, Mode, Place, WEB_MODULE, shell};
use farm_tests::farm::{Farm, LIMIT};
use farm_tests::split::{Expected, Split};

const ONE: Place = Place::Node(1);
const TWO: Place = Place::Node(2);
const PAIR: [Place; 2] = [ONE, TWO];
const WITNESS: Place = Place::Node(3);
const ROUTER: Place = Place::Router;
/// An unused address.
const LOCK: &str = "10.77.0.99";
/// The longest wait of a flapping node for its buckets, in the profile `standard` (docs/protocol.md).
const DAMPING_MAX: Duration = Duration::from_secs(130);
/// Steps of a take-over: the last event that the survivor has written down, and the time since, in ms.
const STEPS: [(&str, u64); 6] = [
    ("", 20),
    ("contest_begun", 0),
    ("contest_begun", 150),
    ("contest_begun", 300),
    ("contest_won", 0),
    ("taken_over", 0),
];

/// Two servers that a router decides between.
struct Two {
    farm: Farm,
}

/// What happens to two servers, by their roles.
#[derive(Clone, Copy)]
struct Roles {
    leader: Place,
    follower: Place,
}

const BETWEEN: [(Place, Place); 2] = [(ONE, TWO), (TWO, ONE)];

fn both_ways(a: Place, b: Place) -> [(Place, Place); 2] {
    [(a, b), (b, a)]
}

/// Between groups nothing passes.
fn apart(groups: &[&[Place]]) -> Vec<(Place, Place)> {
    let all =
        || groups.iter().enumerate().flat_map(|(group, places)| places.iter().map(move |p| (group, *p)));
    all().flat_map(|(g, a)| all().filter(move |(h, _)| *h != g).map(move |(_, b)| (a, b))).collect()
}

/// Reboots the router, which empties its neighbour table.
fn restart_router(lab: &Lab) -> Result<()> {
    lab.cut(ROUTER)?;
    forget(lab)?;
    lab.heal(ROUTER)
}

fn forget(lab: &Lab) -> Result<()> {
    lab.namespace(ROUTER).ip("neigh flush all\n")
}

/// Nothing happens, or has to be ended.
fn nothing(_: &Farm) -> Result<()> {
    Ok(())
}

impl Two {
    const NAME: &str = "2 servers and a tie-break";

    fn up(prefix: &str) -> Result<Self> {
        Self::with(prefix, &[])
    }

    fn with(prefix: &str, more: &[&str]) -> Result<Self> {
        let farm = Farm::of(prefix, 2, |spec| spec.mode(Mode::Flood))?;
        let router = ROUTER.address().to_string();
        let words = ["cluster", "tie-break", "exclusive", "--address", LOCK, &router];
        let set = farm.farmctl(ONE, &[&words[..], more].concat())?;
        ensure!(set.contains(": passed"), "{set}");
        Ok(Self { farm })
    }

    fn roles(&self) -> Result<Roles> {
        let leader = self.farm.leader_among(&PAIR)?;
        Ok(Roles { leader, follower: if leader == ONE { TWO } else { ONE } })
    }

    /// The server that `case` names by its role, and its peer.
    fn named(&self, case: &str) -> Result<(Place, Place)> {
        let Roles { leader, follower } = self.roles()?;
        Ok(if case.contains("the leader") { (leader, follower) } else { (follower, leader) })
    }

    /// A server that does not serve during the fault is overruled.
    fn run(
        &self,
        (case, outcome): (&'static str, &'static str),
        expected: Expected,
        deaf: &[Place],
        strike: &dyn Fn(&Farm) -> Result<()>,
        mend: &dyn Fn(&Farm) -> Result<()>,
    ) -> Result<()> {
        let (deaf, bare) = (deaf.to_vec(), PAIR.to_vec());
        let split =
            Split { cluster: Self::NAME, case, outcome, expected, strike, mend, lapses: true, deaf, bare };
        split.run(&self.farm).map(drop)
    }

    /// Nothing passes between `pairs` for a while.
    fn block(
        &self,
        what: (&'static str, &'static str),
        expected: Expected,
        pairs: &[(Place, Place)],
    ) -> Result<()> {
        self.run(what, expected, &[], &|farm| farm.block(pairs), &|farm| farm.unblock(pairs))
    }
}

#[test]
#[ignore = "slow"]
fn two_servers_and_one_is_lost() -> Result<()> {
    let two = Two::up("split-lost")?;
    let other = "the other server";
    let Roles { leader, follower } = two.roles()?;
    let these = |place| Expected::These(vec![place]);
    two.run(
        ("the leader loses power", other),
        these(follower),
        &[leader],
        &|farm| farm.power_off(leader),
        &|farm| farm.power_on(leader),
    )?;
    let Roles { leader, follower } = two.roles()?;
    two.run(
        ("the follower's cable is pulled", other),
        these(leader),
        &[follower],
        &|farm| farm.cut(follower),
        &|farm| farm.heal(follower),
    )?;
    let Roles { leader, follower } = two.roles()?;
    two.run(
        ("the leader's daemon is frozen", other),
        these(follower),
        &[],
        &|farm| farm.freeze(leader),
        &|farm| farm.thaw(leader),
    )?;
    let Roles { leader, follower } = two.roles()?;
    two.run(
        ("the follower's daemon is killed", other),
        these(leader),
        &[],
        &|farm| farm.kill_farmd(follower),
        &|farm| farm.start_farmd(follower).map(drop),
    )
}

#[test]
#[ignore = "slow"]
fn two_servers_that_do_not_hear_each_other() -> Result<()> {
    let two = Two::up("split-two")?;
    let with_router = |place| [&BETWEEN[..], &both_ways(ROUTER, place)].concat();
    two.block(("the servers lose contact; both reach the router", "one server"), Expected::One, &BETWEEN)?;
    let Roles { leader, follower } = two.roles()?;
    let only = "the servers lose contact; only the leader reaches the router";
    two.block((only, "the leader"), Expected::These(vec![leader]), &with_router(follower))?;
    let Roles { leader, follower } = two.roles()?;
    let only = "the servers lose contact; only the follower reaches the router";
    two.block((only, "the follower"), Expected::These(vec![follower]), &with_router(leader))?;
    let none = apart(&[&[ONE], &[TWO], &[ROUTER]]);
    two.block(
        ("the servers lose contact with each other and the router", "no server"),
        Expected::Nobody,
        &none,
    )?;
    let Roles { leader, follower } = two.roles()?;
    two.block(
        ("packets from the follower to the leader are lost", "one server"),
        Expected::One,
        &[(follower, leader)],
    )?;
    let Roles { leader, follower } = two.roles()?;
    two.block(
        ("packets from the leader to the follower are lost", "one server"),
        Expected::One,
        &[(leader, follower)],
    )
}

#[test]
#[ignore = "slow"]
fn two_servers_and_a_cable_that_comes_and_goes() -> Result<()> {
    let two = Two::up("split-flap")?;
    let flap = |farm: &Farm| -> Result<()> {
        for round in 0..12 {
            farm.block(&BETWEEN)?;
            // Silence begins after 300 ms.
            sleep(Duration::from_millis(100 + 130 * (round % 4)));
            farm.unblock(&BETWEEN)?;
            sleep(Duration::from_millis(50 + 200 * (round % 3)));
        }
        Ok(())
    };
    // A server that has lost its buckets in one of the last cuts is damped for all earlier ones.
    let damping_ends = |farm: &Farm| {
        let both = |status: &farm_lab::Status| status.shared(WEB_MODULE, &PAIR);
        farm.await_status(ONE, "the damping ends", DAMPING_MAX + LIMIT, both).map(drop)
    };
    let what = ("the link between the servers flaps", "one or both; both once the link is stable");
    two.run(what, Expected::Everybody, &[], &flap, &damping_ends)
}

#[test]
#[ignore = "slow"]
fn two_servers_and_the_router_fails() -> Result<()> {
    let two = Two::up("split-rout")?;
    let (undisturbed, one) = (Expected::Undisturbed, "one server");
    let dies: &dyn Fn(&Farm) -> Result<()> = &|farm| farm.cut(ROUTER);
    two.run(("the router fails", "both"), undisturbed.clone(), &[], dies, &|farm| farm.heal(ROUTER))?;
    two.run(("the router restarts", "both"), undisturbed, &[], &|farm| restart_router(farm), &nothing)?;
    let heal: &dyn Fn(&Farm) -> Result<()> = &|farm| farm.unblock(&BETWEEN);
    let later = |farm: &Farm| {
        farm.block(&BETWEEN)?;
        farm.await_sole_owner(&PAIR)?;
        restart_router(farm)
    };
    two.run(
        ("the servers lose contact, and later the router restarts", one),
        Expected::One,
        &[],
        &later,
        heal,
    )?;
    let forgets = |farm: &Farm| {
        farm.block(&BETWEEN)?;
        (0..20).try_for_each(|_| forget(farm))
    };
    two.run(
        ("the servers lose contact, and the router flushes its neighbour table", one),
        Expected::One,
        &[],
        &forgets,
        heal,
    )?;
    let address = format!("{}/24 dev eth0", ROUTER.address());
    let twice = |farm: &Farm| {
        farm.namespace(Place::Client).ip(&format!("addr add {address}\n"))?;
        farm.block(&BETWEEN)
    };
    let once = |farm: &Farm| {
        farm.namespace(Place::Client).ip(&format!("addr del {address}\n"))?;
        farm.unblock(&BETWEEN)
    };
    let what = ("the servers lose contact; another machine has the router's address too", one);
    two.run(what, Expected::One, &[], &twice, &once)
}

#[test]
#[ignore = "slow"]
fn two_servers_and_the_router_is_no_help() -> Result<()> {
    let two = Two::up("split-deaf")?;
    let leader = two.roles()?.leader;
    let strike = |farm: &Farm| farm.cut(ROUTER).and_then(|()| farm.power_off(leader));
    let mend = |farm: &Farm| farm.heal(ROUTER).and_then(|()| farm.power_on(leader));
    let case = "the router is down, and the leader loses power";
    two.run((case, "no server, until the peer returns"), Expected::Nobody, &[leader], &strike, &mend)?;
    let Roles { leader, follower } = two.roles()?;
    let mute = [&BETWEEN[..], &[(leader, ROUTER)]].concat();
    let case = "the servers lose contact, and packets from the leader to the router are lost";
    two.block((case, "the follower"), Expected::These(vec![follower]), &mute)
}

#[test]
#[ignore = "slow"]
fn two_servers_start_again_one_after_the_other() -> Result<()> {
    let two = Two::up("split-pow")?;
    let Roles { leader, follower } = two.roles()?;
    let off = both_lose_power;
    let (waits, nobody) = ("no server, until the peer returns", Expected::Nobody);
    for (first, second, case) in [
        (leader, follower, "both lose power; the leader starts alone"),
        (follower, leader, "both lose power; the follower starts alone"),
    ] {
        let strike = |farm: &Farm| off(farm).and_then(|()| farm.power_on(first));
        let mend = |farm: &Farm| farm.power_on(second);
        two.run((case, waits), nobody.clone(), &[second], &strike, &mend)?;
    }
    let Roles { leader, follower } = two.roles()?;
    let alone = |farm: &Farm| {
        farm.power_off(leader)?;
        farm.await_sole_owner(&[follower])?;
        farm.power_off(follower)
    };
    let case = "one server fails, the survivor loses power too; it starts alone";
    let strike = |farm: &Farm| alone(farm).and_then(|()| farm.power_on(follower));
    let survivor = Expected::These(vec![follower]);
    two.run((case, "the survivor"), survivor, &[leader], &strike, &|farm| farm.power_on(leader))?;
    let Roles { leader, follower } = two.roles()?;
    let alone = |farm: &Farm| {
        farm.power_off(leader)?;
        farm.await_sole_owner(&[follower])?;
        farm.power_off(follower)
    };
    let case = "one server fails, the survivor loses power too; its peer starts alone";
    let strike = |farm: &Farm| alone(farm).and_then(|()| farm.power_on(leader));
    two.run((case, waits), nobody, &[follower], &strike, &|farm| farm.power_on(follower))
}

/// Both daemons stop first. Powering one server off takes long enough for the other to take over.
fn both_lose_power(farm: &Farm) -> Result<()> {
    PAIR.iter().try_for_each(|place| farm.freeze(*place))?;
    PAIR.iter().try_for_each(|place| farm.power_off(*place))
}

#[test]
#[ignore = "slow"]
fn two_servers_that_may_serve_when_they_start_alone() -> Result<()> {
    let two = Two::with("split-alon", &["--start-alone=5s"])?;
    for case in [
        "both lose power; the leader starts alone (--start-alone)",
        "both lose power; the follower starts alone (--start-alone)",
    ] {
        let (lone, other) = two.named(case)?;
        let strike = |farm: &Farm| {
            both_lose_power(farm)?;
            farm.power_on(lone)?;
            farm.await_sole_owner(&[lone])?;
            let name = lone.to_string();
            for change in [["module", "weight", "web", &name, "50"], ["node", "set", &name, "--room", "east"]]
            {
                let told = String::from_utf8(farm.farmctl_output(lone, &change)?.stderr)?;
                ensure!(told.contains("served_alone"), "the other one may have decided otherwise: {told}");
            }
            Ok(())
        };
        let mend = |farm: &Farm| farm.power_on(other);
        let outcome = (case, "that server, after the configured wait");
        two.run(outcome, Expected::These(vec![lone]), &[other], &strike, &mend)?;
    }
    let strike = |farm: &Farm| {
        both_lose_power(farm)?;
        // Cables are plugged in again, which ends what was blocked.
        PAIR.iter().try_for_each(|place| farm.heal(*place))?;
        farm.block(&BETWEEN)?;
        PAIR.iter().try_for_each(|place| farm.start_nginx(*place).map(drop))?;
        PAIR.iter().try_for_each(|place| farm.start_farmd(*place).map(drop))
    };
    let case = "both lose power, and start without contact (--start-alone)";
    two.run((case, "one server, after twice the configured wait"), Expected::One, &[], &strike, &|farm| {
        farm.unblock(&BETWEEN)
    })?;
    let Roles { leader, follower } = two.roles()?;
    let strike = |farm: &Farm| {
        farm.power_off(leader)?;
        farm.await_sole_owner(&[follower])?;
        // Its cable is plugged in again, which ends what was blocked.
        farm.heal(leader)?;
        farm.block(&BETWEEN)?;
        farm.start_nginx(leader)?;
        farm.start_farmd(leader)?;
        // Longer than the time after which it would serve if the survivor did not reclaim the lock.
        sleep(Duration::from_secs(12));
        Ok(())
    };
    let case = "one server fails, and restarts without contact with the survivor (--start-alone)";
    let survivor = Expected::These(vec![follower]);
    two.run((case, "the survivor"), survivor, &[leader], &strike, &|farm| farm.unblock(&BETWEEN))
}

/// Neither server has just started, so only missing messages show that there is no leader.
#[test]
#[ignore = "slow"]
fn two_servers_and_the_router_comes_back_too_late() -> Result<()> {
    let two = Two::with("split-late", &["--start-alone=5s"])?;
    for case in [
        "the router is down, the leader loses power, the router is back (--start-alone)",
        "the router is down, the follower loses power, the router is back (--start-alone)",
    ] {
        let (lost, left) = two.named(case)?;
        let strike = |farm: &Farm| {
            let known = farm.events(left)?.len();
            farm.cut(ROUTER)?;
            farm.power_off(lost)?;
            farm.await_event(left, "contest_lost", known)?;
            farm.heal(ROUTER)
        };
        let outcome = (case, "the other server, after the configured wait");
        two.run(outcome, Expected::These(vec![left]), &[lost], &strike, &|farm| farm.power_on(lost))?;
    }
    Ok(())
}

/// A survivor cannot know whether its peer served while it was frozen or off.
#[test]
#[ignore = "slow"]
fn two_servers_and_a_survivor_that_was_away() -> Result<()> {
    let two = Two::with("split-away", &["--start-alone=5s"])?;
    type Act = fn(&Farm, Place) -> Result<()>;
    // Its cable is plugged in at once: that would end what is blocked.
    let off: (Act, Act) = (
        |farm, place| farm.power_off(place).and_then(|()| farm.heal(place)),
        |farm, place| farm.start_nginx(place).and_then(|_| farm.start_farmd(place)).map(drop),
    );
    let still: (Act, Act) = (|farm, place| farm.freeze(place), |farm, place| farm.thaw(place));
    for ((leave, come), case) in [
        (
            off,
            "the survivor is off, its peer starts alone; the survivor starts without contact (--start-alone)",
        ),
        (
            still,
            "the survivor is frozen, its peer starts alone; the survivor resumes without contact (--start-alone)",
        ),
    ] {
        let Roles { leader, follower } = two.roles()?;
        let strike = |farm: &Farm| {
            farm.power_off(leader)?;
            farm.await_sole_owner(&[follower])?;
            leave(farm, follower)?;
            farm.power_on(leader)?;
            farm.await_sole_owner(&[leader])?;
            farm.block(&BETWEEN)?;
            come(farm, follower)?;
            // Twice the time after which it would serve if its peer did not reclaim the lock.
            sleep(Duration::from_secs(12));
            Ok(())
        };
        let other = Expected::These(vec![leader]);
        two.run((case, "the other server"), other, &[], &strike, &|farm| farm.unblock(&BETWEEN))?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn two_servers_and_the_survivor_dies_in_the_middle() -> Result<()> {
    let two = Two::up("split-mid")?;
    for (event, since) in STEPS {
        let Roles { leader, follower } = two.roles()?;
        let journal = two.farm.directory(follower)?.join("data/events.jsonl");
        let known = read_to_string(&journal)?.len();
        let strike = |farm: &Farm| {
            farm.power_off(leader)?;
            shell::await_value(&format!("{follower} writes {event} down"), LIMIT, || {
                Ok(read_to_string(&journal)?[known..].contains(event).then_some(()))
            })?;
            sleep(Duration::from_millis(since));
            farm.kill_farmd(follower)?;
            farm.start_farmd(follower)?;
            farm.power_on(leader)
        };
        let case =
            "one server loses power; its peer's daemon dies at every step of the takeover; both start again";
        two.run((case, "one server or none, then both"), Expected::Everybody, &[], &strike, &nothing)?;
    }
    Ok(())
}

/// Servers of a group that decides by its majority.
struct Several {
    farm: Farm,
    name: &'static str,
}

impl Several {
    fn with_witness(prefix: &str) -> Result<Self> {
        let farm = Farm::of(prefix, 3, |spec| spec.mode(Mode::Flood).witness())?;
        Ok(Self { farm, name: "2 servers and a witness" })
    }

    fn of(prefix: &str, nodes: u8, name: &'static str) -> Result<Self> {
        Ok(Self { farm: Farm::of(prefix, nodes, |spec| spec.mode(Mode::Flood))?, name })
    }

    /// The server that leads, and the other ones.
    fn roles(&self) -> Result<(Place, Vec<Place>)> {
        let servers: Vec<Place> = self.farm.servers().collect();
        let leader = self.farm.leader_among(&servers)?;
        Ok((leader, servers.into_iter().filter(|place| *place != leader).collect()))
    }

    /// Nothing passes between `pairs` for a while; all of them are in touch with some majority.
    fn block(
        &self,
        what: (&'static str, &'static str),
        expected: Expected,
        pairs: &[(Place, Place)],
    ) -> Result<()> {
        self.split(what, expected, pairs, false)
    }

    fn split(
        &self,
        (case, outcome): (&'static str, &'static str),
        expected: Expected,
        pairs: &[(Place, Place)],
        lapses: bool,
    ) -> Result<()> {
        let split = Split {
            cluster: self.name,
            case,
            outcome,
            expected,
            strike: &|farm| farm.block(pairs),
            mend: &|farm| farm.unblock(pairs),
            lapses,
            deaf: Vec::new(),
            bare: Vec::new(),
        };
        split.run(&self.farm).map(drop)
    }

    /// The same between groups of places.
    fn apart(
        &self,
        what: (&'static str, &'static str),
        expected: Expected,
        groups: &[&[Place]],
    ) -> Result<()> {
        self.split(what, expected, &apart(groups), true)
    }

    /// A server loses its power.
    fn lose(&self, (case, outcome): (&'static str, &'static str), victim: Place) -> Result<()> {
        let others = self.farm.servers().filter(|place| *place != victim).collect();
        let split = Split {
            cluster: self.name,
            case,
            outcome,
            expected: Expected::These(others),
            strike: &|farm| farm.power_off(victim),
            mend: &|farm| farm.power_on(victim),
            lapses: true,
            deaf: vec![victim],
            bare: vec![victim],
        };
        split.run(&self.farm).map(drop)
    }
}

#[test]
#[ignore = "slow"]
fn two_servers_and_a_witness_lose_one() -> Result<()> {
    let trio = Several::with_witness("split-wit")?;
    trio.lose(("the leader loses power", "the other server"), trio.roles()?.0)?;
    trio.lose(("the follower loses power", "the other server"), trio.roles()?.1[0])?;
    let lone: [&[Place]; 2] = [&[WITNESS], &PAIR];
    trio.apart(("the servers lose contact with the witness", "both"), Expected::Undisturbed, &lone)
}

#[test]
#[ignore = "slow"]
fn two_servers_and_a_witness_split() -> Result<()> {
    let trio = Several::with_witness("split-wits")?;
    trio.block(("the servers lose contact; both reach the witness", "one server"), Expected::One, &BETWEEN)?;
    let (leader, others) = trio.roles()?;
    let what = ("the leader and the witness lose contact", "both");
    trio.block(what, Expected::Undisturbed, &both_ways(leader, WITNESS))?;
    let what = ("the follower and the witness lose contact", "both");
    trio.block(what, Expected::Undisturbed, &both_ways(others[0], WITNESS))?;
    let (leader, others) = trio.roles()?;
    let groups: [&[Place]; 2] = [&[leader], &[others[0], WITNESS]];
    trio.apart(("the leader is isolated", "the other server"), Expected::These(others.clone()), &groups)?;
    let groups: [&[Place]; 3] = [&[ONE], &[TWO], &[WITNESS]];
    trio.apart(("all nodes are isolated", "no server"), Expected::Nobody, &groups)
}

#[test]
#[ignore = "slow"]
fn three_servers_split_in_two_and_in_three() -> Result<()> {
    let three = Several::of("split-three", 3, "3 servers")?;
    let (leader, others) = three.roles()?;
    let rest = Expected::These(others.clone());
    three.apart(("the leader is isolated", "the other two"), rest, &[&[leader], &others])?;
    let (leader, others) = three.roles()?;
    let kept = [leader, others[0]];
    let rest = Expected::These(kept.to_vec());
    three.apart(("a follower is isolated", "the other two"), rest, &[&[others[1]], &kept])?;
    let (leader, others) = three.roles()?;
    let groups: [&[Place]; 3] = [&[leader], &[others[0]], &[others[1]]];
    three.apart(("all nodes are isolated", "no server"), Expected::Nobody, &groups)
}

#[test]
#[ignore = "slow"]
fn three_servers_and_some_do_not_hear_some() -> Result<()> {
    let three = Several::of("split-part", 3, "3 servers")?;
    let (_, others) = three.roles()?;
    let what = ("two followers lose contact", "all");
    three.block(what, Expected::Undisturbed, &both_ways(others[0], others[1]))?;
    let (leader, others) = three.roles()?;
    let what = ("the leader can send but not receive", "the other two");
    let deaf = others.iter().map(|other| (*other, leader)).collect::<Vec<_>>();
    three.block(what, Expected::These(others), &deaf)?;
    let (leader, others) = three.roles()?;
    let what = ("the leader can receive but not send", "the other two");
    let mute = others.iter().map(|other| (leader, *other)).collect::<Vec<_>>();
    three.block(what, Expected::These(others), &mute)
}

#[test]
#[ignore = "slow"]
fn three_servers_and_a_follower_does_not_hear_the_leader() -> Result<()> {
    let three = Several::of("split-tri", 3, "3 servers")?;
    let (leader, others) = three.roles()?;
    let what = ("the leader and a follower lose contact; both reach the third", "the leader and the third");
    three.block(what, Expected::These(vec![leader, others[1]]), &both_ways(leader, others[0]))
}

#[test]
#[ignore = "slow"]
fn five_servers_in_two_parts() -> Result<()> {
    let five = Several::of("split-five", 5, "5 servers")?;
    let (leader, others) = five.roles()?;
    let rest = Expected::These(others.clone());
    five.apart(("split into 1 and 4, the leader isolated", "the group of 4"), rest, &[&[leader], &others])?;
    let (leader, others) = five.roles()?;
    let (few, many) = ([leader, others[0]], &others[1..]);
    let rest = Expected::These(many.to_vec());
    five.apart(("split into 2 and 3, the leader among the two", "the group of 3"), rest, &[&few, many])?;
    let (leader, others) = five.roles()?;
    let many = [leader, others[0], others[1]];
    let rest = Expected::These(many.to_vec());
    five.apart(
        ("split into 2 and 3, the leader among the three", "the group of 3"),
        rest,
        &[&others[2..], &many],
    )
}

#[test]
#[ignore = "slow"]
fn five_servers_in_more_parts() -> Result<()> {
    let five = Several::of("split-more", 5, "5 servers")?;
    let (leader, others) = five.roles()?;
    let many = [leader, others[0], others[1]];
    let groups: [&[Place]; 3] = [&many, &others[2..3], &others[3..]];
    five.apart(("split into 3, 1 and 1", "the group of 3"), Expected::These(many.to_vec()), &groups)?;
    let (leader, others) = five.roles()?;
    let groups: [&[Place]; 3] = [&[leader, others[0]], &others[1..3], &others[3..]];
    five.apart(("split into 2, 2 and 1", "no server"), Expected::Nobody, &groups)?;
    let (leader, others) = five.roles()?;
    let groups: [&[Place]; 4] = [&[leader, others[0]], &others[1..2], &others[2..3], &others[3..]];
    five.apart(("split into 2, 1, 1 and 1", "no server"), Expected::Nobody, &groups)?;
    let (leader, others) = five.roles()?;
    let groups: [&[Place]; 5] = [&[leader], &others[..1], &others[1..2], &others[2..3], &others[3..]];
    five.apart(("all nodes are isolated", "no server"), Expected::Nobody, &groups)
}
