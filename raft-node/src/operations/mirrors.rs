//! What `doctor` and the firewall need to know about mirrors.

use std::net::IpAddr;
use std::path::Path;

use farm_auth::Vault;
use farm_core::fact;
use farm_core::model::ModuleName;
use farm_core::state::ClusterState;
use farm_doctor::{Finding, Level};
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

/// The address on which `node` replicates a module, and the rule that lets in its peer and no other host.
#[must_use]
pub fn firewall_rule(
    vault: &Vault,
    state: &ClusterState,
    module: &ModuleName,
    node: &str,
) -> Option<(IpAddr, Rule)> {
    let mirror = state.mirror(module).ok()?;
    let side = mirror.pair.side_of(node)?;
    let MirrorRoute { addresses, port, .. } =
        MirrorRoute::of(state, mirror, state.modules[module].slot, &replicate(vault, state, module)?).ok()?;
    let address = addresses[side.peer()].to_string();
    Some((
        addresses[side],
        Rule { side: Side::Source, address, protocol: "tcp", ports: vec![port..=port, port + 1..=port + 1] },
    ))
}

/// Whether this server, `node`, still has the engine of each of its mirrors. A new kernel may lack it.
pub async fn engine_findings(vault: &Vault, state: &ClusterState, node: &str) -> Vec<Finding> {
    let own = state.mirrors().filter(|(_, mirror)| mirror.pair.side_of(node).is_some());
    let engines: Vec<_> =
        own.filter_map(|(name, _)| Some((name.0.clone(), replicate(vault, state, name)?.engine))).collect();
    let findings = engines.into_iter().map(|(module, engine)| match farm_mirror::check_engine(engine) {
        Ok(()) => Finding::ok(
            "mirror_engine",
            module,
            fact!("mirror_engine_present", "the engine {engine} is available", engine = engine.name()),
        ),
        Err(problem) => Finding::new("mirror_engine", Level::Fault, module, problem.observed(), problem.cure),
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
