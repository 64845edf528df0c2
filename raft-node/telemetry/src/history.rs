//! The traffic that this server has measured, in one file of a fixed size for each module (ADR 46).
//!
//! A file consists of records of eight little-endian 64-bit numbers, of which the last is a checksum. The first record has
//! [`MAGIC`] and the time of the first measurement. Three rings of [`STEPS`] records follow: the hour, the day and the month.
//! A record has the time of its step, so that one of an earlier round is not mistaken for it.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use farm_core::id::NodeId;
use farm_core::limits;
use farm_proto::v1::{HistoryPeriod, Traffic, TrafficSeries};

/// Steps of each period: about one for two pixels of a chart.
pub const STEPS: u64 = 360;
/// In the order of their rings.
const PERIODS: [HistoryPeriod; 3] = [HistoryPeriod::Hour, HistoryPeriod::Day, HistoryPeriod::Month];
const MAGIC: u64 = u64::from_le_bytes(*b"farmhst1");
/// It divides the size of a sector, so a power cut does not tear a record.
const RECORD_BYTES: usize = 64;
/// The files of removed modules stay until there are this many, because a daemon that starts does not know its modules yet.
const FILES_MAX: usize = 2 * limits::MODULES;
/// The directory beside that of the own files, with the copy of one other server.
const COPIES: &str = "history-copy";

const _: () =
    assert!(2 * FILES_MAX * (1 + 3 * STEPS as usize) * RECORD_BYTES <= 10 << 20, "the promised limit");

/// A record without its checksum.
type Numbers = [u64; 7];

/// The length of a step in ms.
#[must_use]
pub const fn step_ms(period: HistoryPeriod) -> u64 {
    match period {
        HistoryPeriod::Unspecified | HistoryPeriod::Hour => 10_000,
        HistoryPeriod::Day => 240_000,
        HistoryPeriod::Month => 7_200_000,
    }
}

/// The start of the step that contains `at_ms`.
#[must_use]
pub const fn step_start(period: HistoryPeriod, at_ms: u64) -> u64 {
    at_ms - at_ms % step_ms(period)
}

/// The start of the period whose last step contains `now_ms`.
#[must_use]
pub const fn period_start(period: HistoryPeriod, now_ms: u64) -> u64 {
    step_start(period, now_ms).saturating_sub((STEPS - 1) * step_ms(period))
}

/// Two measurements of one server as one, with the time of the first.
#[must_use]
pub fn merged(first: Traffic, second: Traffic) -> Traffic {
    let both =
        |a: Option<u64>, b: Option<u64>, with: fn(u64, u64) -> u64| a.into_iter().chain(b).reduce(with);
    Traffic {
        at_ms: first.at_ms,
        measured_ms: first.measured_ms.saturating_add(second.measured_ms),
        connections: first.connections.saturating_add(second.connections),
        received_bytes: first.received_bytes.saturating_add(second.received_bytes),
        open_connections: first.open_connections.max(second.open_connections),
        written_bytes: both(first.written_bytes, second.written_bytes, u64::saturating_add),
        free_bytes: both(first.free_bytes, second.free_bytes, u64::min),
    }
}

/// The files of this server. All calls block.
#[derive(Clone, Debug)]
pub struct HistoryFiles {
    directory: PathBuf,
}

impl HistoryFiles {
    /// The files below the daemon's `data_dir`.
    #[must_use]
    pub fn new(data_dir: &Path) -> Self {
        Self { directory: data_dir.join("history") }
    }

    /// The copy that this server has of the files of `node`.
    #[must_use]
    pub fn copy_of(&self, node: NodeId) -> Self {
        Self { directory: self.directory.with_file_name(COPIES).join(node.0.to_string()) }
    }

