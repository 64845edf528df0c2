//! The JSON form of the client API as data, for input validation and for the OpenAPI description. `build.rs` generates it from
//! the `.proto` files, together with the serde implementations, so the two cannot differ.

/// A type with a JSON form.
pub trait Described {
    /// That form.
    const OBJECT: &'static Object;
}

/// A JSON object.
#[derive(Debug)]
pub struct Object {
    /// The name of the message.
    pub name: &'static str,
    /// Its comment.
    pub about: &'static str,
    /// Its fields.
    pub fields: &'static [Field],
}

/// A field of an [`Object`].
#[derive(Clone, Copy, Debug)]
pub struct Field {
    /// The key.
    pub name: &'static str,
    /// Its comment.
    pub about: &'static str,
    /// The type of the value.
    pub shape: Shape,
}

impl Field {
    /// A field with its comment, which may be empty.
    #[must_use]
    pub const fn new(name: &'static str, shape: Shape, about: &'static str) -> Self {
        Self { name, about, shape }
    }
}

/// The type of a JSON value.
#[derive(Clone, Copy, Debug)]
pub enum Shape {
    /// `true` or `false`.
    Bool,
    /// A whole number from 0 to this maximum.
    Unsigned(u64),
    /// A whole number that may be negative.
    Signed,
    /// A string.
    Text,
    /// The words of an enumeration with their numbers, without `unspecified`.
    Word(&'static [(&'static str, i32)]),
    /// A nested object.
    Object(&'static Object),
    /// An array.
    List(&'static Shape),
    /// A value or `null`.
    Nullable(&'static Shape),
}

include!(concat!(env!("OUT_DIR"), "/schema.rs"));
