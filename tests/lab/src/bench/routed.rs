//! A routed address in three subnets, beside plain ECMP: an address that is simply on `lo` of every node, and whose route is
//! changed as a routing daemon would change it.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::figure::{Budget, Figure};
use super::group::Group;
use super::http::{self, OTHER, PROXY_PORT, Reuse, SERVER};
use crate::echo::BLOCK;
use crate::lab::{Lab, Spec};
use crate::names::{Family, LabName, Place};
use crate::witness::{BootTime, SynStream, Witness, acceptances, outcomes};
use crate::{FIRST_VIP, Routing, WEB_MODULE, WEB_PORT, shell};

/// Name of the group.
pub(super) const NAME: &str = "routed";
const PLAIN: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 77, 0, 101));
const ECHO_PORT: u16 = 7000;
const NODES: [Place; 3] = [Place::Node(1), Place::Node(2), Place::Node(3)];
const VICTIM: Place = NODES[2];
/// Connections to each of the two addresses.
const CONNECTIONS: usize = 90;
/// How long they talk after an event.
const TALK: Duration = Duration::from_secs(2);
/// A connection that gives no answer for so long counts as lost. It outlasts BFD and several retransmissions.
const PATIENCE: Duration = Duration::from_secs(5);
/// Cuts of a server, at most: a node that fails often waits ever longer for its clients.
const CUTS_MAX: usize = 5;
const SYNS_PER_SECOND: u32 = 1_000;

/// What happens while connections are open. A join must follow a drain.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Event {
    Drain,
    Join,
    Weight,
    Route,
    Death,
}

