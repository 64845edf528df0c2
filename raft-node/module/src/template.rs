//! Modules to begin with, as they lie in `conf/modules`.

use farm_core::id::FeatureLevel;

use crate::definition::Visibility;
use crate::files::{File, Files};
use crate::finding::SETTINGS;

/// The names of the templates for applications that run on all servers.
pub const TEMPLATES: [&str; 6] = ["nginx", "apache", "tomcat", "haproxy", "service", "container"];

/// The names of the templates for mirrors.
pub const MIRROR_TEMPLATES: [&str; 5] = ["postgresql", "mariadb", "samba", "kvm", "mirror"];

/// The names of the templates for standby modules.
pub const STANDBY_TEMPLATES: [&str; 1] = ["address"];

/// Path in the module, and text.
type Texts = &'static [(&'static str, &'static str)];

macro_rules! files {
    ($name:literal: $($path:literal),+) => {
        &[$(($path, include_str!(concat!("../../../conf/modules/", $name, "/", $path)))),+]
    };
}

/// What modules have that start a server themselves.
const SERVER: Texts = files!("shared": "bin/prestart", "bin/server");
/// What the others have.
const PRESTART: Texts = &[SERVER[0]];
/// What modules have that start a systemd unit. Mirrors have no `prestart`, because it would kill a database that still runs
/// outside Farm.
const UNIT: Texts = files!("shared": "bin/unit");

/// The files of template `name`. Scripts are executable.
#[must_use]
pub fn template(name: &str) -> Option<Files> {
    let (own, shared): (Texts, Texts) = match name {
        "nginx" => (files!("nginx": "module.toml", "nginx.conf", "bin/start_both", "bin/stop_both"), SERVER),
        "apache" => {
            (files!("apache": "module.toml", "apache.conf", "bin/start_both", "bin/stop_both"), SERVER)
        }
        "tomcat" => {
            (files!("tomcat": "module.toml", "server.xml", "bin/start_both", "bin/stop_both"), SERVER)
        }
        "haproxy" => {
            let own = files!("haproxy": "module.toml", "haproxy.cfg", "bin/check_backends", "bin/start_both", "bin/stop_both");
            (own, SERVER)
        }
        "service" => (
            files!("service": "module.toml", "bin/start_both", "bin/stop_both"),
            files!("shared": "bin/prestart", "bin/unit"),
        ),
        "container" => {
            (files!("container": "module.toml", "bin/common", "bin/start_both", "bin/stop_both"), PRESTART)
        }
        "postgresql" => (
            files!("postgresql": "module.toml", "bin/check_database", "bin/ready", "bin/start_prim", "bin/stop_prim"),
            UNIT,
        ),
        "mariadb" => {
            (files!("mariadb": "module.toml", "bin/check_database", "bin/start_prim", "bin/stop_prim"), UNIT)
        }
        "samba" => (files!("samba": "module.toml", "bin/start_prim", "bin/stop_prim"), UNIT),
        "kvm" => (files!("kvm": "module.toml", "bin/start_prim", "bin/stop_prim"), &[]),
        "mirror" => (files!("mirror": "module.toml", "bin/start_prim", "bin/stop_prim"), UNIT),
        "address" => (files!("address": "module.toml"), &[]),
        _ => return None,
    };
    let file = |(path, text): &(&str, &str)| {
        let executable = text.starts_with("#!");
        ((*path).to_owned(), File { bytes: text.as_bytes().to_vec(), executable })
    };
    Some(Files(own.iter().chain(shared).map(file).collect()))
}

/// Like [`template`], for a cluster at `level`: a key that some of its nodes may not know is commented out.
#[must_use]
pub fn template_for(name: &str, level: FeatureLevel) -> Option<Files> {
    let mut files = template(name)?;
    if level < Visibility::LEVEL {
        let settings = &mut files.0.get_mut(SETTINGS)?.bytes;
        let disabled = "\n# Enable this after farmctl cluster finalize.\n#files = ";
        *settings = String::from_utf8_lossy(settings).replace("\nfiles = ", disabled).into_bytes();
    }
    if level < crate::level::LEVEL {
        let settings = &mut files.0.get_mut(SETTINGS)?.bytes;
        let disabled = "\n# Enable this after farmctl cluster finalize.\n#requires = ";
        *settings = String::from_utf8_lossy(settings).replace("\nrequires = ", disabled).into_bytes();
    }
    Some(files)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Definition;

    #[test]
    fn mirror_templates_are_valid_and_encrypted() {
        for name in MIRROR_TEMPLATES {
            let definition = Definition::parse("shop", template(name).unwrap()).unwrap();
            assert!(definition.replicate.unwrap().encrypted, "{name}");
        }
    }

    #[test]
    fn no_template_acts_on_a_few_slow_seconds() {
        for (names, seconds) in [(&TEMPLATES[..], 5), (&MIRROR_TEMPLATES[..], 10)] {
            for name in names {
                for check in Definition::parse("shop", template(name).unwrap()).unwrap().checks {
                    assert!(check.timeout.as_secs() >= seconds, "{name}: {}", check.name);
                }
            }
        }
    }

    #[test]
    fn the_address_template_is_valid_also_with_its_examples_enabled() {
        let mut files = template("address").unwrap();
        assert!(!Definition::parse("shop", files.clone()).unwrap().has_application());
        let settings = &mut files.0.get_mut(SETTINGS).unwrap().bytes;
        *settings =
            String::from_utf8_lossy(settings).replace("\n# ", "\n## ").replace("\n#", "\n").into_bytes();
        assert_eq!(Definition::parse("shop", files).unwrap().checks.len(), 1);
    }

    #[test]
    fn templates_are_private_once_every_node_knows_the_key() {
        let (before, after) = (FeatureLevel(2), FeatureLevel(3));
        for name in TEMPLATES {
            let [old, new] = [before, after]
                .map(|level| Definition::parse("shop", template_for(name, level).unwrap()).unwrap());
            assert_eq!((old.visibility, new.visibility), (None, Some(Visibility::Private)), "{name}");
            assert!(old.ensure_supported(before).is_ok() && new.ensure_supported(after).is_ok());
            assert_eq!(new.ensure_supported(before).unwrap_err().code, "level_not_final");
        }
    }
}
