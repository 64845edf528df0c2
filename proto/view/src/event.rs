//! The time of an event, for a view that does not say whose clock it is from.

use farm_proto::v1;

/// When `event` happened, by the median clock of the nodes whose journals were merged.
#[must_use]
pub const fn median_time_ms(event: &v1::Event) -> u64 {
    // Like `farm_core::chronicle`: a node that catches up records the leader's time, which its own clock has not affected.
    let is_leaders_time = event.late && event.index > 0;
    if is_leaders_time {
        event.time_unix_ms
    } else {
        event.time_unix_ms.saturating_sub_signed(event.clock_ahead_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_of_a_clock_is_subtracted_only_from_the_times_that_it_gave() {
        let time = |clock_ahead_ms, late, index| {
            median_time_ms(&v1::Event {
                time_unix_ms: 9_000,
                clock_ahead_ms,
                late,
                index,
                ..v1::Event::default()
            })
        };
        assert_eq!([time(4_000, false, 7), time(-4_000, false, 0)], [5_000, 13_000]);
        assert_eq!([time(4_000, true, 0), time(4_000, true, 7)], [5_000, 9_000]);
    }
}
