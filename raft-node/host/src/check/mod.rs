//! Health checks. Each function runs one check once, with a timeout. The caller decides on intervals and actions.
//!
//! They need a tokio runtime. Each runs in the network namespace of the thread that first polls it. Dropping its future stops
//! everything that it started.

mod early;
mod holder;
mod http;
mod link;
mod name;
mod ping;
mod program;
mod tcp;

use std::fmt::{self, Display, Formatter};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use farm_core::{Fact, fact};
use nix::errno::Errno;
use tokio::time::{Instant, timeout_at};

pub use holder::{Holder, holder, holders};
pub use http::Page;
pub use link::AskOn;
pub use program::Program;

/// What a check found. The text is one sentence for an operator: what was asked, and what came instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The check passed.
    Good,
    /// The check failed.
    Bad(Fact),
    /// The check could not run, for example for lack of descriptors or permissions. This says nothing about its target.
    Unknown(Fact),
}

/// Where to connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The host.
    pub host: Host,
    /// The TCP port.
    pub port: u16,
    /// Addresses that mean this host, even while its other programs reach them elsewhere ([`crate::policy`]).
    pub own: Vec<IpAddr>,
}

/// A host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Host {
    /// By its name: looked up each time, all its addresses are tried one after the other.
    Name(String),
    /// By its address.
    Address(IpAddr),
}

impl From<&str> for Host {
    /// Any text that is not an IP address is a host name.
    fn from(text: &str) -> Self {
        text.parse().map_or_else(|_| Self::Name(text.into()), Self::Address)
    }
}

impl Display for Target {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.host {
            Host::Name(name) => write!(f, "{name}:{}", self.port),
            Host::Address(ip) => SocketAddr::new(*ip, self.port).fmt(f),
        }
    }
}

/// Whether a TCP connection can be opened. It is closed in order at once, nothing is sent.
pub async fn tcp(to: &Target, limit: Duration) -> Finding {
    finding(tcp::check(to, Limit::new(limit)).await)
}

/// Whether a GET over HTTP/1.1, without TLS, is answered as it should be (RFC 9110, RFC 9112). No redirect is followed. The
/// body is read only where it matters. No more than 64 KiB of the head and 1 MiB of the body are read.
pub async fn http(to: &Target, page: &Page<'_>, limit: Duration) -> Finding {
    finding(http::check(to, page, Limit::new(limit)).await)
}

/// Whether an ICMP echo is answered (RFC 792, RFC 4443 §4). One request is sent.
pub async fn ping(to: IpAddr, limit: Duration) -> Finding {
    finding(ping::check(to, Limit::new(limit)).await)
}

/// Whether an ICMP echo in an IP packet of `size` bytes with its header, which must not be fragmented, is answered in full.
pub async fn carries(to: IpAddr, size: u16, limit: Duration) -> Finding {
    finding(ping::carries(to, size, Limit::new(limit)).await)
}

/// Whether the interface exists, is switched on, and has carrier; and `address`, if given, ready for use.
pub async fn interface(name: &str, address: Option<IpAddr>, limit: Duration) -> Finding {
    finding(link::interface(name, address, Limit::new(limit)).await)
}

/// Whether some interface of this host has the address, ready for use. With `unique`, also whether no other host on that link
/// has it (RFC 5227 §2.1, RFC 4862 §5.4), which takes a second, or what is left of the limit.
pub async fn address(ip: IpAddr, unique: Option<&AskOn>, limit: Duration) -> Finding {
    finding(link::address(ip, unique, Limit::new(limit)).await)
}

/// Whether a program exits with code 0.
pub async fn program(program: &Program, limit: Duration) -> Finding {
    finding(program.check(Limit::new(limit)).await)
}

/// Runs a program for as long as it takes, with its output in `output`. Returns how it has ended.
pub async fn monitor(program: &Program, output: io::Result<std::fs::File>) -> Finding {
    finding(program.keep(output).await)
}

fn finding(found: Found) -> Finding {
    found.err().unwrap_or(Finding::Good)
}

/// `Err` is never [`Finding::Good`].
type Found<T = ()> = Result<T, Finding>;

fn bad<T>(text: impl Into<Fact>) -> Found<T> {
    Err(Finding::Bad(text.into()))
}

fn unknown<T>(text: impl Into<Fact>) -> Found<T> {
    Err(Finding::Unknown(text.into()))
}

