//! The device of the hop, as a link of the filter. A failure here affects only routed addresses.

use std::collections::BTreeMap;

use farm_common::layout::HOP_LINK;
use farm_core::model::{Mode, Role, VirtualIp};
use farm_dataplane::attach::{self, Filter, PortConfig};
use farm_dataplane::hop::DEVICE;
use farm_host::tunnel::Tunnel;
use farm_host::{export, links};

use super::{FilterHost, removed};
use crate::desired::Carried;
use crate::error::HostError;
use crate::routing::RoutingPart;

impl FilterHost {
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
        let device = self.sync_device().await.map_err(HostError::from);
        // Also after a failure, because the filter must not keep a link that is gone.
        let port = self.sync_port().await;
        self.view
            .routing
            .set_trouble(RoutingPart::Device, device.and(port).err().map(|error| error.to_fact()));
    }

    async fn sync_device(&self) -> Result<(), farm_host::Error> {
        if let Some(tunnel) = self.tunnel {
            return tunnel.create(&self.view.netlink).await;
        }
        if self.hop_port().await?.is_some() {
            links::delete(&self.view.netlink, DEVICE).await?;
        }
        Ok(())
    }

    async fn sync_port(&mut self) -> Result<(), HostError> {
        let hop = self.hop_port().await?;
        let ports = |filter: &Filter| filter.ports().iter().map(|port| port.config.clone()).collect();
        let attached: Option<Vec<PortConfig>> = self.view.filter().as_ref().map(ports);
        let Some(attached) = attached else { return Ok(()) };
        let wanted: Vec<_> = attached.iter().filter(|port| port.name != DEVICE).cloned().chain(hop).collect();
        if wanted != attached {
            self.options.ports = wanted;
            self.view.set_ports(&self.options)?;
        }
        // The new link has a proof of its own.
        self.sync_guard()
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
    pub(super) async fn remove_devices(&self, carried: &BTreeMap<VirtualIp, Carried>) {
        if carried.values().any(|carried| carried.mode == Mode::Routed) {
            removed(export::DEVICE, export::close(&self.view.netlink).await);
        }
        if self.tunnel.is_some() {
            removed(DEVICE, links::delete(&self.view.netlink, DEVICE).await);
        }
    }
}
