//! Finds what SELinux would do to a mirror on this machine.

use std::fs;
use std::path::Path;

use farm_core::{Fact, fact};
use farm_files::quoted;
use farm_module::EngineKind;

use crate::tool::{command, run};

/// From this version on, NBD sends with the rights of the kernel instead of those of the process that writes.
const NBD_FIXED: (u32, u32) = (6, 18);
/// Has a directory for each policy, with one for each module that an administrator has installed.
const POLICIES: &str = "/var/lib/selinux";
const MD_MODULE: &str = "active/modules/400/farm_md";

/// What this machine says.
struct Policy {
    is_enforcing: bool,
    kernel: String,
    has_md_module: bool,
    skips_volume: bool,
}

/// The risks for a mirror in `home`, each with the command that removes it. `None` if SELinux is disabled.
#[must_use]
pub fn selinux_risks(home: &Path, engine: EngineKind) -> Option<Vec<(Fact, String)>> {
    let is_enforcing = fs::read_to_string("/sys/fs/selinux/enforce").ok()?.trim() == "1";
    let root = home.canonicalize().unwrap_or_else(|_| home.to_owned()).join("mount");
    let label = run(command("matchpathcon").arg("-n").arg(root.join("file")));
    let mut policies = fs::read_dir(POLICIES).into_iter().flatten().flatten();
    let policy = Policy {
        is_enforcing,
        kernel: fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default(),
        has_md_module: policies.any(|policy| policy.path().join(MD_MODULE).exists()),
        skips_volume: label.is_ok_and(|label| label.trim() == "<<none>>"),
    };
    Some(policy.risks(&root, engine))
}

impl Policy {
    fn risks(&self, root: &Path, engine: EngineKind) -> Vec<(Fact, String)> {
        let mut risks = Vec::new();
        if !self.skips_volume {
            let fact = fact!(
                "selinux_relabels",
                "restorecon would give the application's files in {path} the wrong SELinux labels, on both servers",
                path = root.display()
            );
            let pattern = quoted(format!("{}(/.*)?", root.display()));
            risks.push((fact, format!("semanage fcontext --add --type '<<none>>' {pattern}")));
        }
        let mut numbers =
            self.kernel.trim().split(['.', '-']).map(|number| number.parse::<u32>().unwrap_or(0));
        let version = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
        if engine == EngineKind::Md && self.is_enforcing && version < NBD_FIXED && !self.has_md_module {
            let fact = fact!(
                "selinux_denies_md",
                "with the engine md before Linux 6.18, SELinux makes the writes of a confined application break the replication"
            );
            risks.push((fact, "semodule --install /usr/share/farm/farm_md.cil".into()));
        }
        risks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_risk_is_named_until_it_is_removed() {
        let rhel = || Policy {
            is_enforcing: true,
            kernel: "5.14.0-427.el9.x86_64\n".into(),
            has_md_module: false,
            skips_volume: true,
        };
        for (policy, engine, expected) in [
            (rhel(), EngineKind::Md, "selinux_denies_md"),
            (rhel(), EngineKind::Drbd, ""),
            (Policy { kernel: "6.2.0".into(), ..rhel() }, EngineKind::Md, "selinux_denies_md"),
            (Policy { kernel: "6.18-rc1".into(), ..rhel() }, EngineKind::Md, ""),
            (Policy { has_md_module: true, ..rhel() }, EngineKind::Md, ""),
            (
                Policy { is_enforcing: false, skips_volume: false, ..rhel() },
                EngineKind::Md,
                "selinux_relabels",
            ),
        ] {
            let risks = policy.risks(Path::new("/data/mirror/db/mount"), engine);
            assert_eq!(risks.into_iter().map(|(fact, _)| fact.code).collect::<String>(), expected);
        }
    }
}
