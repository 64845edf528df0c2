//! md's write-intent bitmap: one bit for each chunk that may differ between the legs.

use serde::{Deserialize, Serialize};

/// The first write to a clean chunk waits for the bitmap, so smaller chunks would slow down writes.
const SMALLEST_CHUNK: u64 = 4 << 20;
/// The size of every bitmap. Volumes above 256 GiB get larger chunks.
pub(super) const BYTES: usize = 8192;

/// The size of a chunk in a volume of `size` bytes.
pub(super) fn chunk_size(size: u64) -> u64 {
    size.div_ceil(BYTES as u64 * 8).next_power_of_two().max(SMALLEST_CHUNK)
}

/// The numbers of the marked chunks, in ascending order.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Bitmap(pub Vec<u16>);

impl Bitmap {
    pub fn decode(bytes: &[u8], size: u64) -> Self {
        let count = size.div_ceil(chunk_size(size));
        let chunks = (0..=u16::MAX).take_while(|chunk| u64::from(*chunk) < count);
        Self(chunks.filter(|chunk| bytes[usize::from(chunk / 8)] & (1 << (chunk % 8)) != 0).collect())
    }

    /// The bits for a volume that has grown from `old` to `new` bytes, and may have larger chunks now.
    pub fn encode_grown(&self, old: u64, new: u64) -> [u8; BYTES] {
        let shift = chunk_size(new).ilog2() - chunk_size(old).ilog2();
        let mut bytes = [0; BYTES];
        for chunk in self.0.iter().map(|chunk| usize::from(*chunk) >> shift) {
            bytes[chunk / 8] |= 1 << (chunk % 8);
        }
        bytes
    }

    /// The marked bytes from `position` on, in a volume of `size` bytes.
    pub fn bytes_from(&self, position: u64, size: u64) -> u64 {
        let length = chunk_size(size);
        let starts = self.0.iter().map(|chunk| u64::from(*chunk) * length);
        starts.map(|start| (start + length).min(size).saturating_sub(start.max(position))).sum()
    }

    /// Lists of ranges for md's `bitmap_set_bits`, which takes one page at a time.
    pub fn range_lists(&self) -> Vec<String> {
        let runs = self.0.chunk_by(|chunk, next| chunk.checked_add(1) == Some(*next));
        let ranges: Vec<_> = runs.map(|run| format!("{}-{}", run[0], run[run.len() - 1])).collect();
        ranges.chunks(4096 / "65535-65535 ".len()).map(|list| list.join(" ")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bits_beyond_the_volume_are_ignored() {
        let size = 37 << 20;
        let bitmap = Bitmap::decode(&[0b1000_0001, 0xff], size);
        assert_eq!(bitmap.range_lists(), ["0-0 7-9"]);
        assert_eq!([0, 30 << 20, size].map(|position| bitmap.bytes_from(position, size) >> 20), [13, 7, 0]);
    }

    #[test]
    fn a_grown_volume_keeps_every_marked_byte() {
        let (marked, old) = (Bitmap(vec![0, 3, 4, 65535]), 256 << 30);
        let grown = |new| Bitmap::decode(&marked.encode_grown(old, new), new).0;
        assert_eq!(grown(old), marked.0);
        assert_eq!(grown(1 << 40), [0, 1, 16383]);
    }

    #[test]
    fn the_most_fragmented_bitmap_is_passed_on_whole() {
        let lists = Bitmap::decode(&[0xaa; BYTES], 16 << 40).range_lists();
        assert!(lists.iter().all(|list| list.len() < 4096));
        assert_eq!(lists.join(" ").split(' ').count(), BYTES * 4);
    }
}
