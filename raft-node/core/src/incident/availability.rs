//! How long the clients of a module were not served on each day.

use core::ops::Range;

use super::{ALL_CLIENTS, Story};
use crate::time::UnixTime;

/// The days for which availability is shown.
pub const DAYS: u64 = 30;
/// The length of a day.
pub const DAY_MS: u64 = 86_400_000;

/// One day of a module, in UTC.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Day {
    /// Its start.
    pub from: UnixTime,
    /// The part of it that the records cover.
    pub observed_ms: u64,
    /// The time in which clients were not served, multiplied by their share.
    pub unserved_ms: u64,
    /// The failures that began on it.
    pub incidents: u32,
}

/// A time, and the clients that were not served in it, in thousandths.
type Gap = (Range<u64>, u32);

/// The last [`DAYS`] days of `module`, which the records cover from `since` on. The last one is today.
#[must_use]
pub fn days(stories: &[Story], module: &str, since: UnixTime, now: UnixTime) -> Vec<Day> {
    let gaps: Vec<Gap> = stories.iter().flat_map(|story| gaps_of(story, module, now)).collect();
    let is_failure = |story: &&Story| story.is_failure() && story.resources.iter().any(|name| name == module);
    let failures: Vec<u64> = stories.iter().filter(is_failure).map(|story| story.cause.at.0).collect();
    let day = |number: u64| {
        let from = number * DAY_MS;
        let observed = from.max(since.0)..(from + DAY_MS).min(now.0);
        let incidents = failures.iter().filter(|at| observed.contains(*at)).count();
        Day {
            from: UnixTime(from),
            observed_ms: observed.end.saturating_sub(observed.start),
            unserved_ms: unserved_ms(&gaps, &observed),
            incidents: u32::try_from(incidents).unwrap_or(u32::MAX),
        }
    };
    let today = now.0 / DAY_MS;
    (today.saturating_sub(DAYS - 1)..=today).map(day).collect()
}

/// An interruption without a recorded end lasts until now only if its incident is open, because its observer may have died.
fn gaps_of(story: &Story, module: &str, now: UnixTime) -> Vec<Gap> {
    let end = if story.is_open { Some(now) } else { story.end };
    let own = story.interruptions.iter().filter(|gap| gap.module == module);
    own.filter_map(|gap| Some((gap.from.0..gap.to.or(end)?.0, gap.permille.min(ALL_CLIENTS)))).collect()
}

/// Several nodes may have recorded the same time, so only the largest share counts at each instant.
fn unserved_ms(gaps: &[Gap], within: &Range<u64>) -> u64 {
    let clip = |(time, permille): &Gap| (time.start.max(within.start)..time.end.min(within.end), *permille);
    let gaps: Vec<Gap> = gaps.iter().map(clip).filter(|(time, _)| !time.is_empty()).collect();
    let mut edges: Vec<u64> = gaps.iter().flat_map(|(time, _)| [time.start, time.end]).collect();
    edges.sort_unstable();
    let share =
        |at: u64| gaps.iter().filter(|(time, _)| time.contains(&at)).map(|(_, permille)| *permille).max();
    let weighted = edges.windows(2).map(|pair| (pair[1] - pair[0]) * u64::from(share(pair[0]).unwrap_or(0)));
    weighted.sum::<u64>().div_ceil(u64::from(ALL_CLIENTS))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Fact;
    use crate::incident::{Bound, Entry, Interruption};

    const MIDNIGHT: u64 = 20_000 * DAY_MS;
    const NOW: UnixTime = UnixTime(MIDNIGHT + 3_600_000);

    /// A failure of `web`. Each gap has its start, its end and its share.
    fn failure(gaps: &[(u64, Option<u64>, u32)]) -> Story {
        let interruption = |&(from, to, permille): &(u64, Option<u64>, u32)| Interruption {
            module: "web".into(),
            permille,
            from: UnixTime(from),
            to: to.map(UnixTime),
            bound: Bound::Exact,
            view_of: String::new(),
            concerns: Vec::new(),
        };
        Story {
            cause: Entry { at: UnixTime(gaps[0].0), kind: "node_silent".into(), ..Entry::default() },
            resources: vec!["web".into()],
            is_open: false,
            end: None,
            interruptions: gaps.iter().map(interruption).collect(),
            clients: Fact::default(),
            events: Vec::new(),
            next: String::new(),
            lines: Vec::new(),
        }
    }

    /// The unserved time and the incidents of yesterday and today.
    fn last_two(story: Story, module: &str) -> [(u64, u32); 2] {
        let all = days(&[story], module, UnixTime(0), NOW);
        [all[28], all[29]].map(|day| (day.unserved_ms, day.incidents))
    }

    #[test]
    fn an_outage_counts_on_each_of_its_days_and_only_for_its_module() {
        let story = failure(&[(MIDNIGHT - 2_000, Some(MIDNIGHT + 5_000), 1000)]);
        assert_eq!(last_two(story.clone(), "web"), [(2_000, 1), (5_000, 0)]);
        assert_eq!(last_two(story, "shop"), [(0, 0); 2]);
    }

    #[test]
    fn shares_weigh_the_time_and_overlapping_records_count_once() {
        let at = |seconds: u64| MIDNIGHT + seconds * 1000;
        let story =
            failure(&[(at(0), Some(at(10)), 500), (at(0), Some(at(10)), 500), (at(8), Some(at(12)), 1000)]);
        assert_eq!(last_two(story, "web")[1], (8_000, 1));
    }

    #[test]
    fn an_interruption_without_an_end_lasts_only_as_long_as_its_incident() {
        let story = failure(&[(MIDNIGHT, None, 1000)]);
        assert_eq!(last_two(Story { is_open: true, ..story.clone() }, "web")[1].0, 3_600_000);
        assert_eq!(last_two(Story { end: Some(UnixTime(MIDNIGHT + 9)), ..story.clone() }, "web")[1].0, 9);
        assert_eq!(last_two(story, "web")[1].0, 0);
    }

    #[test]
    fn the_first_start_of_a_module_is_no_failure() {
        let unfelt = |kind: &str, resource: &str| {
            let mut story = failure(&[(MIDNIGHT, None, 0)]);
            story.interruptions.clear();
            story.cause =
                Entry { kind: kind.into(), node: "node1".into(), resource: resource.into(), ..story.cause };
            story
        };
        let start = unfelt("no_owner", "web");
        assert_eq!(last_two(start.clone(), "web")[1], (0, 0));
        assert!(Story { is_open: true, ..start.clone() }.is_failure());
        let interruptions = failure(&[(MIDNIGHT, None, 1000)]).interruptions;
        assert!(Story { interruptions, ..start }.is_failure());
        for node in ["node1", "node2"] {
            assert_eq!(last_two(unfelt("node_silent", node), "web")[1], (0, 1));
        }
    }

    #[test]
    fn the_time_before_the_records_is_not_observed() {
        let story = failure(&[(MIDNIGHT - 9_000, Some(MIDNIGHT), 1000)]);
        let all = days(&[story], "web", UnixTime(MIDNIGHT - 1_000), NOW);
        let observed: Vec<_> = all.iter().map(|day| (day.observed_ms, day.unserved_ms)).collect();
        assert_eq!(observed[..28], [(0, 0); 28]);
        assert_eq!(observed[28..], [(1_000, 1_000), (3_600_000, 0)]);
    }
}
