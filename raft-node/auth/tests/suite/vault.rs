//! The data keys, and what they seal.

use farm_auth::{Credentials, Unreadable, Vault};
use farm_core::id::EntryId;
use farm_core::keyring::{DataKeys, NodeKey, Roster};
use farm_core::model::Revision;
use farm_core::state::{ClusterState, Snapshot};
use farm_module::{File, Files};

use crate::key;

fn vault() -> Vault {
    Vault::import(&[7; 32])
}

/// The vault of the node with key `number`, after it has applied a state with `data`.
fn received(number: u8, data: &DataKeys) -> Vault {
    let mut state = ClusterState::default();
    state.keyring.data = data.clone();
    let credentials = Credentials::new(key(number), None, Roster::default());
    credentials.follow(&Snapshot { state, last_applied: EntryId::default() });
    credentials.vault()
}

#[test]
fn sealed_data_opens_only_unchanged_with_its_key_and_purpose() {
    let sealed = vault().seal("a", b"password").unwrap();
    assert_eq!(vault().open("a", &sealed).unwrap(), b"password");
    assert_eq!(vault().open("b", &sealed), Err(Unreadable::Modified));
    assert_eq!(Vault::import(&[8; 32]).open("a", &sealed), Err(Unreadable::Modified));
    for bit in 0..sealed.len() * 8 {
        let mut flipped = sealed.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert!(
            vault().open("a", &flipped).is_err() && vault().open("a", &sealed[..bit / 8]).is_err(),
            "bit {bit}"
        );
    }
}

#[test]
fn a_nonce_repeats_only_with_the_content() {
    let [first, again, other] =
        [b"password1", b"password1", b"password2"].map(|clear| vault().seal("a", clear).unwrap());
    assert_eq!(first, again);
    // After the header and the nonce. With the same key stream, the common prefix would show.
    assert_ne!(first[17..25], other[17..25]);
}

#[test]
fn a_new_key_hides_new_data_and_keeps_old_data_readable() {
    let (old, new) = (vault(), vault().with_new_key().unwrap());
    assert_eq!(new.open("a", &old.seal("a", b"old").unwrap()).unwrap(), b"old");
    assert_eq!(old.open("a", &new.seal("a", b"new").unwrap()), Err(Unreadable::NoKey));
    assert_ne!(old.derive("cookies"), new.derive("cookies"));
    assert_eq!(Vault::import(new.export()), new);
}

#[test]
fn only_its_owner_unwraps_a_key() {
    let vault = vault().with_new_key().unwrap();
    let mut data = vault.wrap_for([key(1).public()]);
    data.wrapped.insert(key(2).public(), data.wrapped[&key(1).public()].clone());
    assert_eq!(
        [1, 2, 3].map(|number| received(number, &data)),
        [vault.clone(), Vault::default(), Vault::default()]
    );
    let low_order = NodeKey { exchange: [0; 32], ..key(4).public() };
    assert!(vault.wrap_for([low_order]).wrapped.is_empty(), "anyone could unwrap it");
}

#[test]
fn module_files_are_sealed_once_and_read_in_both_forms() {
    let files = Files([("db.conf".into(), File { bytes: b"password".into(), executable: false })].into());
    let revision = |content: &[u8]| Revision { number: 1, content: content.into() };
    let sealed = vault().seal_files(&files.pack()).unwrap();
    assert_eq!(vault().seal_files(&sealed), None);
    assert_eq!(Vault::default().files(&revision(&sealed)), Err(Unreadable::NoKey));
    for content in [sealed, files.pack()] {
        assert_eq!(vault().files(&revision(&content)).unwrap(), files);
    }
}
