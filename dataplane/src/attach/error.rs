//! Errors of loading and attaching the filter.

use std::io;

use aya::EbpfError;
use aya::maps::MapError;
use aya::programs::ProgramError;
use thiserror::Error;

use super::Finding;
use crate::bpffs::PinDirError;
use crate::kernel::SINGLE_BUFFER_MTU;

/// Why the filter is not in force. Leave the virtual IPs down.
#[derive(Debug, Error)]
pub enum AttachError {
    /// The pin directory cannot be used, or another daemon holds it.
    #[error(transparent)]
    PinDir(#[from] PinDirError),
    /// The interface runs a foreign XDP program, which Farm never replaces.
    #[error("interface {interface} runs another XDP program (id {id}, {name})")]
    Foreign {
        /// The interface.
        interface: String,
        /// Id of the program.
        id: u32,
        /// Its name, or why it is not known.
        name: String,
    },
    /// There is no interface with this name and index here.
    #[error("no interface {name} with index {ifindex} in this network namespace")]
    NoInterface {
        /// The name asked for.
        name: String,
        /// The index asked for.
        ifindex: u32,
    },
    /// The interfaces and their VLANs are not each on a link of its own.
    #[error("every VLAN of an interface needs its own link number below {}", farm_common::layout::LINKS)]
    Links,
    /// rtnetlink could not be asked.
    #[error("the kernel did not list the interfaces: {0}")]
    Netlink(io::Error),
    /// The kernel refused the maps or the object file.
    #[error("cannot load the filter: {0}")]
    Load(#[from] EbpfError),
    /// The kernel refused the program: it is too old, or something is missing (BTF, a capability).
    #[error("the kernel refused the filter: {error}{}", ending(log))]
    Refused {
        /// What the system call returned.
        error: io::Error,
        /// The end of the verifier's log, which has the reason; empty where it wrote none.
        log: String,
    },
    /// Any other trouble with the program.
    #[error("cannot use the filter's program: {0}")]
    Program(ProgramError),
    /// The object is not what this daemon was built for.
    #[error("the filter object does not fit this daemon: {0}; build both from the same source")]
    Object(String),
    /// A map could not be read or written.
    #[error("cannot use the filter's map {map}: {error}")]
    Map {
        /// Its name.
        map: &'static str,
        /// Why.
        error: MapError,
    },
    /// The table could not be mapped into memory.
    #[error("cannot map the filter's table: {0}")]
    Table(io::Error),
    /// The program could not be attached to an interface.
    #[error("cannot attach the filter to {interface} in {mode} mode: {error}{hint}")]
    Attach {
        /// The interface.
        interface: String,
        /// `native` or `generic`.
        mode: &'static str,
        /// What the kernel said.
        error: Box<ProgramError>,
        /// What to do, or empty.
        hint: &'static str,
    },
    /// Native mode was asked for, and the interface is a bond.
    #[error(
        "{interface} is a bond, which cannot run the filter in native mode: xdp_mode = \"auto\" in farmd.toml"
    )]
    NativeBond {
        /// The bond.
        interface: String,
    },
    /// Native mode was asked for, the interface has jumbo frames, and the kernel has no multi-buffer XDP.
    #[error(
        "{interface} has an MTU of {mtu} bytes, but jumbo frames in native mode need multi-buffer XDP (Linux 5.18), which this kernel lacks; set xdp_mode = \"auto\" in farmd.toml, or an MTU of at most {SINGLE_BUFFER_MTU}"
    )]
    NativeJumbo {
        /// The interface.
        interface: String,
        /// Its MTU.
        mtu: u32,
    },
    /// A pin could not be made, read or removed.
    #[error("cannot handle the pin {pin}: {error}")]
    Pin {
        /// Its name in the pin directory.
        pin: String,
        /// Why.
        error: io::Error,
    },
    /// All calls succeeded, but an interface says otherwise.
    #[error("the filter is not in place: {0}")]
    NotInForce(Finding),
}

