//! What the clients noticed: a pure function of their requests.

use std::collections::BTreeMap;
use std::time::Duration;

use super::load::{Absence, Request, Seen, TIMEOUT};
use crate::Fault;
use crate::names::Place;

/// A farm has recovered from a fault if within this time after it the live nodes answered as many requests in a row as
/// [`row`] says, and from then on each of them its share, within [`tolerance`].
pub const RECOVERY: Duration = Duration::from_secs(3);
/// Fewest answers in a row: by chance a farm with a closed node never reaches them.
const ROW_MIN: usize = 100;
/// How far a share may be off if there are [`FULL`] answers, in points of a hundred.
const TOLERANCE_POINTS: f64 = 2.0;
/// Answers in the time that is judged, at the highest rate.
const FULL: f64 = super::RATE as f64 * RECOVERY.as_secs() as f64;
/// Failures further apart than this belong to different outages: many times the distance of two requests.
const SAME_OUTAGE: Duration = Duration::from_millis(100);

/// Answers in a row that make a recovery: those of a sixth of a second.
#[must_use]
pub fn row(rate: u32) -> usize {
    (rate as usize / 6).max(ROW_MIN)
}

/// How far a share of `answers` may be off, in points of a hundred: the fewer there are, the more they scatter, with the
/// square root of their number.
#[must_use]
pub fn tolerance(answers: usize) -> f64 {
    TOLERANCE_POINTS * (FULL / answers.max(1) as f64).sqrt().max(1.0)
}

/// What was noticed of one step.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Measured {
    /// Requests that are judged.
    pub requests: usize,
    /// Requests without answer in time.
    pub failed: usize,
    /// Requests that were due, and that the client was too slow to send.
    pub unsent: usize,
    /// Requests that are not judged, because the client was too slow to read the answer in time.
    pub unread: usize,
    /// The longest time during which some clients got no answer.
    pub longest_gap: Duration,
    /// From the fault until the first of `row` answers in a row by live nodes; `None` if there were none in time.
    pub recovered_after: Option<Duration>,
    /// Answers per node in percent, from the recovery to the end of the time allowed for it.
    pub shares: BTreeMap<Place, f64>,
    /// Did each live node, and no other, answer its share?
    pub fair: bool,
    /// Was every request answered as it should be, and did the client send too few to tell a recovery?
    pub too_few: bool,
    /// How many answers in a row make a recovery.
    pub row: usize,
    /// How far a share might be off, in points of a hundred.
    pub tolerance: f64,
}

/// Judges what the client saw: the fault was at `at`, and `live` shall share the load evenly.
#[must_use]
pub fn measure(seen: &Seen, at: Duration, live: &[Place]) -> Measured {
    let (unread, requests): (Vec<Request>, Vec<Request>) =
        seen.requests.iter().partition(|request| is_unread(request, &seen.absences));
    let (deadline, row) = (at + RECOVERY, row(seen.rate));
    let judged = || requests.iter().filter(|r| (at..=deadline).contains(&r.start));
    let in_time = |r: &Request| r.by.filter(|_| r.end <= deadline);
    // A node that dies may answer until its lease has ended: only then have the others taken over.
    let by_the_living = |r: &Request| in_time(r).is_some_and(|node| live.contains(&node));
    let recovered = first_row(row, judged().map(|r| (r.start, by_the_living(r))));
    let right = |r: &Request| r.by.is_some_and(|node| live.contains(&node));
    let too_few = recovered.is_none() && judged().all(right);
    let afterwards = judged().filter(|r| recovered.is_some_and(|from| r.start >= from));
    let answers: Vec<Place> = afterwards.filter_map(in_time).collect();
    let (shares, tolerance) = (shares(&answers), tolerance(answers.len()));
    Measured {
        requests: requests.len(),
        failed: requests.iter().filter(|r| r.by.is_none()).count(),
        unsent: seen.absences.iter().map(|absence| absence.unsent).sum(),
        unread: unread.len(),
        longest_gap: longest_gap(&requests),
        recovered_after: recovered.map(|from| from - at),
        fair: is_fair(&shares, live, tolerance),
        shares,
        too_few,
        row,
        tolerance,
    }
}