/// The timeout of a check and its deadline. Displayed as the timeout.
#[derive(Clone, Copy)]
struct Limit {
    length: Duration,
    ends: Instant,
}

impl Limit {
    /// An upper bound that keeps an [`Instant`] from overflowing.
    const LONGEST: Duration = Duration::from_secs(365 * 24 * 3600);

    fn new(length: Duration) -> Self {
        Self { length, ends: Instant::now() + length.min(Self::LONGEST) }
    }

    fn left(&self) -> Duration {
        self.ends.saturating_duration_since(Instant::now())
    }

    /// An equal share of what is left, for the next of `count`. The last one has all of it.
    fn share(self, count: usize) -> Self {
        match u32::try_from(count) {
            Ok(count) if count > 1 => {
                let share = self.left() / count;
                let whole = share - Duration::from_nanos(u64::from(share.subsec_nanos() % 1_000_000));
                Self { length: whole, ends: Instant::now() + share }
            }
            _ => self,
        }
    }

    /// The result of `work`, or `late` if it times out.
    async fn of<T>(&self, work: impl Future<Output = Found<T>>, late: impl FnOnce() -> Fact) -> Found<T> {
        match timeout_at(self.ends, work).await {
            Ok(found) => found,
            Err(_) => bad(late()),
        }
    }
}

impl Display for Limit {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        humantime::format_duration(self.length).fmt(f)
    }
}

/// Classifies a failed connection to `peer`. A network error fails the check. A local error, such as a lack of descriptors or
/// this host's firewall, makes the result unknown.
fn unreachable(peer: impl Display, error: &io::Error) -> Finding {
    let why = words(error);
    match errno(error) {
        Some(Errno::ECONNREFUSED) => {
            Finding::Bad(fact!("target_refused", "{peer} refused the connection", peer))
        }
        Some(Errno::ECONNRESET | Errno::EPIPE | Errno::ECONNABORTED) => {
            Finding::Bad(fact!("target_reset", "{peer} reset the connection", peer))
        }
        // As the kernel passes on ICMP errors (`icmp_err_convert`, `tab_unreach` of IPv6), and says itself of routes.
        Some(
            Errno::EHOSTUNREACH
            | Errno::ENETUNREACH
            | Errno::EHOSTDOWN
            | Errno::ENETDOWN
            | Errno::ENONET
            | Errno::ENOPROTOOPT
            | Errno::EPROTO
            | Errno::EACCES
            | Errno::ETIMEDOUT,
        ) => Finding::Bad(fact!("target_unreachable", "{peer} cannot be reached: {why}", peer, why)),
        _ => Finding::Unknown(fact!("target_not_checked", "{peer} cannot be checked: {why}", peer, why)),
    }
}

fn errno(error: &io::Error) -> Option<Errno> {
    error.raw_os_error().map(Errno::from_raw)
}

/// The error message, without its number.
fn words(error: &io::Error) -> Fact {
    errno(error).map_or_else(|| Fact::of_error(error), |errno| errno.desc().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_fails_here_says_nothing_about_the_other_side() {
        let found = |errno: Errno| unreachable("192.0.2.1:80", &errno.into());
        for own in
            [Errno::EMFILE, Errno::ENFILE, Errno::EPERM, Errno::ENOBUFS, Errno::EADDRNOTAVAIL, Errno::EINVAL]
        {
            assert!(matches!(found(own), Finding::Unknown(_)), "{own}");
        }
        assert_eq!(found(Errno::ECONNREFUSED), Finding::Bad("192.0.2.1:80 refused the connection".into()));
        let away = "192.0.2.1:80 cannot be reached: No route to host";
        assert_eq!(found(Errno::EHOSTUNREACH), Finding::Bad(away.into()));
    }

    /// An unreachable first address leaves time for the second.
    #[test]
    fn time_is_shared_out_among_those_that_are_left() {
        let limit = Limit::new(Duration::from_secs(3));
        let first = limit.share(3);
        assert!(first.ends < limit.ends - Duration::from_secs(1), "{first}");
        assert!(
            first.length <= Duration::from_secs(1) && first.length.subsec_nanos().is_multiple_of(1_000_000),
            "{first}"
        );
        assert_eq!([limit.share(1).ends, limit.share(0).ends], [limit.ends; 2]);
        assert!(Limit::new(Duration::MAX).left() > Duration::from_secs(1_000_000));
    }
}
