//! Integration with systemd, which delegates a cgroup for the applications, and stops a module's units only after its
//! connections have drained. systemd is not used if `farmd.toml` names a cgroup, as it does in the lab.

use std::sync::Arc;

use farm_core::model::{ModuleName, Readiness};
use farm_host::cgroup::Cgroup;
use farm_host::systemd::{self, Held};
use farm_module::Definition;
use tokio::sync::watch;

use crate::{Context, Settings};

/// Where applications run without systemd, and where earlier releases started them.
const DEFAULT_ROOT: &str = "farm";

/// The control group for all applications of this node.
pub(crate) async fn root(settings: &Settings) -> String {
    if let Some(name) = &settings.cgroup {
        return name.clone();
    }
    if !systemd::manages() {
        return DEFAULT_ROOT.into();
    }
    systemd::delegated().await.unwrap_or_else(|error| {
        tracing::warn!(%error, "systemd provides no control group for applications: Farm creates one outside of systemd's groups");
        DEFAULT_ROOT.into()
    })
}

/// The cgroup of a module below `root`. `configured` is the setting in `farmd.toml`. An application that an earlier release
/// started stays in its old cgroup.
pub(crate) fn group(configured: Option<&str>, root: &str, name: &ModuleName) -> std::io::Result<Cgroup> {
    let at = |root: &str| format!("{root}/modules/{name}");
    let former = Cgroup::existing(&at(DEFAULT_ROOT)).ok().filter(|_| configured.is_none());
    match former.filter(|former| former.is_populated().unwrap_or(false)) {
        Some(former) => Ok(former),
        None => Cgroup::open(&at(root)),
    }
}

/// Delays the shutdown of a module's units while it accepts or drains clients here. Ends with the keeper.
pub(crate) async fn hold_units(
    context: Arc<Context>,
    name: ModuleName,
    mut wants: watch::Receiver<Option<Readiness>>,
) {
    let serves = |wanted: &Option<Readiness>| matches!(wanted, Some(Readiness::Open | Readiness::Closing));
    if context.settings.cgroup.is_some() || !systemd::manages() {
        return;
    }
    while wants.wait_for(serves).await.is_ok() {
        let units = units(&context, &name);
        let held = if units.is_empty() { None } else { hold(&context, &name, &units).await };
        let ended = wants.wait_for(|wanted| !serves(wanted)).await.is_err();
        drop(held);
        if ended {
            return;
        }
    }
}

async fn hold(context: &Context, name: &ModuleName, units: &[String]) -> Option<Held> {
    let lock = context.settings.socket.with_file_name(format!("drain-{name}"));
    let held = Held::new(&name.0, &lock, units).await;
    held.inspect_err(|error| {
        tracing::warn!(%error, module = %name, "at shutdown, its units will be stopped before its connections have ended");
    })
    .ok()
}

/// The units that the module's newest definition watches.
fn units(context: &Context, name: &ModuleName) -> Vec<String> {
    let snapshot = context.cluster.snapshot();
    let files =
        snapshot.state.modules.get(name).and_then(|module| context.cluster.vault().newest_files(module));
    files.and_then(|files| Definition::parse(&name.0, files).ok()).map(|d| d.units()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_an_earlier_release_started_stays_in_its_group() {
        let id = std::process::id();
        let (name, root) = (ModuleName(format!("earlier-{id}")), format!("farm-test-root-{id}"));
        let former = Cgroup::open(&format!("{DEFAULT_ROOT}/modules/{name}")).unwrap();
        let found = |configured| group(configured, &root, &name).unwrap();
        assert_ne!(found(None), former, "nothing runs there");
        let mut application = std::process::Command::new("sleep").arg("600").spawn().unwrap();
        std::fs::write(former.path().join("cgroup.procs"), application.id().to_string()).unwrap();
        let (kept, of_a_lab) = (found(None), found(Some(&root)));
        application.kill().unwrap();
        application.wait().unwrap();
        former.remove().unwrap();
        Cgroup::existing(&root).unwrap().remove().unwrap();
        assert_eq!(kept, former);
        assert_ne!(of_a_lab, former, "it is another farm's");
    }
}
