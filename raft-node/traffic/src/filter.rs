//! Sets the host up in this order: guard → filter with deadline 0 → sysctls → virtual IP. Teardown is in reverse.

mod hop;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

use farm_common::layout;
use farm_core::id::Epoch;
use farm_core::model::{Mode, Role, VirtualIp};
use farm_core::{Fact, fact};
use farm_dataplane::attach::{self, AttachError, Filter, Loaded, Options};
use farm_dataplane::bpffs;
use farm_dataplane::guard::{Guard, GuardError, GuardState, Rules};
use farm_host::links::{self, LinkInfo};
use farm_host::tunnel::Tunnel;
use farm_host::{address, blocking, export, fdb};
use farm_lease::{LeaseHandle, Order};
use tokio::time::Instant;

use crate::Settings;
use crate::announcements::UnicastAnnouncer;
use crate::desired::Carried;
use crate::discovery::{Announcement, Discovery};
use crate::error::HostError;
use crate::sysctls::Sysctls;
use crate::unattached::Unattached;
use crate::view::HostView;
use crate::watch::Alarm;

/// Owns filter, guard and addresses.
pub struct FilterHost {
    view: Arc<HostView>,
    role: Role,
    options: Options,
    /// The program that the self-test loaded. It is kept until there is a virtual IP to serve.
    loaded: Option<Loaded>,
    table: String,
    guard: Option<Guard>,
    /// The addresses that the guard protects, or will protect once this daemon has adopted it.
    vips: BTreeSet<IpAddr>,
    sysctls: Sysctls,
    discovery: Discovery,
    links: Vec<LinkInfo>,
    /// Whether a filter was ever attached. If so, a missing filter is a fault.
    attached_once: bool,
    /// Epoch of the table that was found when the filter was adopted.
    pinned: Epoch,
    /// This node's end of the hop, if it needs one.
    tunnel: Option<Tunnel>,
    /// Whether the state has said so yet. Until then, the hop of a previous daemon stays.
    is_tunnel_known: bool,
    /// Deleting the device takes tenths of a second on a busy server. The next table must not wait for it, or the lease lapses.
    hop_deletion: Option<tokio::task::JoinHandle<bool>>,
}

impl FilterHost {
    /// Does not change the host yet.
    ///
    /// # Errors
    /// When netlink cannot be opened.
    pub fn new(settings: &Settings, identity: layout::Identity) -> Result<Self, farm_host::Error> {
        let mode = settings.xdp_mode;
        Ok(Self {
            view: Arc::new(HostView::new(settings)?),
            role: settings.role,
            options: Options { pin_dir: settings.pin_dir.clone(), identity, ports: Vec::new(), mode },
            loaded: None,
            table: settings.guard_table.clone(),
            guard: None,
            vips: BTreeSet::new(),
            sysctls: Sysctls::beside(&settings.socket),
            discovery: Discovery::default(),
            links: Vec::new(),
            attached_once: false,
            pinned: Epoch(0),
            tunnel: None,
            is_tunnel_known: false,
            hop_deletion: None,
        })
    }

    /// The view that other tasks read.
    #[must_use]
    pub fn view(&self) -> Arc<HostView> {
        self.view.clone()
    }

    /// Whether a filter is attached.
    #[must_use]
    pub fn attached(&self) -> bool {
        self.view.attached()
    }

    /// Whether the guard or the filter was lost and has not been repaired.
    #[must_use]
    pub fn lost(&self) -> bool {
        self.view.lost()
    }

    /// Tests whether the filter can be attached, unless a previous daemon left one that is still to be adopted.
    pub async fn self_test(&mut self) {
        if self.role == Role::Server && bpffs::left_behind(&self.options.pin_dir).is_ok_and(|found| !found) {
            let tried = self.try_out().await;
            self.record_attach_error(tried.as_ref().err());
        }
    }

