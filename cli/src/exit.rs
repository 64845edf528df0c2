//! Exit codes of `farmctl`.

use std::process::ExitCode;

/// Exit codes; stable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Exit {
    /// Success. Also if the reader of the output has closed it (`farmctl … | head`).
    Done,
    /// The cluster refused the command; nothing was changed.
    Refused,
    /// The command line is wrong; nothing was sent.
    Usage,
    /// No daemon responds at the socket or address, or the connection was lost while following events.
    Unreachable,
    /// No leader, no quorum, or no answer in time: the outcome is unknown.
    Unknown,
    /// The node belongs to no cluster yet.
    NotMember,
    /// A problem of this machine: a program is not installed, or a file cannot be written.
    Local,
    /// `explain`: the loaded filter decides differently from farmd.
    Disagree,
    /// `doctor`: a fault. `cluster check`: the service would not survive a failure. `notify test`: a notification was not
    /// sent. `drill`: clients could not connect, or the farm did not recover in time. `module verify`: the copies differ.
    Failed,
}

/// The table for `--help`; a test compares it with [`Exit`].
pub const HELP: &str = "\
Exit codes:
  0  success
  1  the cluster refused the command; nothing was changed
  2  the command line is wrong; nothing was sent
  3  no daemon responds at the socket or address, or the connection was lost
  4  no leader, no quorum, or no answer in time: a change may or may not have been made
  5  this node belongs to no cluster yet
  6  a problem of this machine: a program is not installed, or a file cannot be written
  7  explain: the loaded filter decides differently from farmd
  8  doctor: a fault; cluster check: the service would not survive a failure;
     notify test: a notification was not sent; drill: clients could not connect, or the
     farm did not recover in time; module verify: the copies differ";

impl Exit {
    /// Every code.
    pub const ALL: [Self; 9] = [
        Self::Done,
        Self::Refused,
        Self::Usage,
        Self::Unreachable,
        Self::Unknown,
        Self::NotMember,
        Self::Local,
        Self::Disagree,
        Self::Failed,
    ];

    /// The number.
    #[must_use]
    pub const fn code(self) -> u8 {
        match self {
            Self::Done => 0,
            Self::Refused => 1,
            Self::Usage => 2,
            Self::Unreachable => 3,
            Self::Unknown => 4,
            Self::NotMember => 5,
            Self::Local => 6,
            Self::Disagree => 7,
            Self::Failed => 8,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        exit.code().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_lists_exactly_the_codes() {
        let listed: Vec<u8> =
            HELP.lines().filter_map(|l| l.trim().split("  ").next()?.parse().ok()).collect();
        assert_eq!(listed, Exit::ALL.map(Exit::code));
    }
}
