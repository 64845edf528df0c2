//! md RAID 1 over NBD, for kernels without DRBD.
//!
//! ```text
//! primary                                                  secondary
//! /dev/md_farmN ─┬─ /dev/loopN
//!                └─ /dev/nbdN ──── blocks, by the kernel ───▶ server ── /dev/loopN
//!                   client ─────── heartbeats ──────────────▶
//! ```
//!
//! md drops a leg that fails, and acknowledges writes with the other one. These rules keep it from doing so by itself:
//!
//! * The remote leg never fails. Without a connection its requests wait, also if no daemon runs, and the server closes the
//!   connection instead of reporting an error. Only disconnecting the NBD device releases them.
//! * When the local leg fails, md records that on the remote leg before it acknowledges anything. The server refuses that
//!   write, so the primary freezes.
//!
//! md also knows nothing about the history of a leg, so [`ledger`] decides who may overwrite whom. A resynchronization
//! copies the chunks of both bitmaps, because a former primary may have writes that were never acknowledged.

mod array;
mod bitmap;
mod channel;
mod client;
mod ledger;
mod leg;
mod nbd;
mod remote;
mod server;
#[cfg(test)]
mod server_test;
mod superblock;
mod system;

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use farm_core::fact;

use self::array::Array;
pub(crate) use self::channel::read_array;
use self::client::Client;
use self::leg::Leg;
use self::server::Server;
pub(crate) use self::system::check;
use crate::error::{At, Result, failed};
use crate::users::kill_users_of;
use crate::{Disk, Engine, EngineConfig, EngineStatus, Link, LinkState, lock};

/// The engine of one volume.
pub(crate) struct Md {
    config: EngineConfig,
    array: Array,
    parts: Mutex<Parts>,
}

/// Cloned for each use, so that `state` never waits for another call.
#[derive(Clone, Default)]
struct Parts {
    leg: Option<Arc<Leg>>,
    server: Option<Arc<Server>>,
    client: Option<Arc<Client>>,
}

impl Md {
    /// Adopts a running primary with its link. A secondary starts detached, because its server ended with the last daemon.
    pub(crate) fn open(config: EngineConfig) -> Result<Self> {
        let md = Self { array: Array::new(config.slot, &config.backing), config, parts: Mutex::default() };
        if !md.array.is_running() {
            return Ok(md);
        }
        // The last daemon may have died in the middle of the start. With a remote leg it has not, and this could block.
        let completed = if md.array.remote().exists() { Ok(()) } else { md.array.tune().at(md.device()) };
        // A primary with a failed disk must still be opened, so that it can be aborted.
        if let Err(problem) = md.attach().and(completed) {
            tracing::warn!(module = md.config.module, %problem, "cannot read the volume");
        } else if let Some(link) = client::saved_link(&md.config).filter(|_| md.array.remote().exists()) {
            md.lead(&link)?;
        }
        Ok(md)
    }

    fn parts(&self) -> Parts {
        lock(&self.parts).clone()
    }

    fn leg(&self) -> Result<Arc<Leg>> {
        self.parts().leg.ok_or_else(|| self.wrong_state())
    }

    fn ensure(&self, allowed: bool) -> Result<()> {
        if allowed { Ok(()) } else { Err(self.wrong_state()) }
    }

    fn wrong_state(&self) -> farm_core::Problem {
        let module = &self.config.module;
        failed(fact!(
            "md_wrong_state",
            "the state of the volume of {module} does not allow this step",
            module
        ))
    }

    /// Releases the writes that wait for the peer.
    fn drop_remote_leg(&self) -> Result<()> {
        let client = self.parts().client;
        // The client may be waiting for the NBD device, or be just about to connect it.
        let disconnect = || {
            let ended = client.as_ref().is_none_or(|client| client.has_ended());
            self.array.remote().disconnect()?;
            if ended { Ok(()) } else { Err(io::ErrorKind::ResourceBusy.into()) }
        };
        system::while_busy(disconnect).and_then(|()| self.array.remove_remote()).at(self.device())?;
        lock(&self.parts).client = None;
        Ok(())
    }

    fn primary_state(&self, parts: &Parts) -> EngineStatus {
        let connection = parts.client.as_ref().map_or(LinkState::Isolated, |client| client.connection());
        let mut state = EngineStatus { primary: true, connection, ..EngineStatus::default() };
        match connection {
            LinkState::Isolated | LinkState::Waiting | LinkState::Degraded | LinkState::Diverged => {
                state.frozen = connection == LinkState::Isolated && self.array.remote().exists();
                state.out_of_sync = parts.client.as_ref().map_or(0, |client| client.out_of_sync());
            }
            LinkState::Resynchronizing(progress) => state.out_of_sync = progress.left,
            LinkState::Synchronized => {
                state.verification = self.array.verification(self.config.size);
                state.verified_equal = state.verification.is_none() && self.array.has_verified_everything();
                state.out_of_sync = self.array.mismatched_bytes();
                if !self.array.is_remote_in_sync() || (state.out_of_sync > 0 && state.verification.is_none())
                {
                    (state.connection, state.verified_equal) = (LinkState::Degraded, false);
                }
            }
        }
        // Last, because a failure of the local leg also degrades the array and ends the link.
        let healthy =
            self.array.is_local_healthy() && parts.leg.as_ref().is_some_and(|leg| !leg.has_failed());
        EngineStatus { disk: if healthy { Disk::Complete } else { Disk::Failed }, ..state }
    }
}