/// Whether the client missed a part of the failover after the `fault` at `at`, so that its gap and its failures are too low.
pub(super) fn missed_failover(
    seen: &Seen,
    at: Duration,
    measured: &Measured,
    fault: Fault,
    lease: Duration,
) -> bool {
    // If the farm did not recover, the failures are the evidence, however many more there were.
    let Some(recovered_after) = measured.recovered_after else { return measured.too_few };
    // The first answers of the recovery may have come during the failover, just before the client stalled.
    let until = at + recovered_after + lease;
    let stalled =
        seen.absences.iter().any(|a| a.from < until && a.to.saturating_sub(a.from.max(at)) > lease / 2);
    let unread = seen.requests.iter().any(|r| r.start < until && is_unread(r, &seen.absences));
    // The others wait for the victim's lease. If only its daemon has failed, it serves for most of that time.
    let too_short = measured.failed == 0 || (fault.disconnects() && measured.longest_gap < lease);
    stalled || unread || too_short
}

/// Says a request nothing about the farm, because the client was away? An answer that it read only after the time allowed
/// may have been there before. One that it did not get is the farm's failure, unless the client was away for more than
/// half of that time: an answer takes a few milliseconds.
fn is_unread(request: &Request, absences: &[Absence]) -> bool {
    let away = |a: &Absence| a.to.min(request.end).saturating_sub(a.from.max(request.start));
    match request.by {
        Some(_) => request.end - request.start > TIMEOUT,
        None => absences.iter().map(away).sum::<Duration>() > TIMEOUT / 2,
    }
}

/// Start of the first `wanted` requests in a row that are true.
fn first_row(wanted: usize, requests: impl Iterator<Item = (Duration, bool)>) -> Option<Duration> {
    let mut row: Option<(Duration, usize)> = None;
    for (start, success) in requests {
        row = success.then(|| row.map_or((start, 1), |(from, length)| (from, length + 1)));
        if let Some((from, length)) = row
            && length == wanted
        {
            return Some(from);
        }
    }
    None
}

fn shares(answers: &[Place]) -> BTreeMap<Place, f64> {
    let mut counts: BTreeMap<Place, f64> = BTreeMap::new();
    answers.iter().for_each(|node| *counts.entry(*node).or_default() += 1.0);
    counts.into_iter().map(|(node, count)| (node, 100.0 * count / answers.len() as f64)).collect()
}

fn is_fair(shares: &BTreeMap<Place, f64>, live: &[Place], tolerance: f64) -> bool {
    let wanted = 100.0 / live.len() as f64;
    let even = |share: &f64| (share - wanted).abs() <= tolerance;
    let each = live.iter().all(|node| shares.get(node).is_some_and(even));
    each && shares.keys().all(|node| live.contains(node))
}