impl AttachError {
    /// The command that fixes it, or says more.
    #[must_use]
    pub fn cure(&self) -> String {
        match self {
            Self::Foreign { interface, .. } => format!("ip link set dev {interface} xdp off"),
            Self::NoInterface { .. } => "ip -brief link".into(),
            Self::PinDir(_)
            | Self::Links
            | Self::Netlink(_)
            | Self::Load(_)
            | Self::Refused { .. }
            | Self::Program(_)
            | Self::Object(_)
            | Self::Map { .. }
            | Self::Table(_)
            | Self::Attach { .. }
            | Self::NativeBond { .. }
            | Self::NativeJumbo { .. }
            | Self::Pin { .. }
            | Self::NotInForce(_) => "farmd doctor".into(),
        }
    }

    /// Whether it was found before the program was loaded. To load it takes up to seconds of a core.
    #[must_use]
    pub fn is_cheap(&self) -> bool {
        matches!(
            self,
            Self::PinDir(_)
                | Self::Foreign { .. }
                | Self::NoInterface { .. }
                | Self::Links
                | Self::Netlink(_)
                | Self::NativeBond { .. }
                | Self::NativeJumbo { .. }
        )
    }
}

impl From<ProgramError> for AttachError {
    fn from(error: ProgramError) -> Self {
        match error {
            ProgramError::LoadError { io_error, verifier_log } => {
                Self::Refused { error: io_error, log: last_lines(&verifier_log.to_string()) }
            }
            other => Self::Program(other),
        }
    }
}

/// Lines of the verifier's log that are kept: some instructions, the reason, and how many were processed.
const LINES: usize = 6;
/// Bytes of each: a line with the state of all registers is longer.
const LINE_MAX: usize = 160;

/// The end of a log that may have megabytes, in one line.
fn last_lines(log: &str) -> String {
    /// They come after the reason, and say nothing about it.
    const STATISTICS: [&str; 2] = ["verification time", "stack depth"];
    let matters = |line: &&str| {
        !line.trim().is_empty() && !STATISTICS.iter().any(|statistics| line.starts_with(statistics))
    };
    let mut last: Vec<&str> = log.lines().filter(matters).rev().take(LINES).collect();
    last.reverse();
    let short = |line: &&str| {
        let line = line.split_whitespace().collect::<Vec<_>>().join(" ");
        line[..line.floor_char_boundary(LINE_MAX)].to_owned()
    };
    last.iter().map(short).collect::<Vec<_>>().join(" | ")
}

fn ending(log: &str) -> String {
    if log.is_empty() { String::new() } else { format!("; the verifier's log ends with: {log}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_the_verifiers_log_is_kept() {
        let steps: String = (0..25_755).map(|n| format!("{n}: (bf) r1 = r9\n")).collect();
        let reason = "invalid access to packet, off=0 size=1, R9(id=2000,off=0,r=0)";
        let log = format!(
            "{steps}{}\n{reason}\nverification time 5489 usec\nstack depth 0+0\nprocessed 25755 insns (limit 1000000)\n\n",
            "R".repeat(900)
        );
        let error = AttachError::Refused {
            error: io::Error::from(io::ErrorKind::PermissionDenied),
            log: last_lines(&log),
        };
        let text = error.to_string();
        assert!(text.starts_with("the kernel refused the filter: permission denied; the verifier"), "{text}");
        assert!(text.ends_with(&format!("{reason} | processed 25755 insns (limit 1000000)")), "{text}");
        assert!(text.len() < 1_000 && !text.contains("0: (bf) r1 = r9 | 1:"), "{text}");
    }

    #[test]
    fn without_a_log_nothing_is_said_of_it() {
        let error = io::Error::from(io::ErrorKind::PermissionDenied);
        let text = AttachError::Refused { error, log: last_lines("\n") }.to_string();
        assert_eq!(text, "the kernel refused the filter: permission denied");
    }
}
