//! What to do about the things that Farm does not have, or does in another way.

use farm_core::model::ModuleKind;
use farm_core::{Fact, fact};

pub(super) fn unsupported(what: &str, advice: Fact) -> Fact {
    Fact::sequence([fact!("import_unsupported", "{what} has no equivalent in Farm", what), advice])
}

pub(super) fn unknown() -> Fact {
    fact!("import_advice_unknown", "check its spelling and its place, and set what it meant in module.toml")
}

pub(super) fn entity(reference: &str) -> Fact {
    fact!(
        "import_entity",
        "Farm does not expand the entity {reference}: write its value instead, and import the module again",
        reference
    )
}

pub(super) fn more(count: usize) -> Fact {
    fact!("import_more", "{count} more are not listed; correct these, and import the module again", count)
}

/// For an attribute that is left over after the conversion of its element.
pub(super) fn of_attribute(element: &str, attribute: &str) -> Fact {
    match (element, attribute) {
        ("service", "automatic_reboot") => fact!(
            "import_advice_reboot",
            "to reboot, let bin/poststop run systemctl reboot when its third argument is stopstart"
        ),
        ("service", "failover") => fact!(
            "import_advice_failover",
            "Farm fails over by itself; a server takes over nothing after farmctl node maintenance on NODE"
        ),
        ("service", "defaultprim") => fact!(
            "import_advice_last_primary",
            "a server that returns stays the secondary until you run farmctl module swap"
        ),
        ("user", "logging") => {
            fact!("import_advice_logging", "the output is logged; to discard it, redirect it in the scripts")
        }
        ("proc", "restart_services") => fact!(
            "import_advice_services",
            "Farm restarts the whole application; to restart one service, set Restart= in its unit and remove its [[process]]"
        ),
        ("interface", "name") => fact!(
            "import_advice_interface",
            "Farm uses the interface whose subnet has the virtual IP; see [[link]] in farmd.toml"
        ),
        ("virtual_interface", "addr") => fact!(
            "import_advice_mac",
            "Farm chooses the MAC address; correct the static entries of switches and routers"
        ),
        ("virtual_addr", "netmask") => {
            fact!(
                "import_advice_netmask",
                "the virtual IP adds no subnet; add the route that the clients need"
            )
        }
        ("virtual_addr", "where") => fact!(
            "import_advice_source",
            "outgoing connections come from the address of the server, unless the application binds to the virtual IP"
        ),
        ("virtual_addr", "connections") => {
            fact!("import_advice_connections", "count them with: ss -H src ADDRESS")
        }
        ("vip", "scriptcontrol") => fact!(
            "import_advice_script_control",
            "Farm accepts clients after the start script, when all checks pass; add a [[check]] for what the script waited for"
        ),
        ("rule", "filter") => fact!(
            "import_advice_filter",
            "all packets of a client reach one server; criterion = \"source-port\" spreads its ports"
        ),
        ("rfs", "syncdelta") => fact!(
            "import_advice_outdated",
            "an outdated server becomes primary only with farmctl module prim --force"
        ),
        ("rfs", "syncat") => fact!("import_advice_synchronous", "Farm replicates every write immediately"),
        ("rfs", "scripts") => {
            fact!(
                "import_advice_callbacks",
                "move the commands of the _rfs_ scripts to start_prim or start_second"
            )
        }
        ("rfs", "reiallowedbw") => {
            fact!("import_advice_bandwidth", "give the replication its own network with [replicate] network")
        }
        _ => unknown(),
    }
}

/// What differs for every module of a kind.
pub(super) fn of_kind(kind: ModuleKind) -> Vec<Fact> {
    let life = fact!(
        "import_life",
        "Farm kills what the scripts leave running at every stop and restart, and keeps retrying after maxloop if no other server runs the module"
    );
    let of_kind = match kind {
        ModuleKind::Farm => fact!(
            "import_farm",
            "a server gets clients only while its checks pass, and a stop waits up to 5 min for open connections; see the key drain"
        ),
        ModuleKind::Light => fact!(
            "import_light",
            "farmctl module start starts it on all servers; add --node for one, and do not set boot = \"on\" then"
        ),
        ModuleKind::Mirror => return vec![quorum(), role_change(), life],
        ModuleKind::Standby => {
            let standby = fact!(
                "import_standby",
                "a mirror without replicated directories becomes a standby module, which any server can run; a weight of 0 excludes a server"
            );
            let lease = fact!(
                "import_stop_after",
                "a primary without a quorum stops the application after 2 s, and kills it 1 s later; see the key stop_after"
            );
            return vec![standby, quorum(), lease, role_change(), life];
        }
    };
    vec![of_kind, life]
}

fn role_change() -> Fact {
    fact!(
        "import_role_change",
        "a server passes through WAIT when its role changes, so start_prim never gets SECOND as its first argument; check scripts that test it"
    )
}

fn quorum() -> Fact {
    fact!(
        "import_quorum",
        "a failover needs a quorum: with two servers, add a witness or run farmctl cluster tie-break suggest"
    )
}
