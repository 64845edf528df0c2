//! A VXLAN device without learning or ARP: it carries frames only to the MACs that it has been given.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use farm_core::fact;
use netlink_packet_route::address::AddressScope;
use netlink_packet_route::link::{InfoData, InfoVxlan, LinkInfo as Info, LinkMessage};
use nix::errno::Errno;
use rtnetlink::{LinkUnspec, LinkVxlan};

use crate::links::{self, LinkInfo};
use crate::{Error, Mac, Netlink, address, fdb, sysctl};

/// The VXLAN network. The port is Farm's own, so any number would do.
const VNI: u32 = 1;
/// The device takes every packet. The kernel fragments the outer one if necessary.
const MTU: u32 = 65_535;
/// The kernel's check of source addresses is always strict on a device without an IPv4 address. This one is never a source.
const PLACEHOLDER: Ipv4Addr = Ipv4Addr::new(127, 76, 0, 2);

/// This host's end of a tunnel.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tunnel {
    /// The name of the device.
    pub name: &'static str,
    /// Its MAC.
    pub mac: Mac,
    /// The source of the outer packets.
    pub local: Ipv4Addr,
    /// The UDP port, which is the same on all hosts.
    pub port: u16,
}

impl Tunnel {
    /// Creates the device, switched off. One that exists is kept if it has these settings, and replaced otherwise.
    ///
    /// # Errors
    /// [`Error::System`], for example if the kernel has no VXLAN.
    pub async fn create(&self, netlink: &Netlink) -> Result<(), Error> {
        let action = || fact!("host_create_tunnel", "create the VXLAN device {name}", name = self.name);
        let all = links::link_messages(netlink).await?;
        match all.iter().find(|link| links::name(link) == self.name) {
            Some(link) if self.is(link) => return Ok(()),
            Some(_) => links::delete(netlink, self.name).await?,
            None => {}
        }
        let device = LinkVxlan::new(self.name, VNI).local(self.local).port(self.port).learning(false);
        let device = device.address(self.mac.to_vec()).mtu(MTU).arp(false).build();
        netlink.handle(action)?.link().add(device).execute().await.map_err(|e| Error::rtnetlink(action(), e))
    }

    fn is(&self, link: &LinkMessage) -> bool {
        let wanted = [InfoVxlan::Local(self.local), InfoVxlan::Port(self.port)];
        let has = |info: &Info| matches!(info, Info::Data(InfoData::Vxlan(found)) if wanted.iter().all(|one| found.contains(one)));
        links::mac(link) == self.mac && links::infos(link).iter().any(has)
    }

    /// Gives the device `link` the addresses of `peers`, forgets the MACs of `former`, and switches it on. Idempotent.
    ///
    /// # Errors
    /// [`Error::System`], for example if another program uses the port.
    pub async fn open(
        &self,
        netlink: &Netlink,
        link: &LinkInfo,
        peers: &BTreeMap<Mac, Ipv4Addr>,
        former: &[Mac],
    ) -> Result<(), Error> {
        let action = || {
            fact!("host_open_tunnel", "open {name} on UDP port {port}", name = self.name, port = self.port)
        };
        let (handle, failed) = (netlink.handle(action)?, |e| Error::rtnetlink(action(), e));
        // Packets arrive here from sources that are routed through other interfaces.
        sysctl::loosen_source_check(self.name)?;
        if !link.addresses.iter().any(|net| net.addr() == PLACEHOLDER) {
            let placeholder = address::host(link.ifindex, PLACEHOLDER.into()).scope(AddressScope::Host);
            handle.address().replace(placeholder.build()).execute().await.map_err(failed)?;
        }
        for mac in former {
            let entry = fdb::entry(link.ifindex, *mac);
            match handle.neighbour().del(entry.build()).execute().await.map_err(failed) {
                Err(e) if e.errno() == Some(Errno::ENOENT) => {}
                result => result?,
            }
        }
        for (mac, ip) in peers {
            let entry = fdb::entry(link.ifindex, *mac).destination((*ip).into());
            handle.neighbour().replace(entry.build()).execute().await.map_err(failed)?;
        }
        if !link.up || link.mtu != MTU {
            let request = LinkUnspec::new_with_ifindex(link.ifindex).mtu(MTU).up().build();
            handle.link().set(request).execute().await.map_err(failed)?;
        }
        Ok(())
    }
}