    /// Adopts the filter and the guard of a previous daemon, even if they are no longer needed. This must happen before any
    /// epoch counts as applied, because the old table may still hold a lease, and only the filter's owner controls it. The
    /// next [`FilterHost::apply_addresses`] removes obsolete virtual IPs.
    ///
    /// Returns the epoch of the table that was found. A state with an older epoch is stale.
    ///
    /// # Errors
    /// [`HostError`]. The caller must retry before it makes any other change.
    pub async fn inherit(&mut self, lease: &LeaseHandle) -> Result<Epoch, HostError> {
        let inherited = self.take_over(lease).await;
        // If there was nothing to adopt, the result of the self-test still holds.
        if inherited.is_err() || self.attached() {
            self.record_attach_error(inherited.as_ref().err());
        }
        inherited
    }

    async fn take_over(&mut self, lease: &LeaseHandle) -> Result<Epoch, HostError> {
        // A witness installs nothing, and lacks the privileges to query nft or the kernel.
        if self.role == Role::Witness {
            return Ok(self.pinned);
        }
        if Guard::left_behind(&self.table)?.is_some() {
            self.extend_guard(BTreeSet::new()).await?;
        }
        let pins = &self.options.pin_dir;
        let unread = |error| AttachError::Pin { pin: pins.display().to_string(), error };
        if !self.attached() && bpffs::left_behind(pins).map_err(unread)? {
            self.attach(lease).await?;
        }
        Ok(self.pinned)
    }

    /// Adds virtual IPs again that were removed from `lo`; returns them.
    ///
    /// # Errors
    /// [`HostError`].
    pub async fn restore_addresses(
        &self,
        carried: &BTreeMap<VirtualIp, Carried>,
    ) -> Result<Vec<IpAddr>, HostError> {
        let mut restored = Vec::new();
        if !carried.values().any(|c| c.local) {
            return Ok(restored);
        }
        let all = links::list(&self.view.netlink).await?;
        for (vip, carried) in carried.iter().filter(|(_, c)| c.local) {
            if !address::virtual_present(&all, vip.ip) && !restored.contains(&vip.ip) {
                self.add_address(vip.ip, carried.mode).await?;
                restored.push(vip.ip);
            }
        }
        Ok(restored)
    }

    async fn add_address(&self, ip: IpAddr, mode: Mode) -> Result<(), farm_host::Error> {
        match mode {
            Mode::Directed | Mode::Flood => address::add_virtual(&self.view.netlink, ip).await,
            Mode::Routed => address::add_routed(&self.view.netlink, ip).await,
        }
    }

    /// Prepares the guard and the filter for `wanted`, before a table opens these addresses. If `wanted` is empty, only
    /// tests whether the filter can be attached, because a node without a filter must get no clients.
    ///
    /// # Errors
    /// [`HostError`]. A failure never opens an address.
    pub async fn prepare(
        &mut self,
        wanted: &BTreeMap<VirtualIp, Carried>,
        lease: &LeaseHandle,
    ) -> Result<(), HostError> {
        if self.role == Role::Witness {
            return Ok(());
        }
        let ready = self.make_ready(wanted, lease).await;
        self.record_attach_error(ready.as_ref().err());
        ready
    }

    async fn make_ready(
        &mut self,
        wanted: &BTreeMap<VirtualIp, Carried>,
        lease: &LeaseHandle,
    ) -> Result<(), HostError> {
        if wanted.is_empty() {
            return if self.attached() { Ok(()) } else { self.try_out().await };
        }
        let all = links::list(&self.view.netlink).await?;
        for vip in addresses(wanted) {
            if let Some(device) = address::held_elsewhere(&all, vip) {
                return Err(HostError::HeldElsewhere { vip, device });
            }
        }
        self.extend_guard(addresses(wanted)).await?;
        if !self.attached() {
            self.attach(lease).await?;
        }
        Ok(())
    }

