//! The codes of conditions and events. Each has one row, which says all that follows from it.
//!
//! Messages and files have codes as text, because another version of Farm may have written them.

/// Declares an enum from rows `Variant = "code" => row;`.
macro_rules! codes {
    ($(#[$doc:meta])* $name:ident: $row:ty; $($variant:ident = $code:literal => $value:expr;)+) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub enum $name {
            $(#[doc = concat!("`", $code, "`")] $variant,)+
        }

        impl $name {
            /// All of them, in the order of the table.
            pub const ALL: &[Self] = &[$(Self::$variant,)+];

            /// The stable code for scripts.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $code,)+ }
            }

            /// `None` if this version does not have the code.
            #[must_use]
            #[deny(unreachable_patterns, reason = "two rows have the same code")]
            pub fn parse(code: &str) -> Option<Self> {
                match code { $($code => Some(Self::$variant),)+ _ => None }
            }

            /// Whether `code` is one of `codes`.
            #[must_use]
            pub fn is_among(code: &str, codes: &[Self]) -> bool {
                codes.iter().any(|known| known.as_str() == code)
            }

            /// What it means.
            #[must_use]
            pub const fn row(self) -> $row {
                match self { $(Self::$variant => $value,)+ }
            }
        }

        impl PartialEq<$name> for String {
            fn eq(&self, code: &$name) -> bool {
                self == code.as_str()
            }
        }
    };
}

mod condition;
mod event;

pub use condition::{Colour, ConditionCode, ConditionRow, Fails};
pub(crate) use event::Part;
pub use event::{EventCode, EventRow, Severity};
