//! What `doctor` and the firewall need to know about mirrors.

use std::net::IpAddr;
use std::path::Path;

use farm_auth::Vault;
use farm_core::fact;
use farm_core::model::ModuleName;
use farm_core::state::ClusterState;
use farm_doctor::{Finding, Level};
use farm_mirror::{check_encryption, check_engine, tunnel_addresses, tunnel_name};
use farm_module::{Definition, Replicate};
use farm_supervisor::{MirrorRoute, volume_home};
use farm_view::firewall::{Rule, Side};
use farm_view::mirror::MirrorView;

/// The `[replicate]` of a module. `None` also on a witness, which cannot read the files.
#[must_use]
pub fn replicate(vault: &Vault, state: &ClusterState, module: &ModuleName) -> Option<Replicate> {
    newest(vault, state, module)?.replicate
}

/// The newest definition of a module, if this node can read it.
#[must_use]
pub fn newest(vault: &Vault, state: &ClusterState, module: &ModuleName) -> Option<Definition> {
    Definition::parse(&module.0, vault.newest_files(state.modules.get(module)?)?).ok()
}

/// The rules that let in the peer of a mirror, and no other host.
pub struct ReplicationRules {
    /// The address on which this server replicates.
    pub address: IpAddr,
    /// The rule for the interface with that address.
    pub outer: Rule,
    /// The interface of the tunnel and its rule, because a firewall sees the packets again when they are decrypted.
    pub inner: Option<(String, Rule)>,
}

/// The rules that `node` needs to replicate a module.
#[must_use]
pub fn firewall_rules(
    vault: &Vault,
    state: &ClusterState,
    module: &ModuleName,
    node: &str,
) -> Option<ReplicationRules> {
    let mirror = state.mirror(module).ok()?;
    let (side, slot) = (mirror.pair.side_of(node)?, state.modules[module].slot);
    let MirrorRoute { addresses, port, encrypted, .. } =
        MirrorRoute::of(state, mirror, slot, &replicate(vault, state, module)?).ok()?;
    let tcp = |addresses: [IpAddr; 2]| Rule {
        side: Side::Source,
        address: addresses[side.peer()].to_string(),
        protocol: "tcp",
        ports: vec![port..=port, port + 1..=port + 1],
    };
    let outer = if encrypted {
        Rule { protocol: "udp", ports: vec![port..=port], ..tcp(addresses) }
    } else {
        tcp(addresses)
    };
    let inner = encrypted.then(|| (tunnel_name(slot.into()), tcp(tunnel_addresses(&module.0))));
    Some(ReplicationRules { address: addresses[side], outer, inner })
}

/// Whether this server, `node`, still has the engine and the encryption of each of its mirrors. A new kernel may lack them.
pub async fn engine_findings(vault: &Vault, state: &ClusterState, node: &str) -> Vec<Finding> {
    let own = state.mirrors().filter(|(_, mirror)| mirror.pair.side_of(node).is_some());
    let mirrors: Vec<_> =
        own.filter_map(|(name, _)| Some((name.0.clone(), replicate(vault, state, name)?))).collect();
    let findings =
        mirrors.into_iter().map(|(module, Replicate { engine, encrypted, .. })| {
            match check_engine(engine).and_then(|()| if encrypted { check_encryption() } else { Ok(()) }) {
                Ok(()) => Finding::ok(
                    "mirror_engine",
                    module,
                    fact!(
                        "mirror_engine_present",
                        "the engine {engine} is available",
                        engine = engine.name()
                    ),
                ),
                Err(problem) => {
                    Finding::new("mirror_engine", Level::Fault, module, problem.observed(), problem.cure)
                }
            }
        });
    tokio::task::spawn_blocking(|| findings.collect()).await.unwrap_or_default()
}

/// What SELinux would do to the mirrors of this server, `node`. There are no findings if it is disabled.
pub async fn selinux_findings(
    vault: &Vault,
    state: &ClusterState,
    node: &str,
    data_dir: &Path,
) -> Vec<Finding> {
    let own = state.mirrors().filter(|(_, mirror)| mirror.pair.side_of(node).is_some());
    let mirrors: Vec<_> = own
        .filter_map(|(name, _)| {
            Some((name.0.clone(), volume_home(data_dir, name), replicate(vault, state, name)?.engine))
        })
        .collect();
    let examine = move || {
        let mut findings = Vec::new();
        for (module, home, engine) in mirrors {
            let Some(risks) = farm_mirror::selinux_risks(&home, engine) else { continue };
            if risks.is_empty() {
                let fact = fact!("selinux_harmless", "SELinux has no known conflict with this mirror");
                findings.push(Finding::ok("mirror_selinux", &module, fact));
            }
            for (fact, cure) in risks {
                findings.push(Finding::new("mirror_selinux", Level::Warning, &module, fact, cure));
            }
        }
        findings
    };
    tokio::task::spawn_blocking(examine).await.unwrap_or_default()
}

/// Whether a running mirror would survive the loss of its primary, and which earlier copies take up space.
#[must_use]
pub fn data_findings(mirror: &MirrorView<'_>) -> Vec<Finding> {
    let name = mirror.name;
    let standby = mirror.active().map(|_| match mirror.standby() {
        Some(standby) => Finding::ok(
            "mirror_secondary",
            name,
            fact!("mirror_standby", "{node} could take over", node = standby.name),
        ),
        None => {
            let fact =
                fact!("loss_of_mirror", "{name} has no up-to-date secondary that could take over", name);
            Finding::new(
                "mirror_secondary",
                Level::Warning,
                name,
                fact,
                format!("farmctl module show {name}"),
            )
        }
    });
    let kept = mirror.kept().map(|(node, path)| {
        let fact = fact!("mirror_old_copy", "{node} keeps an earlier copy in {path}", node, path);
        Finding::new(
            "mirror_old_copy",
            Level::Advice,
            name,
            fact,
            fact!("mirror_delete_copy", "delete it when you have saved what you need"),
        )
    });
    standby.into_iter().chain(kept).collect()
}
