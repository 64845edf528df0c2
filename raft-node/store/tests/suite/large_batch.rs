//! A power cut during a batch that fills many segments of sled. The crash harness meets such batches only on a busy machine.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use farm_store::planted::Faults;
use farm_store::{LogStore, Store, wait};

use crate::common::{database, options};

const BLOCK: usize = 256 << 10;

/// Keeps the content of the database at each sync.
struct Syncs {
    db: PathBuf,
    contents: Mutex<Vec<Vec<u8>>>,
}

impl Faults for Syncs {
    fn sync(&self, _db: &File) -> io::Result<()> {
        self.contents.lock().expect("one writer").push(database::read(&self.db)?);
        Ok(())
    }
}

/// What a disk may hold that has stored everything since `synced`, except one block.
fn images(synced: &[u8], written: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let mut synced = database::surviving(synced, written).to_vec();
    synced.resize(written.len(), 0);
    (0..written.len()).step_by(BLOCK).filter_map(move |start| {
        let block = start..written.len().min(start + BLOCK);
        let is_changed = synced[block.clone()] != written[block.clone()];
        is_changed.then(|| [&written[..start], &synced[block.clone()], &written[block.end..]].concat())
    })
}

#[test]
fn no_image_revives_a_truncated_segment() {
    let kept = vec![1; database::SEGMENT];
    let synced = [&kept[..], &vec![2; database::SEGMENT]].concat();
    let written = [&kept[..], &[3; 4]].concat();
    let tails: Vec<_> = images(&synced, &written).map(|mut image| image.split_off(kept.len())).collect();
    assert_eq!(tails, [[0; 4]]);
}

#[test]
fn a_power_cut_during_a_large_batch_loses_nothing_that_was_acknowledged() {
    let dir = tempfile::tempdir().expect("scratch directory");
    let syncs = Arc::new(Syncs { db: dir.path().join("db"), contents: Mutex::default() });
    let (mut recording, _) = options();
    recording.faults = syncs.clone();
    let (store, _) = Store::open(dir.path(), &recording).expect("new store");
    let entry = |index: u64, len| vec![(index, Bytes::from(vec![index as u8; len]))];
    wait(|done| store.append(entry(0, 20_000), done)).expect("a small entry");
    let acknowledged = syncs.contents.lock().expect("one writer").len() - 1;
    wait(|done| store.append(entry(1, 1 << 20), done)).expect("a large entry");

    let contents = syncs.contents.lock().expect("one writer").split_off(acknowledged);
    for (number, db) in contents.windows(2).flat_map(|pair| images(&pair[0], &pair[1])).enumerate() {
        let image = tempfile::tempdir().expect("scratch directory");
        fs::create_dir(image.path().join("blobs")).expect("directory");
        fs::copy(dir.path().join("conf"), image.path().join("conf")).expect("copy");
        fs::write(image.path().join("db"), db).expect("write");
        let (store, _) =
            Store::open(image.path(), &options().0).unwrap_or_else(|error| panic!("image {number}: {error}"));
        assert!(store.read(0..1).expect("read") == entry(0, 20_000), "image {number}");
    }
}