    /// Brings addresses from `old` to `new`, after the table that serves them is in force.
    ///
    /// # Errors
    /// [`HostError`] of the first step that failed.
    pub async fn apply_addresses(
        &mut self,
        old: &BTreeMap<VirtualIp, Carried>,
        new: &BTreeMap<VirtualIp, Carried>,
    ) -> Result<(), HostError> {
        let wanted = addresses(new);
        if old == new && self.vips == wanted {
            return Ok(());
        }
        for inherited in self.vips.difference(&wanted).filter(|ip| !addresses(old).contains(ip)) {
            address::remove_virtual(&self.view.netlink, *inherited).await?;
            export::withdraw(&self.view.netlink, *inherited).await?;
        }
        for (vip, carried) in old {
            if new.get(vip) != Some(carried) {
                self.withdraw(*vip, carried, new).await?;
            }
        }
        for (vip, carried) in new {
            self.carry(*vip, carried).await?;
        }
        *self.view.carried.lock().unwrap_or_else(PoisonError::into_inner) =
            new.iter().map(|(vip, c)| (*vip, c.link)).collect();
        self.set_guarded(wanted).await
    }

    /// Configures a virtual IP on this host. Idempotent.
    async fn carry(&mut self, vip: VirtualIp, carried: &Carried) -> Result<(), HostError> {
        if carried.mode == Mode::Flood {
            fdb::add_unicast(&self.view.netlink, &carried.interface, carried.vmac).await?;
        }
        if carried.local {
            // A node that serves may have to answer ARP requests.
            if let Some(link) = self.links.get(carried.link) {
                self.discovery.join(link, vip)?;
            }
            self.add_address(vip.ip, carried.mode).await?;
        }
        Ok(())
    }

    /// Removes the configuration that a virtual IP no longer needs. The address stays on `lo` if another VLAN uses it too.
    async fn withdraw(
        &mut self,
        vip: VirtualIp,
        old: &Carried,
        all: &BTreeMap<VirtualIp, Carried>,
    ) -> Result<(), HostError> {
        let new = all.get(&vip);
        if old.local
            && !new.is_some_and(|n| n.local && (n.mode == Mode::Routed) == (old.mode == Mode::Routed))
        {
            self.discovery.leave(vip);
            if !all.iter().any(|(other, n)| n.local && other.ip == vip.ip && *other != vip) {
                address::remove_virtual(&self.view.netlink, vip.ip).await?;
            }
        }
        // The announced copy is a local address too, so it must go before the guard releases it.
        if old.mode == Mode::Routed && new.is_none_or(|n| n.mode != Mode::Routed) {
            export::withdraw(&self.view.netlink, vip.ip).await?;
        }
        let floods = |c: &Carried| c.mode == Mode::Flood;
        if floods(old) && !new.is_some_and(floods) {
            fdb::del_unicast(&self.view.netlink, &old.interface, old.vmac).await?;
        }
        Ok(())
    }

    /// Undoes all changes to the host, in this order: addresses, filter, sysctls, guard.
    pub async fn take_down(mut self, carried: &BTreeMap<VirtualIp, Carried>) {
        self.remove_devices(carried).await;
        let mut gone = true;
        for (vip, carried) in carried {
            gone &= removed("virtual IP", self.withdraw(*vip, carried, &BTreeMap::new()).await);
        }
        for inherited in self.vips.difference(&addresses(carried)) {
            gone &= removed("virtual IP", address::remove_virtual(&self.view.netlink, *inherited).await);
        }
        gone &= match self.view.replace_filter(None) {
            Some(filter) => removed("filter", filter.detach_and_unpin()),
            None if self.role == Role::Witness => true,
            None => removed("filter", attach::remove(&self.options.pin_dir)),
        };
        if !gone {
            tracing::error!(
                "keeping the sysctls and the guard, because they block what could not be removed"
            );
            return;
        }
        removed("sysctls", self.sysctls.restore());
        if let Some(guard) = self.guard.take() {
            removed("guard", guard.remove());
        }
    }

