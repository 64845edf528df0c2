//! The shared view of the filter and the host, for status, explain and probes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;

use farm_common::layout;
use farm_core::id::NodeId;
use farm_core::model::{OwnPorts, Protocol, VirtualIp};
use farm_core::state::ClusterState;
use farm_core::{Fact, fact};
use farm_dataplane::attach::{AttachError, Filter, Options, Port, PortConfig, Unsupported, XdpMode, inspect};
use farm_dataplane::explain::Explained;
use farm_dataplane::hop;
use farm_host::links::LinkInfo;
use farm_host::{Netlink, address, links, probe};

use crate::hosted::Hosted;
use crate::network::{LinkMismatch, mismatch};
use crate::routing::RoutingView;
use crate::unattached::Unattached;
use crate::{Counts, Drains, Duplicates, LinkConfig, Settings, SocketlessServices, Spreads, Tallies};

/// The state of the host, which any task may read. [`super::FilterHost`] writes it.
pub struct HostView {
    pub(crate) netlink: Netlink,
    config: Vec<LinkConfig>,
    pin_dir: PathBuf,
    mode: XdpMode,
    /// The name of the guard, which also tells this daemon's other tables and rules from those of another one.
    pub(crate) guard_table: String,
    /// Set when the state has caught up with what an earlier daemon left in the kernel.
    pub(crate) resumed: tokio::sync::watch::Sender<bool>,
    pub(crate) sound: AtomicBool,
    /// An `RwLock`, because `explain` holds it for a long time while it loads its probe.
    filter: RwLock<Option<Filter>>,
    /// See [`Settings::local_ports`].
    local_ports: OwnPorts,
    /// Services without a socket on this node.
    pub socketless: Arc<SocketlessServices>,
    /// Applications that need their addresses.
    pub hosted: Hosted,
    /// Connections that are draining from this node.
    pub drains: Arc<Drains>,
    /// Connections by bucket.
    pub spreads: Arc<Spreads>,
    /// Counters of services and peers.
    pub tallies: Tallies,
    /// Other hosts that use a virtual IP.
    pub duplicates: Duplicates,
    /// The hop and the announcements of routed addresses.
    pub routing: RoutingView,
    /// Link of each virtual IP.
    pub(crate) carried: Mutex<BTreeMap<VirtualIp, usize>>,
    /// Why the last check of the guard failed.
    pub(crate) guard_error: Mutex<Option<String>>,
    /// Why no filter is attached although there should be one.
    unattached: Mutex<Option<Unattached>>,
}

impl HostView {
    /// The view of a host that has no filter yet.
    pub(crate) fn new(settings: &Settings) -> Result<Self, farm_host::Error> {
        Ok(Self {
            netlink: Netlink::open()?,
            config: settings.links.clone(),
            pin_dir: settings.pin_dir.clone(),
            mode: settings.xdp_mode,
            guard_table: settings.guard_table.clone(),
            resumed: tokio::sync::watch::Sender::new(false),
            sound: AtomicBool::new(true),
            filter: RwLock::new(None),
            local_ports: settings.local_ports.clone(),
            socketless: Arc::new(SocketlessServices::new(settings.pin_dir.clone())),
            hosted: Hosted::default(),
            drains: Arc::default(),
            spreads: Arc::default(),
            tallies: Tallies::default(),
            duplicates: Duplicates::default(),
            routing: RoutingView::new(settings.hop.clone()),
            carried: Mutex::default(),
            guard_error: Mutex::default(),
            unattached: Mutex::default(),
        })
    }

    /// Whether the guard and the filter were in place at the last check, or are not needed.
    #[must_use]
    pub fn sound(&self) -> bool {
        !self.lost() && self.unattached().is_none()
    }

    /// Whether guard or filter were in place and are not any more.
    #[must_use]
    pub fn lost(&self) -> bool {
        !self.sound.load(Ordering::Relaxed)
    }