impl Engine for Md {
    fn state(&self) -> Result<EngineStatus> {
        let parts = self.parts();
        if self.array.is_running() {
            return Ok(self.primary_state(&parts));
        }
        let connection = parts.server.map_or(LinkState::Isolated, |server| server.connection());
        let out_of_sync =
            if let LinkState::Resynchronizing(progress) = connection { progress.left } else { 0 };
        let disk = parts.leg.map_or(Disk::Detached, |leg| leg.disk());
        Ok(EngineStatus { disk, connection, out_of_sync, ..EngineStatus::default() })
    }

    fn attach(&self) -> Result<()> {
        if self.parts().leg.is_none() {
            let leg = Leg::open(&self.config.backing, self.config.size).at(&self.config.backing)?;
            lock(&self.parts).leg = Some(Arc::new(leg));
        }
        Ok(())
    }

    fn follow(&self, link: &Link) -> Result<()> {
        self.ensure(!self.array.is_running())?;
        if self.parts().server.is_none() {
            let address = channel::server_address(link.local, link);
            let server = std::net::TcpListener::bind(address).at(address.to_string())?;
            let server = Server::start(server, link, self.leg()?, self.config.changed.clone());
            lock(&self.parts).server = Some(Arc::new(server.at(address.to_string())?));
        }
        Ok(())
    }

    fn isolate(&self) -> Result<()> {
        let Parts { server, client, .. } = self.parts();
        if let Some(client) = client {
            client.cut();
        }
        if let Some(server) = server {
            server.stop();
            lock(&self.parts).server = None;
        }
        Ok(())
    }

    fn promote(&self, force: bool) -> Result<()> {
        if self.array.is_running() {
            return Ok(());
        }
        let leg = self.leg()?;
        self.ensure(self.parts().server.is_none() && (force || leg.disk() == Disk::Complete))?;
        leg.begin_generation().and_then(|_| leg.format(superblock::Role::Local)).at(&self.config.backing)?;
        self.array.start().at(self.device())
    }

    fn lead(&self, link: &Link) -> Result<()> {
        self.ensure(self.array.is_running())?;
        // A link that was lost stays so until `resume`.
        if self.parts().client.is_none_or(|client| client.has_ended() && !self.array.remote().exists()) {
            let client = Client::start(&self.config, link, self.leg()?, &self.array).at(self.device())?;
            lock(&self.parts).client = Some(Arc::new(client));
        }
        Ok(())
    }

    fn resume(&self) -> Result<()> {
        self.ensure(self.array.is_running() && self.array.is_local_healthy())?;
        self.isolate()?;
        self.leg()?.begin_generation().at(&self.config.backing)?;
        self.drop_remote_leg()
    }

    fn abort(&self) -> Result<()> {
        self.isolate()?;
        if let Some(leg) = self.parts().leg {
            leg.fail();
        }
        if !self.array.is_running() {
            return Ok(());
        }
        // md reports success for every flush, and for a waiting write that the local leg already has.
        kill_users_of(&self.device())?;
        self.array.fail_local(|| {
            // systemd may have restarted one in the meantime.
            kill_users_of(&self.device())?;
            self.drop_remote_leg()
        })
    }

    fn detach(&self) -> Result<()> {
        if self.array.is_running() {
            // Otherwise the users of a mounted volume would continue alone.
            self.array.ensure_unused().at(self.device())?;
        }
        self.isolate()?;
        self.drop_remote_leg()?;
        self.array.stop().at(self.device())?;
        lock(&self.parts).leg = None;
        Ok(())
    }

    fn verify(&self) -> Result<()> {
        let state = self.state()?;
        self.ensure(state.primary && state.connection == LinkState::Synchronized)?;
        if state.verification.is_some() {
            Ok(())
        } else {
            self.array.verify(self.config.size).at(self.device())
        }
    }

    fn grow(&self, size: u64) -> Result<()> {
        self.ensure(!self.array.is_running() && self.parts().leg.is_none())?;
        let backing = &self.config.backing;
        Leg::open(backing, self.config.size).and_then(|leg| leg.copy_metadata(size)).at(backing)
    }

    fn device(&self) -> PathBuf {
        self.array.device()
    }
}
