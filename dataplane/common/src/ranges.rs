//! Services with a range of ports, and the ports that no range includes.
//!
//! Both are records of one sorted list, which is searched only for a port that has no cell of its own. A slot cannot
//! grow while a daemon may adopt the pinned table of an earlier version, so the list lies in two bytes of each service
//! cell that those versions leave at zero: a record is [`Service::range_word`] of four cells in a row.

use crate::layout::{SERVICE_CELLS, Service, Slot, Vip};
use crate::table::{FillError, Served, service_key};

/// Words of a record: the two halves of its start, its last port, and how it is served.
const WORDS: usize = 4;
/// Most records. One more stays zero, and ends the list.
pub const RANGES: usize = SERVICE_CELLS / WORDS - 1;
/// Stands for the virtual IP in a record of excluded ports, which holds for all virtual IPs.
const EVERY_VIP: u8 = 0;

/// Consecutive ports of one protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Range {
    /// The [`service_key`] of the first port.
    start: u32,
    last: u16,
    served: Served,
}

impl Range {
    /// A service of the virtual IP with this id.
    #[must_use]
    pub fn service(vip: u8, protocol: u8, (first, last): (u16, u16), served: Served) -> Self {
        Self { start: service_key(vip, protocol, first), last, served }
    }

    /// A port that no range includes.
    #[must_use]
    pub fn excluded(protocol: u8, port: u16) -> Self {
        Self::service(EVERY_VIP, protocol, (port, port), Served::default())
    }

    /// Whether the port with this key is one of its ports.
    #[inline(always)]
    fn contains(&self, key: u32) -> bool {
        self.start <= key && key <= self.start & 0xffff_0000 | u32::from(self.last)
    }
}

impl Slot {
    /// The service of a virtual IP whose range includes this port.
    #[inline(always)]
    pub fn range(&self, vip: &Vip, protocol: u8, port: u16) -> Option<Served> {
        let (wanted, excluded) =
            (service_key(vip.id, protocol, port), service_key(EVERY_VIP, protocol, port));
        let (mut wanted_at, mut excluded_at) = (0, 0);
        for bit in (0..RANGES.count_ones()).rev() {
            let step = 1 << bit;
            if step <= usize::from(self.head.ranges) {
                wanted_at += self.skip(wanted_at, step, wanted);
                excluded_at += self.skip(excluded_at, step, excluded);
            }
        }
        let range = self.record(wanted_at);
        (range.contains(wanted) && !self.record(excluded_at).contains(excluded)).then_some(range.served)
    }

    /// A step of the binary search: `step` if so many records from `at` on start above `key`, else 0. It has no branch,
    /// because the verifier would follow each of the thousand ways through the search.
    #[inline(always)]
    fn skip(&self, at: usize, step: usize, key: u32) -> usize {
        let difference = i64::from(key) - i64::from(self.record(at + step - 1).start);
        // Not an arithmetic shift: the verifier of Linux 6.12 follows its two results apart.
        (core::hint::black_box(difference).cast_unsigned() >> 32) as usize & step
    }

    #[inline(always)]
    fn record(&self, index: usize) -> Range {
        let word = |word: usize| self.services[(index & RANGES) * WORDS + word].range_word;
        let [criterion, counter] = word(3).to_le_bytes();
        Range {
            start: u32::from(word(0)) << 16 | u32::from(word(1)),
            last: word(2),
            served: Served { criterion, counter },
        }
    }

    /// Replaces all ranges, which it sorts.
    ///
    /// # Errors
    /// See [`FillError`]; the table is unchanged then.
    pub fn place_ranges(&mut self, ranges: &mut [Range]) -> Result<(), FillError> {
        if ranges.len() > RANGES {
            return Err(FillError::TooMany(RANGES));
        }
        // Descending, so that the unused records continue the order.
        ranges.sort_unstable_by_key(|range| core::cmp::Reverse(range.start));
        if ranges.windows(2).any(|pair| pair[1].contains(pair[0].start)) {
            return Err(FillError::Duplicate);
        }
        self.head.ranges = ranges.len() as u16;
        let mut words = ranges.iter().flat_map(|Range { start, last, served }| {
            [
                (start >> 16) as u16,
                *start as u16,
                *last,
                u16::from_le_bytes([served.criterion, served.counter]),
            ]
        });
        for Service { range_word, .. } in &mut self.services {
            *range_word = words.next().unwrap_or(0);
        }
        Ok(())
    }
}

const _: () = assert!((RANGES + 1).is_power_of_two());
