//! The key and the roster on disk.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use farm_auth::KeyFiles;
use farm_core::id::NodeId;
use farm_core::keyring::{Roster, SecretUse};
use farm_core::model::Role;

use crate::{code, key};

#[test]
fn a_join_keeps_the_old_key_until_it_succeeds() {
    let dir = tempfile::tempdir().unwrap();
    let files = KeyFiles::new(dir.path());
    let both = || (files.key().unwrap().public(), files.next_key().unwrap().public());
    let (old, next) = both();
    assert_ne!(old, next);
    assert_eq!(both(), (old, next), "a retry shows the same key");
    files.use_next_key().unwrap();
    assert_eq!(both().0, next);
    assert_ne!(both().1, next, "a later join gets another key");
}

#[test]
fn the_files_are_private_and_go_when_the_node_leaves() {
    let dir = tempfile::tempdir().unwrap();
    let files = KeyFiles::new(dir.path());
    let members = [(NodeId(7), (key(1).public(), Role::Witness))].into();
    let roster = Roster { index: 9, secret: SecretUse::Ended, members, ..Roster::default() };
    files.set_key(&[1; 32]).unwrap();
    files.save(&roster).unwrap();
    assert_eq!((files.key().unwrap().public(), files.roster().unwrap()), (key(1).public(), Some(roster)));
    for name in ["node.key", "roster"] {
        assert_eq!(
            fs::metadata(dir.path().join(name)).unwrap().permissions().mode() & 0o777,
            0o600,
            "{name}"
        );
    }
    files.forget().unwrap();
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn a_damaged_key_is_reported_and_not_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let (files, path) = (KeyFiles::new(dir.path()), dir.path().join("node.key"));
    files.key().unwrap();
    let whole = fs::read(&path).unwrap();
    for at in 0..whole.len() {
        let mut flipped = whole.clone();
        flipped[at] ^= 1;
        for damaged in [&flipped[..], &whole[..at]] {
            fs::write(&path, damaged).unwrap();
            assert_eq!(code(files.key()), "key_damaged", "byte {at}");
            assert_eq!(fs::read(&path).unwrap(), damaged);
        }
    }
}