/// Outages are runs of failures close together; the longest, from its first failure to the start of the first
/// request after its last one.
pub(crate) fn longest_gap(requests: &[Request]) -> Duration {
    let mut longest = Duration::ZERO;
    let mut outage: Option<(Duration, Duration)> = None;
    for (i, r) in requests.iter().enumerate().filter(|(_, r)| r.by.is_none()) {
        let from =
            outage.filter(|(_, last)| r.start - *last <= SAME_OUTAGE).map_or(r.start, |(from, _)| from);
        let until = requests.get(i + 1).map_or(r.end, |next| next.start);
        longest = longest.max(until - from);
        outage = Some((from, r.start));
    }
    longest
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: Place = Place::Node(1);
    const TWO: Place = Place::Node(2);
    const THREE: Place = Place::Node(3);

    /// What a client saw that was never away.
    fn seen(requests: Vec<Request>) -> Seen {
        Seen { rate: 3_000, requests, absences: Vec::new() }
    }

    /// One request per millisecond from `from_ms`, answered within a millisecond by the nodes in turn.
    fn answered(from_ms: u64, count: u64, nodes: &[Place]) -> Vec<Request> {
        let one = |i: u64| Request {
            start: Duration::from_millis(from_ms + i),
            end: Duration::from_millis(from_ms + i + 1),
            by: Some(nodes[i as usize % nodes.len()]),
        };
        (0..count).map(one).collect()
    }

    /// The same, but every second request times out.
    fn half_failing(from_ms: u64, count: u64) -> Vec<Request> {
        let mut requests = answered(from_ms, count, &[TWO]);
        for r in requests.iter_mut().step_by(2) {
            (r.end, r.by) = (r.start + super::super::TIMEOUT, None);
        }
        requests
    }

    #[test]
    fn a_short_outage_is_recovered_from() {
        let run = [
            answered(0, 1_000, &[ONE, TWO, THREE]),
            half_failing(1_000, 150),
            answered(1_150, 2_500, &[TWO, THREE]),
        ];
        let measured = measure(&seen(run.concat()), Duration::from_secs(1), &[TWO, THREE]);
        assert_eq!((measured.requests, measured.failed), (3_650, 75));
        assert_eq!(measured.longest_gap, Duration::from_millis(149));
        assert_eq!(measured.recovered_after, Some(Duration::from_millis(149)));
        assert!(measured.fair, "{measured:?}");
    }

    #[test]
    fn a_failover_that_the_client_missed_is_not_measured() {
        let ms = Duration::from_millis;
        let missed = |fault, outage: u64, away: Option<(u64, u64)>| {
            let mut requests = [half_failing(0, outage), answered(outage, 3_500, &[TWO])].concat();
            let absences =
                Vec::from_iter(away.map(|(from, to)| Absence { from: ms(from), to: ms(to), unsent: 1 }));
            requests.retain(|r| !absences.iter().any(|a| (a.from..a.to).contains(&r.start)));
            let seen = Seen { rate: 1_000, requests, absences };
            missed_failover(&seen, ms(0), &measure(&seen, ms(0), &[TWO]), fault, ms(100))
        };
        assert!(!missed(Fault::Cut, 120, None));
        assert!(!missed(Fault::Cut, 120, Some((40, 60))), "a short stall");
        assert!(!missed(Fault::Cut, 120, Some((1_500, 2_200))), "a stall after the failover");
        assert!(missed(Fault::Cut, 120, Some((0, 200))), "no request failed");
        assert!(missed(Fault::Cut, 300, Some((150, 400))), "the end of the gap is unknown");
        assert!(missed(Fault::Cut, 300, Some((730, 1_400))), "the last failures are not counted");
        assert!(missed(Fault::Cut, 60, None), "shorter than a lease");
        assert!(!missed(Fault::Freeze, 60, None) && missed(Fault::Freeze, 0, None));
        assert!(!missed(Fault::Cut, 3_500, Some((0, 200))), "the farm did not recover");
    }

    #[test]
    fn a_share_that_is_off_is_not_fair() {
        let uneven = measure(&seen(answered(0, 2_999, &[ONE, ONE, TWO])), Duration::ZERO, &[ONE, TWO]);
        assert!(!uneven.fair && uneven.recovered_after.is_some());
        let ghost = measure(&seen(answered(0, 2_999, &[ONE, TWO, THREE])), Duration::ZERO, &[ONE, TWO]);
        assert!(!ghost.fair, "a dead node answers");
        let absent = measure(&seen(answered(0, 2_999, &[ONE])), Duration::ZERO, &[ONE, TWO]);
        assert!(!absent.fair);
    }

    #[test]
    fn a_row_that_comes_too_late_is_no_recovery() {
        let late = RECOVERY.as_millis() as u64 - row(3_000) as u64 + 2;
        let run = [half_failing(0, late), answered(late, 3_000, &[TWO])].concat();
        assert_eq!(measure(&seen(run), Duration::ZERO, &[TWO]).recovered_after, None);
        let run = [half_failing(0, late - 200), answered(late - 200, 3_000, &[TWO])].concat();
        assert!(measure(&seen(run), Duration::ZERO, &[TWO]).recovered_after.is_some());
    }

    #[test]
    fn a_request_that_fails_after_the_deadline_breaks_the_row() {
        let mut run = answered(0, 3_000, &[TWO]);
        for r in run.iter_mut().skip(2_500).step_by(100) {
            (r.end, r.by) = (r.start + super::super::TIMEOUT, None);
        }
        let after =
            |from: u64| measure(&seen(run.clone()), Duration::from_millis(from), &[TWO]).recovered_after;
        assert!(after(0).is_some());
        let only_tail: Vec<Request> = run[2_450..].to_vec();
        assert_eq!(measure(&seen(only_tail), Duration::ZERO, &[TWO]).recovered_after, None);
    }

    #[test]
    fn separate_outages_are_not_added_up() {
        let run = [
            half_failing(0, 50),
            answered(50, 500, &[TWO]),
            half_failing(550, 80),
            answered(630, 900, &[TWO]),
        ];
        assert_eq!(
            measure(&seen(run.concat()), Duration::ZERO, &[TWO]).longest_gap,
            Duration::from_millis(79)
        );
        assert_eq!(
            measure(&seen(answered(0, 900, &[TWO])), Duration::ZERO, &[TWO]).longest_gap,
            Duration::ZERO
        );
    }

    /// The clients of the nodes in turn at `rate`, for as long as is judged; `answers` tells who answers those of a node.
    fn farm(rate: u32, answers: impl Fn(Place) -> Option<Place>) -> Vec<Request> {
        let one = |i: u32| {
            let (start, by) = (Duration::from_secs(1) * i / rate, answers([ONE, TWO, THREE][i as usize % 3]));
            let lasted = if by.is_some() { Duration::from_millis(2) } else { TIMEOUT };
            Request { start, end: start + lasted, by }
        };
        (0..rate * 3).map(one).collect()
    }

    /// Away for `length` out of every 100 ms.
    fn absent(length: u64) -> Vec<Absence> {
        let one = |i: u64| {
            let from = Duration::from_millis(i * 100);
            Absence { from, to: from + Duration::from_millis(length), unsent: 1 }
        };
        (0..40).map(one).collect()
    }

    const ALL: [Place; 3] = [ONE, TWO, THREE];

    fn recovered(rate: u32, absences: Vec<Absence>, answers: impl Fn(Place) -> Option<Place>) -> bool {
        let requests = farm(rate, answers);
        let measured = measure(&Seen { rate, requests, absences }, Duration::ZERO, &ALL);
        measured.recovered_after.is_some() && measured.fair
    }

    #[test]
    fn a_farm_passes_at_every_rate_and_with_a_busy_client() {
        for (rate, away) in [(200, 0), (500, 30), (3_000, 0), (3_000, 60)] {
            assert!(recovered(rate, absent(away), Some), "{rate}/s, away for {away} %");
        }
    }

    #[test]
    fn a_filter_left_closed_is_no_recovery_however_busy_the_client_was() {
        let closed = |node: Place| (node != THREE).then_some(node);
        for (rate, away) in [(200, 0), (200, 80), (500, 30), (3_000, 0), (3_000, 80)] {
            assert!(!recovered(rate, absent(away), closed), "{rate}/s, away for {away} %");
        }
    }

    #[test]
    fn a_node_that_answers_for_the_clients_of_another_is_no_recovery() {
        for rate in [200, 500, 3_000] {
            assert!(
                !recovered(rate, absent(0), |node| Some(if node == THREE { TWO } else { node })),
                "{rate}/s"
            );
        }
    }

    #[test]
    fn a_node_that_answers_until_its_lease_has_ended_is_taken_over_from_then() {
        let run = [answered(0, 80, &ALL), answered(80, 3_000, &[ONE, TWO])].concat();
        let measured = measure(&seen(run), Duration::ZERO, &[ONE, TWO]);
        assert_eq!(measured.recovered_after, Some(Duration::from_millis(78)));
        assert!(measured.fair, "{measured:?}");
        let late = [
            answered(0, 2_000, &[ONE, TWO]),
            vec![Request { by: Some(THREE), ..answered(2_000, 1, &ALL)[0] }],
        ];
        assert!(
            !measure(&seen(late.concat()), Duration::ZERO, &[ONE, TWO]).fair,
            "node3 answered after that"
        );
    }

    #[test]
    fn too_few_requests_say_nothing_against_the_farm_and_nothing_for_it() {
        let few = |step: usize, by: Option<Place>| {
            let mut requests: Vec<Request> = farm(3_000, Some).into_iter().step_by(step).collect();
            requests[3].by = by;
            let measured = measure(&seen(requests), Duration::ZERO, &ALL);
            (measured.recovered_after.is_some(), measured.too_few)
        };
        assert_eq!(few(1, Some(ONE)), (true, false));
        assert_eq!(few(100, Some(ONE)), (false, true));
        assert_eq!(few(100, None), (false, false), "a failure is one, however few requests there are");
    }

    #[test]
    fn what_the_client_was_too_slow_for_is_counted_apart() {
        let mut requests = answered(0, 3_000, &[TWO]);
        // Unanswered while the client was away for most of the time allowed, and read too late.
        (requests[0].end, requests[0].by) = (TIMEOUT, None);
        requests[1].end = requests[1].start + TIMEOUT * 2;
        // Unanswered although the client was there.
        (requests[2_000].end, requests[2_000].by) = (requests[2_000].start + TIMEOUT, None);
        let (from, to) = (Duration::from_millis(100), Duration::from_millis(600));
        let seen = Seen { rate: 1_000, requests, absences: vec![Absence { from, to, unsent: 490 }] };
        let measured = measure(&seen, Duration::ZERO, &[TWO]);
        assert_eq!((measured.unsent, measured.unread), (490, 2));
        assert_eq!((measured.requests, measured.failed), (2_998, 1));
    }
}
