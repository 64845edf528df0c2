//! The clients of a real farm. They record what they see, and judge nothing.

pub mod datagrams;
pub mod list;
pub mod talker;
