//! The clients of an episode, and an observer of the colour. They record what they see, and judge nothing.

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use farm_lab::{Family, Lab, Place};
use socket2::{Domain, Socket, Type};

use super::history::{Attempt, Sample, Stretch, all_served, now};

/// Addresses on the link, and as many behind the router: together they make 25 attempts a second.
const CLIENTS: usize = 30;
/// Each client calls once in this time.
pub const ROUND_MS: u64 = 2_400;
/// A later answer is an outage for its client: it is far above a healthy answer, and below the first retransmission.
const PROMPT_MS: u64 = 500;
/// A client waits for longer, so that the farm sees its repeated SYN.
const PATIENCE: Duration = Duration::from_millis(1_500);
/// Between two questions for the colour, which go to the nodes in turn.
const SAMPLE_PAUSE: Duration = Duration::from_secs(1);

/// Shared by the threads of one episode.
#[derive(Default)]
pub struct Recorder {
    attempts: Mutex<Vec<Attempt>>,
    samples: Mutex<Vec<Sample>>,
    stop: AtomicBool,
}

/// A client, and when in each round it calls.
pub struct Client {
    place: Place,
    address: IpAddr,
    offset: Duration,
}

/// The clients on the link and behind the router, which call alternately.
pub fn clients() -> impl Iterator<Item = Client> {
    let pairs = Place::Client.crowd(Family::V4).zip(Place::Remote.crowd(Family::V4)).take(CLIENTS);
    let all = pairs.flat_map(|(near, far)| [(Place::Client, near), (Place::Remote, far)]);
    let pause = Duration::from_millis(ROUND_MS / (2 * CLIENTS as u64));
    all.zip(0u32..).map(move |((place, address), turn)| Client { place, address, offset: pause * turn })
}

impl Recorder {
    /// Calls `service` once a round, until [`Recorder::stop`].
    pub fn call(&self, lab: &Lab, client: &Client, service: SocketAddr, began: Instant) -> Result<()> {
        lab.namespace(client.place).run(|| {
            let mut due = began + client.offset;
            loop {
                sleep(due.saturating_duration_since(Instant::now()));
                if self.stop.load(Ordering::Relaxed) {
                    return Ok(());
                }
                self.attempt(client.address, service)?;
                due += Duration::from_millis(ROUND_MS);
            }
        })
    }

    /// An error is one of the harness. A failed request is a result.
    fn attempt(&self, address: IpAddr, service: SocketAddr) -> Result<()> {
        let socket = Socket::new(Domain::for_address(service), Type::STREAM, None)?;
        socket.bind(&SocketAddr::new(address, 0).into())?;
        let position = {
            let mut attempts = lock(&self.attempts);
            attempts.push(Attempt { at: now(), served: false });
            attempts.len() - 1
        };
        let began = Instant::now();
        let served = fetch(socket, service).is_ok() && began.elapsed() <= Duration::from_millis(PROMPT_MS);
        lock(&self.attempts)[position].served = served;
        Ok(())
    }

    /// Asks the nodes for their colour, until [`Recorder::stop`]. A dead or frozen daemon has none.
    pub fn observe(&self, lab: &Lab) {
        let nodes: Vec<Place> = lab.nodes().collect();
        for node in nodes.into_iter().cycle().take_while(|_| !self.stop.load(Ordering::Relaxed)) {
            let from = now();
            if let Ok(status) = lab.status(node) {
                let asked = Stretch { from, until: now() };
                lock(&self.samples).push(Sample { asked, node, colour: status.colour });
            }
            sleep(SAMPLE_PAUSE);
        }
    }

    /// Whether every client was served in the latest round whose results are known, and that round began after `time`.
    pub fn is_served_since(&self, time: u64) -> bool {
        let round = latest_round(now());
        round.from >= time && all_served(&lock(&self.attempts), round)
    }

    /// Whether the latest colour of `node` is from after `time`, and is not red.
    pub fn is_calm_since(&self, node: Place, time: u64) -> bool {
        let samples = lock(&self.samples);
        let latest = samples.iter().rev().find(|sample| sample.node == node);
        latest.is_some_and(|sample| sample.asked.from >= time && sample.colour != "red")
    }

    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    pub fn take(&self) -> (Vec<Attempt>, Vec<Sample>) {
        (std::mem::take(&mut *lock(&self.attempts)), std::mem::take(&mut *lock(&self.samples)))
    }
}

/// The latest round whose results are known at `time`.
pub fn latest_round(time: u64) -> Stretch {
    let until = time.saturating_sub(PROMPT_MS);
    Stretch { from: until.saturating_sub(ROUND_MS), until }
}

fn fetch(socket: Socket, service: SocketAddr) -> Result<()> {
    socket.connect_timeout(&service.into(), PATIENCE)?;
    let mut stream = TcpStream::from(socket);
    stream.set_read_timeout(Some(Duration::from_millis(PROMPT_MS)))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    ensure!(answer.split(' ').nth(1) == Some("200"), "{answer}");
    Ok(())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
