//! The command line against a daemon that is played.

mod arguments;
mod calls;
mod common;
mod json;
mod live;
mod rendering;