    /// The expected guard. Checking and reinstalling it can be slow, so the caller does that in the background.
    #[must_use]
    pub fn guard(&self) -> Option<Guard> {
        self.guard.clone()
    }

    /// Describes what is wrong with the guard, given the `state` that was found for `asked`. The result is ignored if the
    /// guard was replaced in the meantime. If the state is unknown, Farm relies on the filter alone: the virtual IPs are
    /// open only if both are lost.
    #[must_use]
    pub fn evaluate_guard(&self, asked: &Guard, state: Result<GuardState, GuardError>) -> Option<Fact> {
        if self.guard.as_ref().is_none_or(|guard| guard.rules() != asked.rules()) {
            return None;
        }
        let trouble = state.as_ref().err().map(ToString::to_string);
        *self.view.guard_error.lock().unwrap_or_else(PoisonError::into_inner) = trouble;
        let found = match state {
            Ok(GuardState::Intact { .. }) | Err(_) => return None,
            Ok(GuardState::Missing) => fact!("guard_missing", "the guard's nftables table is gone"),
            Ok(GuardState::Altered { what }) => {
                fact!("guard_altered", "the guard's nftables table was changed: {what}", what)
            }
        };
        tracing::warn!(found = found.text, "the guard is not in place");
        self.view.sound.store(false, Ordering::Relaxed);
        Some(found)
    }

    /// Describes what is wrong with the filter and the links. The filter is skipped if the alarm concerns only nftables.
    pub async fn inspect(&self, alarm: Alarm) -> Vec<Fact> {
        let mut found = Vec::new();
        match self.view.filter().as_ref() {
            _ if alarm == Alarm::Ruleset => {}
            Some(filter) => found.extend(filter.verify().iter().map(Fact::foreign)),
            None if self.attached_once => found.push(fact!("filter_detached", "the filter is not attached")),
            None => {}
        }
        // Verifying the filter already reports an interface that cannot be queried.
        let mismatches =
            if self.attached_once { self.view.mismatches().await.unwrap_or_default() } else { Vec::new() };
        found.extend(mismatches.iter().map(crate::network::LinkMismatch::to_fact));
        if !found.is_empty() {
            let found: Vec<_> = found.iter().map(|fact| &fact.text).collect();
            tracing::warn!(?alarm, ?found, "the filter is not in place");
            self.view.sound.store(false, Ordering::Relaxed);
        }
        found
    }

    /// Restores the filter and the addresses. The guard must be restored first.
    ///
    /// # Errors
    /// [`HostError`]; the lease stays closed.
    pub async fn repair(
        &mut self,
        carried: &BTreeMap<VirtualIp, Carried>,
        lease: &LeaseHandle,
    ) -> Result<(), HostError> {
        let repaired = self.reinstall(carried, lease).await;
        if let Err(error) = &repaired {
            self.record_attach_error(Some(error));
        }
        repaired
    }

