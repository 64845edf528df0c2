//! Measures the capacity of this machine, client included. The demo stays below it, so that it measures only Farm.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::load::{Plan, ask};
use crate::lab::Lab;
use crate::names::Family;

/// How long it is measured.
const WINDOW: Duration = Duration::from_secs(2);
/// Clients that each send the next request as soon as the last one is answered: enough to keep every core busy.
const CLIENTS: usize = 32;
/// Source ports: above those of the load and below those that the kernel picks by itself.
const PORTS: std::ops::RangeInclusive<u16> = 32_001..=32_767;
/// The load is at most this part of what the machine can serve: the rest is for the work that a fault causes.
const PART: u32 = 2;
/// Fewest requests per second that the machine must be able to serve. With half of them, 3 seconds still tell a node that
/// serves its share from one that does not.
const LEAST: u32 = 200;

/// Requests per second that `plan.service` answers while the clients of `plan.from` do nothing but ask.
///
/// # Errors
/// The namespace cannot be entered.
pub(super) fn measure(lab: &Lab, plan: &Plan) -> Result<u32> {
    let clients = plan.from.crowd(Family::of(plan.service.ip())).take(CLIENTS);
    lab.namespace(plan.from).run(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("tokio")?;
        let answers = runtime.block_on(async {
            let end = Instant::now() + WINDOW;
            let asking: JoinSet<u32> = clients.map(|client| answers(client, plan.service, end)).collect();
            asking.join_all().await.iter().sum::<u32>()
        });
        Ok((f64::from(answers) / WINDOW.as_secs_f64()) as u32)
    })
}

/// Answers that `client` gets until `end`.
async fn answers(client: IpAddr, service: SocketAddr, end: Instant) -> u32 {
    let mut answers = 0;
    for port in PORTS.cycle().take_while(|_| Instant::now() < end) {
        let asked = timeout_at(end, ask(SocketAddr::new(client, port), service)).await;
        answers += u32::from(matches!(asked, Ok(Ok(Some(_)))));
    }
    answers
}

/// The load for a machine that can serve `capacity` requests per second.
///
/// # Errors
/// That is too little to judge a farm.
pub(super) fn rate(capacity: u32, most: u32) -> Result<u32> {
    ensure!(
        capacity >= LEAST,
        "this machine serves {capacity} requests per second now, and the demo needs {LEAST}: \
         stop other programs and run it again"
    );
    Ok(most.min(capacity / PART))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_load_is_at_most_half_of_what_the_machine_can_serve() -> Result<()> {
        assert_eq!((rate(1_001, 3_000)?, rate(20_000, 3_000)?, rate(LEAST, 3_000)?), (500, 3_000, LEAST / 2));
        let refused = rate(LEAST - 1, 3_000).expect_err("too little").to_string();
        assert!(refused.contains("199 requests per second") && refused.contains("needs 200"), "{refused}");
        Ok(())
    }
}
