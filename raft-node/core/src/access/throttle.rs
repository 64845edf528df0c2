//! Slows down the guessing of passwords. It counts by user and address, so failures at one address delay no other.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::limits;
use crate::time::{BootTime, Span};

/// Failures before the first delay.
const FREE_FAILURES: u32 = 5;
const DELAY_MAX_SECONDS: u64 = 60;
/// A pause after which failures are forgotten. Waiting for it gives fewer attempts than the longest delay does.
const FORGET_AFTER: Span = Span::seconds(3600);
/// Pairs of address and name that are remembered, about 2 MiB. Each costs a password hash, so displacing one takes minutes.
const TRACKED_MAX: usize = 8192;

#[derive(Clone, Copy, Debug)]
struct Failures {
    count: u32,
    last: BootTime,
}

/// The failed logins on one server. Names that do not exist are treated like all others.
#[derive(Debug, Default)]
pub struct Throttle(BTreeMap<(IpAddr, String), Failures>);

impl Throttle {
    /// Checks that `address` may try the password of `name` now.
    ///
    /// # Errors
    /// How long it has to wait.
    pub fn check(&self, address: IpAddr, name: &str, now: BootTime) -> Result<(), Span> {
        let Some(failures) = self.0.get(&key(address, name)) else { return Ok(()) };
        let Some(doublings) = failures.count.checked_sub(FREE_FAILURES) else { return Ok(()) };
        let next = failures.last + Span::seconds(2_u64.saturating_pow(doublings).min(DELAY_MAX_SECONDS));
        if now < next { Err(next.since(now)) } else { Ok(()) }
    }

    /// Like [`Throttle::check`], and counts the attempt as a failure until [`Throttle::succeeded`] is called.
    ///
    /// # Errors
    /// How long the caller has to wait. Such an attempt does not extend the wait.
    pub fn attempt(&mut self, address: IpAddr, name: &str, now: BootTime) -> Result<(), Span> {
        self.check(address, name, now)?;
        let key = key(address, name);
        let recent = self.0.remove(&key).filter(|failures| now.since(failures.last) < FORGET_AFTER);
        if self.0.len() == TRACKED_MAX {
            self.forget_oldest();
        }
        self.0.insert(key, Failures { count: recent.map_or(1, |f| f.count.saturating_add(1)), last: now });
        Ok(())
    }

    /// Forgets the failures of `address` for `name`.
    pub fn succeeded(&mut self, address: IpAddr, name: &str) {
        self.0.remove(&key(address, name));
    }

    fn forget_oldest(&mut self) {
        if let Some(oldest) =
            self.0.iter().min_by_key(|(_, failures)| failures.last).map(|(key, _)| key.clone())
        {
            self.0.remove(&oldest);
        }
    }
}

fn key(address: IpAddr, name: &str) -> (IpAddr, String) {
    (address, name[..name.floor_char_boundary(limits::NAME)].to_owned())
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
    const THERE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 2));

    /// Fails `times` as fast as possible. Returns the seconds of waiting before each attempt.
    fn guess(throttle: &mut Throttle, now: &mut BootTime, times: usize) -> Vec<u64> {
        let attempt = |_| {
            let Err(wait) = throttle.attempt(HERE, "admin", *now) else { return 0 };
            *now = *now + wait;
            assert_eq!(throttle.attempt(HERE, "admin", *now - Span(1)), Err(Span(1)));
            assert_eq!(throttle.attempt(HERE, "admin", *now), Ok(()));
            wait.as_millis() / 1000
        };
        (0..times).map(attempt).collect()
    }

    #[test]
    fn the_delay_doubles_up_to_a_minute_for_one_name_and_address() {
        let (mut throttle, mut now) = (Throttle::default(), BootTime(0));
        assert_eq!(guess(&mut throttle, &mut now, 11), [0, 0, 0, 0, 0, 1, 2, 4, 8, 16, 32]);
        assert_eq!(guess(&mut throttle, &mut now, 100), [60; 100]);
        assert_eq!(throttle.check(THERE, "admin", now), Ok(()));
        assert_eq!(throttle.check(HERE, "alice", now), Ok(()));
    }

    #[test]
    fn only_the_right_password_or_a_long_pause_resets_the_count() {
        let (mut throttle, mut now) = (Throttle::default(), BootTime(0));
        guess(&mut throttle, &mut now, 6);
        throttle.succeeded(HERE, "alice");
        throttle.succeeded(THERE, "admin");
        assert_eq!(guess(&mut throttle, &mut now, 1), [2]);
        throttle.succeeded(HERE, "admin");
        assert_eq!(guess(&mut throttle, &mut now, 6), [0, 0, 0, 0, 0, 1]);
        now = now + FORGET_AFTER;
        assert_eq!(guess(&mut throttle, &mut now, 6), [0, 0, 0, 0, 0, 1]);
    }

    #[test]
    fn a_full_table_stays_bounded_and_still_throttles() {
        let mut throttle = Throttle::default();
        for n in 0..TRACKED_MAX + 10 {
            throttle.attempt(THERE, &format!("{n}{}", "é".repeat(100)), BootTime(0)).unwrap();
        }
        assert_eq!(guess(&mut throttle, &mut BootTime(1), 5), [0; 5]);
        throttle.attempt(THERE, "one more", BootTime(2)).unwrap();
        assert!(throttle.check(HERE, "admin", BootTime(2)).is_err());
        assert_eq!(throttle.0.len(), TRACKED_MAX);
        assert!(throttle.0.keys().all(|(_, name)| name.len() <= limits::NAME));
    }
}