    /// Adds the steps of an hour that the copy of `node` lacks, and deletes the copy of any other server.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn update_copy(&self, node: NodeId, all: &[TrafficSeries]) -> io::Result<()> {
        let (copies, copy) = (self.directory.with_file_name(COPIES), self.copy_of(node));
        farm_files::ensure_directory(&copies, farm_files::PRIVATE_DIRECTORY)?;
        for entry in fs::read_dir(&copies)? {
            let path = entry?.path();
            if path != copy.directory {
                fs::remove_dir_all(path)?;
            }
        }
        for TrafficSeries { module, samples, .. } in all {
            let Some(last) = samples.last() else { continue };
            let known = copy.samples(module, HistoryPeriod::Hour, last.at_ms);
            let mut new = samples.iter().filter(|step| known.iter().all(|old| old.at_ms != step.at_ms));
            new.try_for_each(|step| copy.add(module, *step))?;
        }
        Ok(())
    }

    /// Adds a measurement to its step of each period. It is not flushed, because the replicated log waits for the same disk.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn add(&self, module: &str, traffic: Traffic) -> io::Result<()> {
        let path = self.directory.join(module);
        if !path.exists() {
            self.make_room()?;
        }
        let file = farm_files::open(&path, File::options().read(true).write(true))?;
        if since(&file).is_none_or(|since| since > traffic.at_ms) {
            write(&file, 0, [MAGIC, traffic.at_ms, 0, 0, 0, 0, 0])?;
        }
        for period in PERIODS {
            let step = Traffic { at_ms: step_start(period, traffic.at_ms), ..traffic };
            let position = ring(period) + step.at_ms / step_ms(period) % STEPS;
            let before = read(&file, position).map(from_numbers).filter(|before| before.at_ms == step.at_ms);
            write(&file, position, to_numbers(before.map_or(step, |before| merged(before, step))))?;
        }
        Ok(())
    }

    /// The time of the first measurement of a module; `None` if it has none.
    #[must_use]
    pub fn since(&self, module: &str) -> Option<u64> {
        since(&File::open(self.directory.join(module)).ok()?)
    }

    /// The steps of the period that ends at `now_ms`, the oldest first. A damaged one is left out.
    #[must_use]
    pub fn samples(&self, module: &str, period: HistoryPeriod, now_ms: u64) -> Vec<Traffic> {
        let bytes = fs::read(self.directory.join(module)).unwrap_or_default();
        let records =
            bytes.as_chunks::<RECORD_BYTES>().0.iter().skip(ring(period) as usize).take(STEPS as usize);
        let times = period_start(period, now_ms)..=now_ms;
        let mut samples: Vec<Traffic> =
            records.filter_map(decode).map(from_numbers).filter(|step| times.contains(&step.at_ms)).collect();
        samples.sort_by_key(|step| step.at_ms);
        samples
    }

    /// Deletes the files that have not been written for the longest time, until one more fits.
    fn make_room(&self) -> io::Result<()> {
        farm_files::ensure_directory(&self.directory, farm_files::PRIVATE_DIRECTORY)?;
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            files.push((entry.metadata()?.modified()?, entry.path()));
        }
        files.sort();
        let surplus = (files.len() + 1).saturating_sub(FILES_MAX);
        files.iter().take(surplus).try_for_each(|(_, path)| fs::remove_file(path))
    }
}

/// The position of the first record of a period.
const fn ring(period: HistoryPeriod) -> u64 {
    match period {
        HistoryPeriod::Unspecified | HistoryPeriod::Hour => 1,
        HistoryPeriod::Day => 1 + STEPS,
        HistoryPeriod::Month => 1 + 2 * STEPS,
    }
}

fn since(file: &File) -> Option<u64> {
    let [magic, since, ..] = read(file, 0)?;
    (magic == MAGIC).then_some(since)
}

fn read(file: &File, position: u64) -> Option<Numbers> {
    let mut record = [0; RECORD_BYTES];
    file.read_exact_at(&mut record, position * RECORD_BYTES as u64).ok()?;
    decode(&record)
}

fn write(file: &File, position: u64, numbers: Numbers) -> io::Result<()> {
    let record: Vec<u8> = numbers.into_iter().chain([checksum(numbers)]).flat_map(u64::to_le_bytes).collect();
    file.write_all_at(&record, position * RECORD_BYTES as u64)
}

fn decode(record: &[u8; RECORD_BYTES]) -> Option<Numbers> {
    let (words, _) = record.as_chunks::<8>();
    let (sum, numbers) = words.split_last()?;
    let numbers = <[[u8; 8]; 7]>::try_from(numbers).ok()?.map(u64::from_le_bytes);
    (checksum(numbers) == u64::from_le_bytes(*sum)).then_some(numbers)
}

/// FNV-1a over whole numbers. A record of zeros, as in a hole of the file, does not pass.
fn checksum(numbers: Numbers) -> u64 {
    numbers
        .into_iter()
        .fold(0xcbf2_9ce4_8422_2325, |sum: u64, number| (sum ^ number).wrapping_mul(0x100_0000_01b3))
}

/// An optional number is stored plus one, and as 0 if it is absent.
fn to_numbers(traffic: Traffic) -> Numbers {
    let Traffic { at_ms, measured_ms, connections, received_bytes, open_connections, .. } = traffic;
    let [written, free] = [traffic.written_bytes, traffic.free_bytes]
        .map(|bytes| bytes.map_or(0, |bytes| bytes.saturating_add(1)));
    [at_ms, measured_ms, connections, received_bytes, open_connections, written, free]
}

fn from_numbers(numbers: Numbers) -> Traffic {
    let [at_ms, measured_ms, connections, received_bytes, open_connections, written, free] = numbers;
    let (written_bytes, free_bytes) = (written.checked_sub(1), free.checked_sub(1));
    Traffic { at_ms, measured_ms, connections, received_bytes, open_connections, written_bytes, free_bytes }
}

#[cfg(test)]
mod tests {
    use HistoryPeriod::{Day, Hour, Month};

    use super::*;

    /// The start of a step of every period.
    const NOON: u64 = 1_769_860_800_000;
    const HOUR: u64 = 3_600_000;

