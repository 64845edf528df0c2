//! Reads the values of a [`Fact`], and carries one in a gRPC status.

use prost::Message;
use tonic::Status;
use tonic::metadata::MetadataValue;

use crate::v1::{Fact, FactValue};

/// Metadata key of the fact that belongs to the message of a status.
const KEY: &str = "farm-fact-bin";
/// Many gRPC clients accept only 8 KiB of metadata, including the message.
const BYTES_MAX: usize = 2048;

impl Fact {
    /// The English text of the value `name` and, if that value is a fact too, its code and values.
    #[must_use]
    pub fn value(&self, name: &str) -> Option<(&str, Option<Self>)> {
        let value = self.values.iter().find(|value| value.name == name)?;
        let own = |inner: &FactValue| {
            Some(FactValue {
                name: inner.name.strip_prefix(name)?.strip_prefix('.')?.into(),
                ..inner.clone()
            })
        };
        let nested =
            || Self { code: value.code.clone(), values: self.values.iter().filter_map(own).collect() };
        Some((&value.text, (!value.code.is_empty()).then(nested)))
    }

    /// Its values that are not sentences, in order: names, numbers and foreign text. A list gives each of its items.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.values.iter().filter(|value| value.code.is_empty()).flat_map(|value| value.text.split(", "))
    }

    /// The fact that belongs to the message of `status`.
    #[must_use]
    pub fn of_status(status: &Status) -> Option<Self> {
        Self::decode(status.metadata().get_bin(KEY)?.to_bytes().ok()?).ok()
    }

    /// Adds this fact to `status`, unless it is too long.
    pub fn attach_to(&self, status: &mut Status) {
        if self.encoded_len() <= BYTES_MAX {
            status.metadata_mut().insert_bin(KEY, MetadataValue::from_bytes(&self.encode_to_vec()));
        }
    }
}
