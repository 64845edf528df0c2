//! The verbs of audit events.

use farm_core::{Fact, fact};

/// What a call does to its object.
#[derive(Clone, Copy)]
pub(super) enum Verb {
    Add,
    Apply,
    Change,
    Close,
    Create,
    Disable,
    Download,
    Enable,
    End,
    Open,
    Raise,
    Remove,
    Rename,
    Restart,
    Revoke,
    RollBack,
    Secure,
    Set,
    ShutOut,
    Start,
    Stop,
    Test,
    LogOut,
}

impl Verb {
    pub(super) fn done(self, object: &Fact) -> Fact {
        match self {
            Self::Add => fact!("did_add", "added {object}", object),
            Self::Apply => fact!("did_apply", "applied {object}", object),
            Self::Change => fact!("did_change", "changed {object}", object),
            Self::Close => fact!("did_close", "closed {object}", object),
            Self::Create => fact!("did_create", "created {object}", object),
            Self::Disable => fact!("did_disable", "disabled {object}", object),
            Self::Download => fact!("did_download", "downloaded {object}", object),
            Self::Enable => fact!("did_enable", "enabled {object}", object),
            Self::End => fact!("did_end", "ended {object}", object),
            Self::Open => fact!("did_open", "opened {object}", object),
            Self::Raise => fact!("did_raise", "raised {object}", object),
            Self::Remove => fact!("did_remove", "removed {object}", object),
            Self::Rename => fact!("did_rename", "renamed {object}", object),
            Self::Restart => fact!("did_restart", "restarted {object}", object),
            Self::Revoke => fact!("did_revoke", "revoked {object}", object),
            Self::RollBack => fact!("did_roll_back", "rolled back {object}", object),
            Self::Secure => fact!("did_secure", "secured {object}", object),
            Self::Set => fact!("did_set", "set {object}", object),
            Self::ShutOut => fact!("did_shut_out", "shut out {object}", object),
            Self::Start => fact!("did_start", "started {object}", object),
            Self::Stop => fact!("did_stop", "stopped {object}", object),
            Self::Test => fact!("did_test", "tested {object}", object),
            Self::LogOut => fact!("did_log_out", "logged out"),
        }
    }

    pub(super) fn tried(self, object: &Fact) -> Fact {
        match self {
            Self::Add => fact!("tried_add", "tried to add {object}", object),
            Self::Apply => fact!("tried_apply", "tried to apply {object}", object),
            Self::Change => fact!("tried_change", "tried to change {object}", object),
            Self::Close => fact!("tried_close", "tried to close {object}", object),
            Self::Create => fact!("tried_create", "tried to create {object}", object),
            Self::Disable => fact!("tried_disable", "tried to disable {object}", object),
            Self::Download => fact!("tried_download", "tried to download {object}", object),
            Self::Enable => fact!("tried_enable", "tried to enable {object}", object),
            Self::End => fact!("tried_end", "tried to end {object}", object),
            Self::Open => fact!("tried_open", "tried to open {object}", object),
            Self::Raise => fact!("tried_raise", "tried to raise {object}", object),
            Self::Remove => fact!("tried_remove", "tried to remove {object}", object),
            Self::Rename => fact!("tried_rename", "tried to rename {object}", object),
            Self::Restart => fact!("tried_restart", "tried to restart {object}", object),
            Self::Revoke => fact!("tried_revoke", "tried to revoke {object}", object),
            Self::RollBack => fact!("tried_roll_back", "tried to roll back {object}", object),
            Self::Secure => fact!("tried_secure", "tried to secure {object}", object),
            Self::Set => fact!("tried_set", "tried to set {object}", object),
            Self::ShutOut => fact!("tried_shut_out", "tried to shut out {object}", object),
            Self::Start => fact!("tried_start", "tried to start {object}", object),
            Self::Stop => fact!("tried_stop", "tried to stop {object}", object),
            Self::Test => fact!("tried_test", "tried to test {object}", object),
            Self::LogOut => fact!("tried_log_out", "tried to log out"),
        }
    }
}