    fn at(at_ms: u64, connections: u64) -> Traffic {
        Traffic {
            at_ms,
            measured_ms: 10_000,
            connections,
            open_connections: connections,
            ..Traffic::default()
        }
    }

    fn files() -> (tempfile::TempDir, HistoryFiles) {
        let directory = tempfile::tempdir().unwrap();
        let files = HistoryFiles::new(directory.path());
        (directory, files)
    }

    #[test]
    fn longer_steps_sum_the_shorter_ones_and_a_time_without_measurements_has_no_step() {
        let (_directory, files) = files();
        let measured = [at(NOON, 5), at(NOON + 10_000, 0), at(NOON + 40_000, 7)];
        measured.into_iter().for_each(|traffic| files.add("web", traffic).unwrap());
        let now = NOON + 60_000;
        assert_eq!(files.samples("web", Hour, now), measured);
        let sum = Traffic { measured_ms: 30_000, open_connections: 7, ..at(NOON, 12) };
        assert_eq!([Day, Month].map(|period| files.samples("web", period, now)), [[sum], [sum]]);
        assert_eq!(["web", "other"].map(|module| files.since(module)), [Some(NOON), None]);
    }

    #[test]
    fn a_step_of_an_earlier_round_or_of_a_clock_that_was_ahead_is_not_shown() {
        let (_directory, files) = files();
        for traffic in [at(NOON, 5), at(NOON + 10_000, 6), at(NOON + HOUR + 10_000, 7)] {
            files.add("web", traffic).unwrap();
        }
        assert_eq!(files.samples("web", Hour, NOON + HOUR + 10_000), [at(NOON + HOUR + 10_000, 7)]);
        assert_eq!(files.samples("web", Hour, NOON + 20_000), [at(NOON, 5)]);
    }

    #[test]
    fn a_copy_counts_each_step_once_and_replaces_that_of_another_server() {
        let (_directory, files) = files();
        let update = |node: u64, samples: &[Traffic]| {
            let series =
                TrafficSeries { module: "web".into(), samples: samples.to_vec(), ..Default::default() };
            files.update_copy(NodeId(node), &[series]).unwrap();
        };
        let steps = [at(NOON, 5), at(NOON + 10_000, 6)];
        update(2, &steps[..1]);
        update(2, &steps);
        let copy = files.copy_of(NodeId(2));
        assert_eq!(copy.samples("web", Hour, NOON + 20_000), steps);
        assert_eq!(copy.samples("web", Month, NOON + 20_000)[0].connections, 11);
        update(3, &steps);
        assert_eq!([&files, &copy].map(|files| files.since("web")), [None, None]);
    }

    #[test]
    fn damage_costs_only_its_record() {
        let (_directory, files) = files();
        [at(NOON, 5), at(NOON + 10_000, 6)]
            .into_iter()
            .for_each(|traffic| files.add("web", traffic).unwrap());
        let file = File::options().write(true).open(files.directory.join("web")).unwrap();
        file.write_all_at(&[9], RECORD_BYTES as u64 + 16).unwrap();
        assert_eq!(files.samples("web", Hour, NOON + 20_000), [at(NOON + 10_000, 6)]);
        file.set_len(7).unwrap();
        files.add("web", at(NOON + 20_000, 8)).unwrap();
        assert_eq!(files.samples("web", Hour, NOON + 20_000), [at(NOON + 20_000, 8)]);
    }

    #[test]
    fn neither_time_nor_removed_modules_fill_the_disk() {
        let (_directory, files) = files();
        for module in 0..FILES_MAX + 20 {
            for hours in [0, 718, 24 * 400] {
                files.add(&format!("module{module}"), at(NOON + hours * HOUR, u64::MAX)).unwrap();
            }
        }
        let entries = fs::read_dir(&files.directory).unwrap();
        let sizes: Vec<u64> = entries.map(|entry| entry.unwrap().metadata().unwrap().len()).collect();
        assert_eq!(sizes.len(), FILES_MAX);
        assert!(sizes.iter().all(|size| *size <= (1 + 3 * STEPS) * RECORD_BYTES as u64), "{sizes:?}");
    }

    #[test]
    fn a_history_of_the_first_version_opens() {
        let (_directory, files) = files();
        let records: [[u64; 8]; 2] = [
            [0x3174_7368_6d72_6166, NOON, 0, 0, 0, 0, 0, 0x7b50_9ea2_f915_0751],
            [NOON, 10_000, 2, 3, 4, 6, 0, 0x2c3f_d988_86c7_4c6c],
        ];
        let bytes: Vec<u8> = records.into_iter().flatten().flat_map(u64::to_le_bytes).collect();
        fs::create_dir(&files.directory).unwrap();
        fs::write(files.directory.join("db"), bytes).unwrap();
        let expected =
            Traffic { received_bytes: 3, open_connections: 4, written_bytes: Some(5), ..at(NOON, 2) };
        assert_eq!((files.since("db"), files.samples("db", Hour, NOON)), (Some(NOON), vec![expected]));
    }
}