    async fn reinstall(
        &mut self,
        carried: &BTreeMap<VirtualIp, Carried>,
        lease: &LeaseHandle,
    ) -> Result<(), HostError> {
        if let Some(wrong) = self.view.mismatches().await?.into_iter().next() {
            return Err(HostError::Link(wrong));
        }
        let sound = self.view.filter().as_ref().is_some_and(|f| f.verify().is_empty());
        if self.attached_once && !sound {
            drop(self.view.replace_filter(None));
            self.attach(lease).await?;
        }
        self.set_guarded(addresses(carried)).await?;
        // A link that was created again has lost its settings.
        for (vip, carried) in carried {
            self.carry(*vip, carried).await?;
        }
        self.view.sound.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Records `error` as the reason why no filter is attached, or clears the reason.
    fn record_attach_error(&self, error: Option<&HostError>) {
        let refused = match error.filter(|_| !self.attached()) {
            Some(HostError::Paused(_)) => return,
            Some(error) => Some(Unattached::after(self.view.unattached().as_ref(), error, Instant::now())),
            None => None,
        };
        self.view.set_unattached(refused);
    }

    /// Resolves the interfaces. Fails while backing off from a failed attempt.
    async fn find_ports(&mut self) -> Result<(), HostError> {
        if let Some(refused) = self.view.unattached().filter(|refused| refused.is_backing_off(Instant::now()))
        {
            return Err(HostError::Paused(refused.cause));
        }
        if let Some(wrong) = self.view.mismatches().await?.into_iter().next() {
            return Err(HostError::Link(wrong));
        }
        self.links = self.view.service_links().await?;
        self.options.ports = self.view.ports(&self.links).await?;
        let hop = self.hop_port().await?;
        self.options.ports.extend(hop);
        Ok(())
    }

    async fn try_out(&mut self) -> Result<(), HostError> {
        self.find_ports().await?;
        Ok(attach::try_out(&self.options, &mut self.loaded)?)
    }

    async fn attach(&mut self, lease: &LeaseHandle) -> Result<(), HostError> {
        self.find_ports().await?;
        let (filter, found) = Filter::take_up_loaded(&self.options, &mut self.loaded)?;
        self.pinned = Epoch(found.pinned_epoch);
        for link in &self.links {
            self.sysctls.prepare(&link.name).map_err(HostError::Sysctl)?;
        }
        let writer = filter.writer().expect("a filter that was just taken up still has its writer");
        self.view.replace_filter(Some(filter));
        self.attached_once = true;
        self.view.set_unattached(None);
        lease.give(Order::Filter(Box::new(writer)));
        // From here on the guard accepts packets that carry the proof of passage.
        self.sync_guard().await
    }

    async fn extend_guard(&mut self, vips: BTreeSet<IpAddr>) -> Result<(), HostError> {
        self.vips.extend(vips);
        if self.guard.is_none() {
            // A previous daemon may have left its guard. Its proofs stay valid until the filter is adopted.
            let guard = Guard::take_up(&self.table, self.vips.clone())?;
            self.vips.clone_from(&guard.rules().vips);
            self.guard = Some(guard);
        } else if self.attached() {
            self.sync_guard().await?;
        }
        Ok(())
    }

    async fn set_guarded(&mut self, vips: BTreeSet<IpAddr>) -> Result<(), HostError> {
        self.vips = vips;
        self.sync_guard().await
    }

    async fn sync_guard(&mut self) -> Result<(), HostError> {
        let proofs = self.view.filter().as_ref().map(Filter::proofs).unwrap_or_default();
        let rules = Rules { vips: self.vips.clone(), proofs };
        let Some(mut guard) = self.guard().filter(|guard| *guard.rules() != rules) else { return Ok(()) };
        self.guard = Some(blocking(move || guard.update(rules).map(|()| guard)).await?);
        Ok(())
    }

    /// A sender of unicast announcements; `None` if the socket cannot be opened.
    pub fn unicast_announcer(&mut self, lease: &LeaseHandle) -> Option<UnicastAnnouncer> {
        let announcer = self.discovery.announcer()?;
        Some(UnicastAnnouncer {
            announcer,
            view: self.view(),
            lease: lease.clone(),
            links: self.links.clone(),
        })
    }

    /// The announcements of all directed virtual IPs, naming this node.
    pub fn announcements(&mut self, carried: &BTreeMap<VirtualIp, Carried>) -> Vec<Announcement> {
        self.discovery.announcements(&self.links, carried)
    }
}

/// The addresses without their VLANs, as `lo` and the guard need them.
fn addresses(carried: &BTreeMap<VirtualIp, Carried>) -> BTreeSet<IpAddr> {
    carried.keys().map(|vip| vip.ip).collect()
}

/// Logs a failed removal, and returns whether it succeeded.
fn removed<E: std::fmt::Display>(what: &str, result: Result<(), E>) -> bool {
    result.inspect_err(|error| tracing::warn!(%error, "{what}: not removed")).is_ok()
}
