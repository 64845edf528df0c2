//! The device of the hop, as a link of the filter. A failure here affects only routed addresses.

use std::collections::BTreeMap;
use std::io;

use farm_common::layout::HOP_LINK;
use farm_core::model::{Mode, Role, VirtualIp};
use farm_dataplane::attach::{self, Filter, PortConfig};
use farm_dataplane::hop::DEVICE;
use farm_host::tunnel::Tunnel;
use farm_host::{Netlink, blocking, export, links};
use tokio::runtime;
use tokio::task::spawn_blocking;

use super::{FilterHost, removed};
use crate::desired::Carried;
use crate::error::HostError;
use crate::routing::RoutingPart;

impl FilterHost {
    pub(crate) fn tunnel(&self) -> Option<Tunnel> {
        self.tunnel
    }

    /// Creates or removes the device, and its link of the filter.
    pub async fn want_hop(&mut self, tunnel: Option<Tunnel>) {
        if self.role == Role::Server && (!self.is_tunnel_known || tunnel != self.tunnel) {
            (self.tunnel, self.is_tunnel_known) = (tunnel, true);
            self.sync_hop().await;
        }
    }

    /// Restores a device that was deleted or changed, and retries after a failure.
    pub async fn repair_hop(&mut self) {
        if self.tunnel.is_some() || self.view.routing.has_trouble(RoutingPart::Device) {
            self.sync_hop().await;
        }
    }

    async fn sync_hop(&mut self) {
        self.await_deletion().await;
        let synced = match self.tunnel {
            Some(tunnel) => self.create_hop(tunnel).await,
            None => self.remove_hop().await,
        };
        self.view.routing.set_trouble(RoutingPart::Device, synced.err().map(|error| error.to_fact()));
    }

    async fn create_hop(&mut self, tunnel: Tunnel) -> Result<(), HostError> {
        let created = tunnel.create(&self.view.netlink).await.map_err(HostError::from);
        // Also after a failure, because the filter must not keep a link that is gone.
        let hop = self.hop_port().await?;
        created.and(self.set_hop_port(hop).await)
    }

    async fn remove_hop(&mut self) -> Result<(), HostError> {
        let is_own = self.hop_port().await?.is_some();
        self.set_hop_port(None).await?;
        self.hop_deletion = is_own.then(|| spawn_blocking(|| removed(DEVICE, delete_device())));
        Ok(())
    }

    async fn await_deletion(&mut self) {
        if let Some(deletion) = self.hop_deletion.take() {
            removed(DEVICE, deletion.await.map(drop));
        }
    }

    async fn set_hop_port(&mut self, hop: Option<PortConfig>) -> Result<(), HostError> {
        let ports = |filter: &Filter| filter.ports().iter().map(|port| port.config.clone()).collect();
        let attached: Option<Vec<PortConfig>> = self.view.filter().as_ref().map(ports);
        let Some(attached) = attached else { return Ok(()) };
        let wanted: Vec<_> = attached.iter().filter(|port| port.name != DEVICE).cloned().chain(hop).collect();
        if wanted != attached {
            self.options.ports = wanted;
            let (view, options) = (self.view(), self.options.clone());
            blocking(move || view.set_ports(&options)).await?;
        }
        // The new link has a proof of its own.
        self.sync_guard().await
    }

    /// The device as a link, if it is this daemon's: another daemon in the same network namespace may have it.
    pub(super) async fn hop_port(&self) -> Result<Option<PortConfig>, farm_host::Error> {
        if !self.view.has_room_for_hop() {
            return Ok(None);
        }
        let device = links::list(&self.view.netlink).await?.into_iter().find(|link| link.name == DEVICE);
        let own = device
            .filter(|link| self.tunnel.is_some() || attach::is_pinned(&self.options.pin_dir, link.ifindex));
        Ok(own.map(|link| PortConfig::untagged(link.ifindex, DEVICE, link.mac, HOP_LINK)))
    }

    /// Removes the devices of routed addresses.
    pub(super) async fn remove_devices(&mut self, carried: &BTreeMap<VirtualIp, Carried>) {
        self.await_deletion().await;
        if carried.values().any(|carried| carried.mode == Mode::Routed) {
            removed(export::DEVICE, export::close(&self.view.netlink).await);
        }
        if self.tunnel.is_some() {
            removed(DEVICE, links::delete(&self.view.netlink, DEVICE).await);
        }
    }
}

/// Uses its own socket and runtime, because the kernel blocks the sending thread until the device is gone.
fn delete_device() -> io::Result<()> {
    let delete = async { links::delete(&Netlink::open()?, DEVICE).await };
    runtime::Builder::new_current_thread().enable_io().build()?.block_on(delete).map_err(io::Error::other)
}
