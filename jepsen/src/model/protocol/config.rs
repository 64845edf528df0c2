//! The allowed actions and the bounds of a search.

use super::setup::BUCKETS;

/// Something that leaders may want; nodes by position, buckets and sets of nodes as bitmaps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Intent {
    /// Takes buckets from their current owners.
    Move(u8, u8),
    /// The same is announced.
    Prepare(u8, u8),
    /// A change is closed.
    Settle(u8),
    /// A Prepare is taken back.
    Cancel(u8),
    /// An epoch that changes nothing: an operator's command, which waits for no other.
    Touch,
    /// The electors change from one set to another.
    Electors(u8, u8),
    /// Such a change is taken back.
    ElectorsCancel,
}

/// One configuration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Config {
    /// Its name.
    pub name: &'static str,
    /// Members.
    pub nodes: u8,
    /// A bitmap of the voters.
    pub voters: u8,
    /// How many of the members, from the first, grant leases.
    pub electors: u8,
    /// The owner of each bucket.
    pub owners: [u8; BUCKETS],
    /// The nodes whose leases are followed: a bitmap. The others hold one at any time, which allows more than they can.
    pub leased: u8,
    /// Ticks of a lease.
    pub lease: u8,
    /// A bitmap of the nodes that may lead.
    pub leaders: u8,
    /// Entries that all nodes have applied before the search, beyond the state that a restarted daemon starts from.
    pub history: &'static [Intent],
    /// Entries of the longest log.
    pub log: u8,
    /// Leaderships in all.
    pub terms: u8,
    /// New leaders append a blank entry.
    pub blank: bool,
    /// Machines that lose their memory, in all.
    pub reboots: u8,
    /// Daemons that are restarted, in all.
    pub restarts: u8,
    /// The nodes to which both happens: a bitmap.
    pub fragile: u8,
    /// The electors to and from which renewals and answers take their time, one of each node: a bitmap. With the others
    /// both are one step.
    pub slow: u8,
    /// A table is written, and its epoch counts only after a grace period.
    pub grace: bool,
    /// What leaders may want.
    pub intents: &'static [Intent],
    /// The later voter sets, in order.
    pub voter_changes: &'static [u8],
    /// A bitmap of the first two nodes: which may try to take over. If any may, voters change by joint consensus.
    pub survivors: u8,
    /// The search ends there.
    pub states: usize,
}

impl Config {
    /// Three nodes that vote and grant leases; the first owns everything.
    pub const THREE: Self = Self {
        name: "three",
        nodes: 3,
        voters: 0b111,
        electors: 3,
        owners: [0, 0],
        leased: 0b001,
        lease: 1,
        leaders: 0b111,
        history: &[],
        log: 3,
        terms: 2,
        blank: false,
        reboots: 0,
        restarts: 0,
        fragile: 0b111,
        slow: 0,
        grace: false,
        intents: &[Intent::Move(1, 1)],
        voter_changes: &[],
        survivors: 0,
        states: 5_000_000,
    };
}
