//! A mirror on a routed address, to which the network delivers every packet at one server.

use anyhow::Result;
use farm_lab::Place;
use farm_lab::machine::{Machine, eventually};

use crate::mirror::{Application, Engine, Fault, Mirror, Module, Roles, Servers};

pub(super) fn run(servers: &Servers, engine: Engine) -> Result<()> {
    let module = Module::define(servers, Application::Ledger, engine)?;
    module.set("mode", "'routed'")?;
    let mirror = Mirror::start(module)?;
    let Roles { secondary, .. } = mirror.await_recovery()?;
    let (client, vip) = (servers.lab.namespace(Place::Client), Application::Ledger.virtual_ip());
    client.ip(&format!("route add {vip} via {}\n", secondary.place.address()))?;
    // The entry is the secondary at first, then the primary, and then the survivor of a failover.
    for fault in [Fault::Swap, Fault::Swap, Fault::KillPrimary] {
        mirror.await_recovery()?;
        fault.inject(&mirror)?;
    }
    client.ip(&format!("route del {vip}\n"))?;
    mirror.module.remove()?;
    servers.on_both(|guest| eventually("the hop is removed", || guest.refusal("ip link show farm-hop")))
}