    /// Why no filter is attached although there should be one.
    #[must_use]
    pub fn unattached(&self) -> Option<Unattached> {
        self.unattached.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set_unattached(&self, why: Option<Unattached>) {
        *self.unattached.lock().unwrap_or_else(PoisonError::into_inner) = why;
    }

    /// Why the state of the guard is unknown. The filter was in place at the last check.
    #[must_use]
    pub fn guard_trouble(&self) -> Option<String> {
        self.guard_error.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Whether a filter is attached.
    #[must_use]
    pub fn attached(&self) -> bool {
        self.filter().is_some()
    }

    /// An interface on which this kernel cannot serve a virtual IP in flood mode.
    pub async fn interface_without_flood(&self) -> Option<String> {
        let ports = self.ports(&self.service_links().await.ok()?).await.ok()?;
        ports.into_iter().map(|port| port.name).find(|name| {
            let inspected = inspect(&self.pin_dir, name, self.mode).ok().flatten();
            inspected.is_some_and(|inspected| inspected.unsupported == Some(Unsupported::GenericFlood))
        })
    }

    /// What the loaded program decides about `frame` on `link`; `None` without a filter.
    ///
    /// # Errors
    /// If the kernel refuses to run the program.
    pub fn explain(&self, link: u8, frame: &[u8]) -> std::io::Result<Option<Explained>> {
        self.filter().as_ref().map(|f| f.explain(link, frame)).transpose()
    }

    /// The ports of this daemon that the agreed state does not have. That of the hop counts only while an address needs it.
    #[must_use]
    pub fn local_ports(&self, state: &ClusterState) -> OwnPorts {
        let hop = state.needs_hop().then_some((Protocol::Udp, self.routing.settings.port));
        self.local_ports.iter().copied().chain(hop).collect()
    }

    /// Whether the table and the guard have `vip`.
    #[must_use]
    pub fn carries(&self, vip: VirtualIp) -> bool {
        self.carried.lock().unwrap_or_else(PoisonError::into_inner).contains_key(&vip)
    }

    /// The filtered interface through which `vip` is reached.
    #[must_use]
    pub fn port_for(&self, vip: VirtualIp) -> Option<Port> {
        let carried = self.carried.lock().unwrap_or_else(PoisonError::into_inner).get(&vip).copied()?;
        self.filter().as_ref()?.ports().get(carried).cloned()
    }

    /// Frames by reason since the filter was attached; `None` without a filter.
    ///
    /// # Errors
    /// If the map cannot be read.
    pub fn counters(&self) -> std::io::Result<Option<BTreeMap<&'static str, u64>>> {
        self.filter().as_ref().map(Filter::counters).transpose()
    }

    /// Samples the counters of services and peers, and returns their increase if it is known. Only one task may call this.
    pub fn sample(&self, state: &ClusterState, me: NodeId) -> Option<Counts> {
        let tally = self.filter().as_ref()?.tally().ok()?;
        self.tallies.advance(state, me, tally)
    }

    /// The hosts that resolved a virtual IP; empty without a filter.
    ///
    /// # Errors
    /// If the map cannot be read.
    pub fn askers(&self) -> std::io::Result<Vec<(layout::Asker, layout::Asked)>> {
        self.filter().as_ref().map_or_else(|| Ok(Vec::new()), Filter::askers)
    }

    /// Describes the local device or the host that already uses `vip`, on the link of `location`; `None` if it is free.
    ///
    /// # Errors
    /// If the kernel cannot be queried, or the probe cannot be sent.
    pub async fn holder_of(
        &self,
        vip: VirtualIp,
        location: IpAddr,
        wait: Duration,
    ) -> Result<Option<Fact>, farm_host::Error> {
        if let Some(device) = address::held_elsewhere(&links::list(&self.netlink).await?, vip.ip) {
            return Ok(Some(fact!("vip_held_here", "configured on {device} of this node", device)));
        }
        let all = self.service_links().await?.into_iter().zip(&self.config);
        let there: Vec<_> = all.filter(|(_, config)| config.vlan == vip.vlan).map(|(link, _)| link).collect();
        let Some(link) = links::covering(&there, location) else { return Ok(None) };
        let holder = probe::address_in_use(link.ifindex, link.mac, vip.ip, wait).await?;
        Ok(holder.map(|mac| {
            fact!(
                "vip_held_by",
                "{mac} answers for it on {link}",
                mac = farm_dataplane::guard::format_mac(&mac),
                link = link.name
            )
        }))
    }

    /// Any interface of this host whose subnet contains `ip`.
    pub async fn interface_in_subnet_of(&self, ip: IpAddr) -> Option<String> {
        links::find_covering(&self.netlink, ip).await.ok()?.map(|link| link.name)
    }

    /// The configured service interfaces, in the order of the configuration.
    ///
    /// # Errors
    /// When one does not exist.
    pub async fn service_links(&self) -> Result<Vec<LinkInfo>, farm_host::Error> {
        let mut found = Vec::new();
        for LinkConfig { device, .. } in &self.config {
            found.push(links::by_name(&self.netlink, device).await?);
        }
        Ok(found)
    }

    /// Each link of the filter as it is: the configured service interfaces, and the hop in its place if it is switched on.
    /// `None` for one that does not exist.
    ///
    /// # Errors
    /// When the kernel cannot be asked.
    pub async fn links(&self) -> Result<Vec<Option<LinkInfo>>, farm_host::Error> {
        let all = links::list(&self.netlink).await?;
        let of = |config: &LinkConfig| all.iter().find(|link| link.name == config.device).cloned();
        let mut found: Vec<_> = self.config.iter().map(of).collect();
        if let Some(hop) =
            all.iter().find(|link| link.name == hop::DEVICE && link.up && self.has_room_for_hop())
        {
            found.resize(layout::HOP_LINK.into(), None);
            found.push(Some(hop.clone()));
        }
        Ok(found)
    }

    pub(crate) fn has_room_for_hop(&self) -> bool {
        self.config.len() <= usize::from(layout::HOP_LINK)
    }

    /// The filter's port configuration for `links`, which are in the order of the configuration.
    pub(crate) async fn ports(&self, links: &[LinkInfo]) -> Result<Vec<PortConfig>, farm_host::Error> {
        let mut found = Vec::new();
        for ((config, link), index) in self.config.iter().zip(links).zip(0u8..) {
            let below = links::by_name(&self.netlink, &config.filter).await?;
            let (device, vlan) = (link.name.clone(), config.tags());
            let (ifindex, name, mac) = (below.ifindex, below.name, link.mac);
            found.push(PortConfig { ifindex, name, vlan, device, mac, link: index });
        }
        Ok(found)
    }

    /// The differences between the links and their configuration.
    pub(crate) async fn mismatches(&self) -> Result<Vec<LinkMismatch>, farm_host::Error> {
        if self.config.iter().all(|link| link.vlan.is_none()) {
            return Ok(Vec::new());
        }
        let all = links::list(&self.netlink).await?;
        let found = self.config.iter().filter_map(|link| mismatch(link, &all).transpose());
        found.collect()
    }

    pub(crate) fn filter(&self) -> RwLockReadGuard<'_, Option<Filter>> {
        // A panic during a query leaves the filter unchanged.
        self.filter.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the links of the filter, if there is one.
    pub(crate) fn set_ports(&self, options: &Options) -> Result<(), AttachError> {
        let mut filter = self.filter.write().unwrap_or_else(PoisonError::into_inner);
        filter.as_mut().map_or(Ok(()), |filter| filter.set_ports(options))
    }

    /// Replaces the filter, and returns the previous one.
    pub(crate) fn replace_filter(&self, filter: Option<Filter>) -> Option<Filter> {
        std::mem::replace(&mut *self.filter.write().unwrap_or_else(PoisonError::into_inner), filter)
    }
}
