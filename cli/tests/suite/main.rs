//! The command line against a daemon that is played.

mod arguments;
mod calls;
mod common;
mod imports;
mod json;
mod live;
mod rendering;
