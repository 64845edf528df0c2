//! The replicated log, without a daemon.

mod raft_copies;
mod raft_group;
mod raft_keys;
mod raft_start;
mod raft_support;
mod raft_takeover;
