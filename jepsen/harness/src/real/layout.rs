//! What a real farm consists of.

use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use farm_lab::{FIRST_VIP, FIRST_VIP6, Mode};

/// The members, and what decides when they lose contact.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Members {
    Three,
    Five,
    /// The witness is the last node.
    TwoAndWitness,
    /// The router is an exclusive tie-break.
    TwoAndRouter,
}

impl Members {
    pub fn servers(self) -> usize {
        match self {
            Self::Three => 3,
            Self::Five => 5,
            Self::TwoAndWitness | Self::TwoAndRouter => 2,
        }
    }

    pub fn nodes(self) -> usize {
        self.servers() + usize::from(self == Self::TwoAndWitness)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    pub members: Members,
    pub mode: Mode,
    /// The address of the judged services.
    pub vip: IpAddr,
    pub has_udp: bool,
    /// The `farmd` of the latest release, if the farm has two versions.
    pub released: Option<PathBuf>,
}

impl Layout {
    /// Three servers of this version, with TCP over IPv4.
    pub fn plain(mode: Mode) -> Self {
        Self { members: Members::Three, mode, vip: FIRST_VIP, has_udp: false, released: None }
    }

    /// The choices cycle with periods that share no factor. A short run thus has every choice, and a long one combines them.
    pub fn of_seed(seed: u64, released: Option<&Path>) -> Self {
        use Members::{Five, Three, TwoAndRouter, TwoAndWitness};
        let members = cycle(seed, [Three, TwoAndWitness, Five, TwoAndRouter, Three]);
        let mode = cycle(seed, [Mode::Routed, Mode::Flood, Mode::Directed]);
        let (vip, has_udp) =
            cycle(seed, [(FIRST_VIP, false), (FIRST_VIP6, true), (FIRST_VIP6, false), (FIRST_VIP, true)]);
        let released = released.filter(|_| seed % 7 < 2).map(PathBuf::from);
        if released.is_none() {
            return Self { members, mode, vip, has_udp, released };
        }
        // The release lacks routed addresses, and answers UDP from the server's own address.
        let mode = if mode == Mode::Routed { Mode::Directed } else { mode };
        Self { members, mode, vip, has_udp: false, released }
    }
}

fn cycle<T: Copy, const N: usize>(seed: u64, choices: [T; N]) -> T {
    choices[(seed % N as u64) as usize]
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let third = match self.members {
            Members::Three | Members::Five => "",
            Members::TwoAndWitness => " and a witness",
            Members::TwoAndRouter => " and a tie-break",
        };
        let family = if self.vip.is_ipv6() { "IPv6" } else { "IPv4" };
        let udp = if self.has_udp { ", UDP" } else { "" };
        let versions = if self.released.is_some() { ", two versions" } else { "" };
        write!(
            f,
            "{} servers{third}, {} mode, {family}{udp}{versions}",
            self.members.servers(),
            self.mode.name()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_seven_seeds_in_a_row_have_every_choice() {
        let describe = |seed| Layout::of_seed(seed, Some(Path::new("farmd"))).to_string();
        let layouts: Vec<String> = (0..430).map(describe).collect();
        for run in layouts.windows(7).map(<[String]>::concat) {
            for choice in ["5 servers", "witness", "tie-break", "routed", "flood", "IPv6", "UDP", "versions"]
            {
                assert!(run.contains(choice), "no {choice} in {run}");
            }
        }
    }
}
