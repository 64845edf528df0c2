//! The options that all commands have.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use crate::values::{HostPort, limit};

/// Default socket of farmd.
pub const SOCKET: &str = "/run/farm/farmd.sock";

/// Global options.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Global options")]
pub struct Global {
    /// Unix socket of the daemon
    #[arg(long, global = true, env = "FARM_SOCKET", default_value = SOCKET, value_name = "PATH")]
    pub socket: PathBuf,
    /// Connect over TCP instead of the socket (default port: 7600). Without a token, only an open farm answers, read-only
    #[arg(long, global = true, value_parser = HostPort::api, value_name = "ADDR[:PORT]")]
    pub server: Option<HostPort>,
    /// With --server: a file with a token of `token create`; or set FARM_API_TOKEN. It is only sent over TLS
    #[arg(long, global = true, env = "FARM_API_TOKEN_FILE", value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// With --server: use TLS, and trust the certificates in this file (`access certificate`) instead of the system's
    #[arg(long, global = true, env = "FARM_CA_FILE", value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// Print JSON. Field names are those of farm/v1/*.proto; `schema` is the version of the format
    #[arg(long, global = true)]
    pub json: bool,
    /// Time to wait for an answer [default: 10s; 60s for cluster init, cluster secure, node join, node leave, firewall and doctor]
    #[arg(long, global = true, value_parser = limit, value_name = "TIME")]
    pub timeout: Option<Duration>,
}
