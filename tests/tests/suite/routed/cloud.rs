//! The script `attract`, against a stand-in for the API of a cloud. It runs on the lab's router, and changes a route there.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use farm_lab::{Place, Routing, shell};
use farm_tests::farm::{Farm, LIMIT};
use farm_tests::threads::set_on_drop;

use super::{ALL, ONE, SECOND_VIP, apply, await_answering, await_condition, await_none, find, in_subnets};

const API: &str = "10.77.0.1:8099";
/// Longer than the first pauses between two calls.
const SLOW: Duration = Duration::from_secs(3);

/// What the API does with a call that moves the address.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Behaviour {
    Prompt,
    Slow,
    Failing,
    /// It confirms the call, which has no effect until the test says so.
    Late,
}

struct Cloud<'a> {
    farm: &'a Farm,
    behaviour: Mutex<Behaviour>,
    /// The nodes that have called `take`, in order.
    takes: Mutex<Vec<Place>>,
    is_over: AtomicBool,
}

impl Cloud<'_> {
    fn set(&self, behaviour: Behaviour) {
        *self.behaviour.lock().expect("no thread panics with the lock") = behaviour;
    }

    fn takes(&self) -> Vec<Place> {
        self.takes.lock().expect("no thread panics with the lock").clone()
    }

    fn serve(&self, listener: &TcpListener) {
        while !self.is_over.load(Ordering::Relaxed) {
            match listener.accept() {
                // A caller that has gone repeats its call.
                Ok((stream, _)) => drop(self.answer(&stream)),
                Err(_) => sleep(Duration::from_millis(10)),
            }
        }
    }

    /// Answers `GET /VERB/NODE`.
    fn answer(&self, mut stream: &TcpStream) -> Result<()> {
        stream.set_read_timeout(Some(SLOW))?;
        let head: Vec<String> = BufReader::new(stream)
            .lines()
            .map_while(Result::ok)
            .take_while(|line| !line.is_empty())
            .collect();
        let path = head.first().and_then(|line| line.split(' ').nth(1)).context("a path")?;
        let (verb, node) = path[1..].split_once('/').context("a verb and a node")?;
        let node: Place = node.parse()?;
        let is_done =
            if verb == "take" { self.take(node)? } else { self.farm.next_hops(SECOND_VIP)? == [node] };
        Ok(write!(stream, "HTTP/1.0 {} -\r\n\r\n", if is_done { 200 } else { 503 })?)
    }

    fn take(&self, node: Place) -> Result<bool> {
        self.takes.lock().expect("no thread panics with the lock").push(node);
        let behaviour = *self.behaviour.lock().expect("no thread panics with the lock");
        match behaviour {
            Behaviour::Failing => return Ok(false),
            Behaviour::Late => return Ok(true),
            Behaviour::Slow => sleep(SLOW),
            Behaviour::Prompt => {}
        }
        self.farm.set_route(SECOND_VIP, &[(node, 1)]).map(|()| true)
    }
}

#[test]
#[ignore = "slow"]
fn the_script_is_repeated_until_the_address_stays_with_its_holder() -> Result<()> {
    let farm = in_subnets("rt-cloud", Routing::Manual)?;
    let listener = farm.namespace(Place::Router).run(|| Ok(TcpListener::bind(API)?))?;
    listener.set_nonblocking(true)?;
    let cloud = Cloud {
        farm: &farm,
        behaviour: Mutex::new(Behaviour::Failing),
        takes: Mutex::default(),
        is_over: AtomicBool::new(false),
    };
    scope(|scope| {
        let _ending = set_on_drop(&cloud.is_over);
        scope.spawn(|| cloud.serve(&listener));
        exercise(&farm, &cloud)
    })
}

fn exercise(farm: &Farm, cloud: &Cloud<'_>) -> Result<()> {
    let script = format!(
        "#!/bin/sh\nexec curl --silent --show-error --fail --noproxy '*' \"http://{API}/$1/$FARM_NODE\""
    );
    apply(farm, "kind = 'farm'", "attract = 'script'", Some(&script))?;
    let failed = await_condition(farm, ONE, "attract_failed", "red")?;
    ensure!(failed.cause.contains("503"), "it has the output of the script: {failed:?}");

    cloud.set(Behaviour::Slow);
    await_answering(farm, Place::Remote, SECOND_VIP, &ALL)?;
    await_none(farm, ONE, "attract_failed")?;
    let first = *cloud.takes().first().context("a call")?;
    ensure!(cloud.takes().iter().all(|node| *node == first), "only the holder calls: {:?}", cloud.takes());

    // The holder's last call takes effect when another server has taken the address.
    cloud.set(Behaviour::Late);
    let calls = cloud.takes().len();
    farm.set_route(SECOND_VIP, &[])?;
    farm.await_status(ONE, "attracting", LIMIT, |status| find(status, "attracting").is_some())?;
    shell::await_value("the holder calls again", LIMIT, || Ok((cloud.takes().len() > calls).then_some(())))?;
    farm.set_connected(first, false)?;
    cloud.set(Behaviour::Prompt);
    let others = farm.others(first);
    await_answering(farm, Place::Remote, SECOND_VIP, &others)?;
    let second = farm.next_hops(SECOND_VIP)?;
    farm.set_route(SECOND_VIP, &[(first, 1)])?;
    farm.await_next_hops(SECOND_VIP, &second)?;
    await_answering(farm, Place::Remote, SECOND_VIP, &others)?;

    // A server that returns does not take the address back.
    farm.set_connected(first, true)?;
    await_answering(farm, Place::Remote, SECOND_VIP, &ALL)?;
    ensure!(farm.next_hops(SECOND_VIP)? == second, "{:?}", cloud.takes());
    Ok(())
}