impl Event {
    const ALL: [(Self, &'static str); 5] = [
        (Self::Drain, "drain"),
        (Self::Join, "join"),
        (Self::Weight, "weight"),
        (Self::Route, "route"),
        (Self::Death, "death"),
    ];

    /// Causes it for both addresses, and returns when the router has followed.
    fn cause(self, lab: &Lab) -> Result<()> {
        let [one, two, three] = NODES.map(|node| (node, 1));
        match self {
            Self::Drain => {
                lab.farmctl(SERVER, &["module", "weight", WEB_MODULE, &VICTIM.to_string(), "0"])?;
                lab.await_next_hops(FIRST_VIP, &NODES[..2])?;
                lab.set_route(PLAIN, &[one, two])
            }
            Self::Join => {
                lab.farmctl(SERVER, &["module", "weight", WEB_MODULE, &VICTIM.to_string(), "100"])?;
                lab.await_next_hops(FIRST_VIP, &NODES)?;
                lab.set_route(PLAIN, &[one, two, three])
            }
            Self::Weight => {
                lab.farmctl(SERVER, &["module", "weight", WEB_MODULE, &SERVER.to_string(), "300"])?;
                lab.set_route(PLAIN, &[(SERVER, 3), two, three])
            }
            Self::Route => [FIRST_VIP, PLAIN].into_iter().try_for_each(|vip| lab.set_route(vip, &[two])),
            Self::Death => {
                lab.set_connected(VICTIM, false)?;
                lab.await_next_hops(FIRST_VIP, &NODES[..2])?;
                lab.set_route(PLAIN, &[one, two])
            }
        }
    }

    /// Prepares the next event.
    fn end(self, lab: &Lab) -> Result<()> {
        match self {
            Self::Drain => return await_shared(lab, &NODES[..2]),
            Self::Join => {}
            Self::Weight => {
                lab.farmctl(SERVER, &["module", "weight", WEB_MODULE, &SERVER.to_string(), "100"])?;
            }
            Self::Route => lab.set_route(FIRST_VIP, &[])?,
            Self::Death => lab.set_connected(VICTIM, true)?,
        }
        lab.set_route(PLAIN, &NODES.map(|node| (node, 1)))?;
        await_shared(lab, &NODES)
    }
}

fn await_shared(lab: &Lab, nodes: &[Place]) -> Result<()> {
    let what = format!("{nodes:?} share the clients");
    lab.await_status(SERVER, &what, shell::LIMIT, |status| status.settled(WEB_MODULE, nodes))?;
    lab.await_next_hops(FIRST_VIP, nodes)
}

pub(super) fn measure(name: &LabName, runs: usize) -> Result<Vec<Figure>> {
    let lab = Lab::up(Spec::new(name.clone(), 3).subnets(Routing::Bird))?;
    lab.add_service(ECHO_PORT)?;
    // A node that was cut off keeps the sockets whose end it has missed, and they would delay its next drain.
    lab.farmctl(SERVER, &["module", "set", WEB_MODULE, "--drain", "20s"])?;
    for node in NODES {
        lab.start_echo(node, ECHO_PORT)?;
        lab.namespace(node).ip(&format!("addr add {PLAIN}/32 dev lo\n"))?;
    }
    Event::Join.end(&lab)?;
    let mut figures = Vec::new();
    for (event, name) in Event::ALL {
        figures.extend(lost_connections(&lab, event, name)?);
    }
    let delays = (0..runs.min(CUTS_MAX)).map(|_| delay(&lab).map(Some)).collect::<Result<Vec<_>>>()?;
    let what =
        "from the later of the route's withdrawal and the lease's end to the last attempt without an answer";
    figures
        .push(Figure::of(Group::Routed, "served-again", what, "ms", &delays).within(Budget::at_most(200.0)));
    figures.extend(rates(&lab, runs)?);
    lab.down()?;
    Ok(figures)
}

/// The connections that `event` breaks, of the farm and of plain ECMP. Those of a dead server do not count.
fn lost_connections(lab: &Lab, event: Event, name: &str) -> Result<[Figure; 2]> {
    let open = |vip| -> Result<Vec<TcpStream>> {
        let all = lab
            .namespace(Place::Client)
            .run(|| (0..CONNECTIONS).map(|_| connect(vip)).collect::<Result<Vec<_>>>())?;
        Ok(all
            .into_iter()
            .filter(|(_, node)| event != Event::Death || *node != VICTIM)
            .map(|(stream, _)| stream)
            .collect())
    };
    let mut crowds = [open(FIRST_VIP)?, open(PLAIN)?];
    let before = [crowds[0].len(), crowds[1].len()];
    std::thread::scope(|scope| {
        let (cause, mut end) = (scope.spawn(|| event.cause(lab)), Instant::now() + TALK);
        while Instant::now() < end {
            crowds.iter_mut().for_each(|crowd| crowd.retain_mut(|stream| talk(stream).is_ok()));
            if !cause.is_finished() {
                end = Instant::now() + TALK;
            }
            sleep(Duration::from_millis(10));
        }
        cause.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })?;
    let figure = |index: usize, who: &str| {
        let what = format!("of {} connections that talk during the event, those that break", before[index]);
        let lost = (before[index] - crowds[index].len()) as f64;
        Figure::of(Group::Routed, &format!("{name}/{who}"), what, "connections", &[Some(lost)])
    };
    let figures = [figure(0, "farm").within(Budget::NONE_AT_ALL), figure(1, "ecmp")];
    drop(crowds);
    event.end(lab)?;
    Ok(figures)
}

fn connect(vip: IpAddr) -> Result<(TcpStream, Place)> {
    let mut stream = TcpStream::connect_timeout(&SocketAddr::new(vip, ECHO_PORT), PATIENCE)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    let mut node = [0];
    stream.read_exact(&mut node).context("the name of the node")?;
    Ok((stream, Place::Node(node[0])))
}

fn talk(stream: &mut TcpStream) -> std::io::Result<()> {
    stream.write_all(&[0; BLOCK])?;
    stream.read_exact(&mut [0; BLOCK])
}

/// Cuts a server off silently. The route is polled, and counts as withdrawn from when it was last seen, which can only make the
/// delay longer. In ms.
fn delay(lab: &Lab) -> Result<f64> {
    /// Attempts that are younger may still be on their way.
    const UNDER_WAY: Duration = Duration::from_millis(200);
    let witness = Witness::start(lab, &[FIRST_VIP])?;
    let (sources, service) =
        (SynStream::clients(Place::Client, Family::V4, 120), SocketAddr::new(FIRST_VIP, WEB_PORT));
    let syns = SynStream { from: Place::Client, sources, service, rate: SYNS_PER_SECOND }.start(lab)?;
    let cut = BootTime::now();
    lab.set_connected(VICTIM, false)?;
    let mut routed = cut;
    shell::await_value("the route is withdrawn", shell::LIMIT, || {
        let asked = BootTime::now();
        let is_routed = lab.next_hops(FIRST_VIP)?.contains(&VICTIM);
        routed = if is_routed { asked } else { routed };
        Ok((!is_routed).then_some(()))
    })?;
    sleep(TALK);
    let end = BootTime::now() - UNDER_WAY;
    let (sent, seen) = (syns.stop()?, witness.stop()?);
    ensure!(seen.lost == 0, "the taps lost {} frames", seen.lost);
    let outcomes = outcomes(&sent, &acceptances(&seen.sightings, &[FIRST_VIP]));
    let lost = outcomes.iter().filter(|outcome| outcome.answer.is_none() && outcome.syn.at < end);
    let last = lost.map(|outcome| outcome.syn.at).max().context("void: the cut lost no attempt")?;
    let later = routed.max(cut + lab.spec().profile.lease());
    Event::Death.end(lab)?;
    Ok(last.max(later).since(later).as_secs_f64() * 1e3)
}

/// Requests to one web server: directly, through the hop of another node, and through a proxy on that node.
fn rates(lab: &Lab, rounds: usize) -> Result<Vec<Figure>> {
    for node in [OTHER, VICTIM] {
        lab.farmctl(SERVER, &["module", "weight", WEB_MODULE, &node.to_string(), "0"])?;
    }
    lab.await_status(SERVER, "one node answers everything", shell::LIMIT, |status| {
        status.settled(WEB_MODULE, &[SERVER])
    })?;
    lab.set_route(FIRST_VIP, &[(OTHER, 1)])?;
    let direct = SocketAddr::from((lab.spec().address(SERVER), WEB_PORT));
    let proxy = SocketAddr::from((lab.spec().address(OTHER), PROXY_PORT));
    http::start_haproxy(lab, proxy, direct)?;
    let mut figures = Vec::new();
    for reuse in Reuse::ALL {
        let (mut to_direct, mut to_proxy) = (Vec::new(), Vec::new());
        let rate = |target| http::wrk(lab, target, reuse).map(|run| run.per_second);
        for _ in 0..rounds {
            let hop = rate(SocketAddr::new(FIRST_VIP, WEB_PORT))?;
            to_direct.push(Some(hop / rate(direct)?));
            to_proxy.push(Some(hop / rate(proxy)?));
        }
        for (rival, ratios, least) in [("direct", to_direct, 0.8), ("haproxy", to_proxy, 1.0)] {
            let what = format!("requests per second through the hop, to those of {rival} in the same round");
            let figure = Figure::of(
                Group::Routed,
                &format!("hop-{}/to-{rival}", reuse.name()),
                what,
                "ratio",
                &ratios,
            );
            figures.push(figure.within(Budget::at_least(least)));
        }
    }
    Ok(figures)
}
