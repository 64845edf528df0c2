//! Rates of traffic, which the console and `farmctl watch` write in the same way.

use farm_proto::v1;

use crate::BUCKETS;
use crate::mirror::size;

/// What is read from a measurement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Measure {
    /// New connections a second.
    Connections,
    /// Open connections.
    Open,
    /// Bytes a second from clients.
    Received,
    /// Bytes a second to the volume of a mirror.
    Written,
    /// Free bytes in that volume.
    Free,
}

impl Measure {
    /// All of them.
    pub const ALL: [Self; 5] = [Self::Connections, Self::Open, Self::Received, Self::Written, Self::Free];

    /// Its value; `None` if it was not measured.
    #[must_use]
    pub fn of(self, traffic: &v1::Traffic) -> Option<f64> {
        let seconds = Some(traffic.measured_ms).filter(|ms| *ms > 0)? as f64 / 1000.0;
        Some(match self {
            Self::Connections => traffic.connections as f64 / seconds,
            Self::Open => traffic.open_connections as f64,
            Self::Received => traffic.received_bytes as f64 / seconds,
            Self::Written => traffic.written_bytes? as f64 / seconds,
            Self::Free => traffic.free_bytes? as f64,
        })
    }

    /// Whether it counts bytes.
    #[must_use]
    pub const fn is_bytes(self) -> bool {
        matches!(self, Self::Received | Self::Written | Self::Free)
    }

    /// A value with its unit: `0.3/s`, `214`, `1.5 MiB/s`. Only nothing at all is written as 0 connections.
    #[must_use]
    pub fn text(self, value: f64) -> String {
        let count = || match value {
            _ if value >= 9.95 || value.fract() == 0.0 => format!("{value:.0}"),
            _ if value < 0.05 => "<0.1".into(),
            _ => format!("{value:.1}"),
        };
        match self {
            Self::Connections => format!("{}/s", count()),
            Self::Open => count(),
            Self::Received | Self::Written => format!("{}/s", size(value.round() as u64)),
            Self::Free => size(value.round() as u64),
        }
    }
}

/// The last seconds of a module on one server; `None` if it did not report them.
#[must_use]
pub fn on(module: &v1::ModuleStatus, node: u64) -> Option<v1::Traffic> {
    module.traffic.iter().find(|recent| recent.node == node)?.traffic
}

/// The sum of all servers that reported a value.
#[must_use]
pub fn total(module: &v1::ModuleStatus, measure: Measure) -> Option<f64> {
    module.traffic.iter().filter_map(|recent| measure.of(recent.traffic.as_ref()?)).reduce(|a, b| a + b)
}

/// What shows best how the clients are spread now. UDP and lasting connections open no new ones, so bytes count then.
#[must_use]
pub fn leading_measure(module: &v1::ModuleStatus) -> Measure {
    let has = |measure| total(module, measure).is_some_and(|sum| sum > 0.0);
    if has(Measure::Received) && !has(Measure::Connections) {
        Measure::Received
    } else {
        Measure::Connections
    }
}

/// The value of one server, and its part of the total on the scale of [`BUCKETS`].
#[must_use]
pub fn share(module: &v1::ModuleStatus, node: u64, measure: Measure) -> Option<(f64, u32)> {
    let (own, all) = (measure.of(&on(module, node)?)?, total(module, measure)?);
    Some((own, if all > 0.0 { (own / all * f64::from(BUCKETS)).ceil() as u32 } else { 0 }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each server has its id, its measured time, its connections and its bytes.
    fn module(servers: &[(u64, u64, u64, u64)]) -> v1::ModuleStatus {
        let recent = |&(node, measured_ms, connections, received_bytes): &(u64, u64, u64, u64)| {
            let traffic =
                Some(v1::Traffic { measured_ms, connections, received_bytes, ..Default::default() });
            v1::RecentTraffic { module: "web".into(), node, traffic }
        };
        v1::ModuleStatus { traffic: servers.iter().map(recent).collect(), ..Default::default() }
    }

    #[test]
    fn shares_compare_rates_and_a_server_without_a_report_has_none() {
        let web = module(&[(1, 6000, 180, 9), (2, 2000, 20, 9), (3, 0, 0, 0)]);
        let shares = [1, 2, 3, 4].map(|node| share(&web, node, leading_measure(&web)));
        assert_eq!(shares, [Some((30.0, 3072)), Some((10.0, 1024)), None, None]);
        assert_eq!(leading_measure(&module(&[(1, 6000, 0, 9)])), Measure::Received);
        assert_eq!(share(&module(&[(1, 6000, 0, 0)]), 1, Measure::Connections), Some((0.0, 0)));
    }

    #[test]
    fn small_rates_keep_a_decimal() {
        let texts = [0.0, 0.01, 0.26, 2.0, 9.97, 1234.4].map(|value| Measure::Connections.text(value));
        assert_eq!(texts, ["0/s", "<0.1/s", "0.3/s", "2/s", "10/s", "1234/s"]);
        assert_eq!(Measure::Written.text(1536.0), "1.5 KiB/s");
    }
}
