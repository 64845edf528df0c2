//! Converts what only a mirror module has.

use farm_core::fact;

use super::Outcome;
use super::config::{Converted, Converter, taken};
use super::xml::Element;
use crate::draft::TablePath;

const REPLICATE: TablePath = TablePath::Named("replicate");

impl Converter {
    /// Leaves two keys invalid, because only the administrator knows their values.
    pub(super) fn replication(&mut self, element: &mut Element) -> Converted {
        // Farm always waits for both disks, and keeps ACLs.
        element.take("async");
        element.take("acl");
        self.settings.set(&REPLICATE.key("size"), "");
        self.settings.set(&REPLICATE.key("private_network"), "false");
        let text = fact!(
            "import_replication",
            "<rfs> becomes [replicate]; enter the size of the volume, and confirm that the network is private"
        );
        (Outcome::Adapted, text)
    }

    pub(super) fn directory(&mut self, element: &mut Element) -> Converted {
        element.take_if("mode", &["read_only"]);
        let key = REPLICATE.key("directories");
        let mut directories = self.settings.texts(&key);
        directories.push(element.take("dir").unwrap_or_default());
        self.settings.set_texts(&key, &directories);
        taken(element, "[replicate] directories")
    }

    pub(super) fn preferred_primary(&mut self, element: &mut Element) {
        element.take_if("failover", &["on"]);
        element.take_if("defaultprim", &["alone"]);
        if element.attributes.get("defaultprim").is_some_and(|server| server != "lastprim") {
            let server = self.resolved(&element.take("defaultprim").unwrap_or_default()).to_lowercase();
            self.settings.set(&REPLICATE.key("prefer"), &server);
        }
    }

    /// SafeKit moves the whole address to the primary, whereas Farm lets only the listed ports through.
    pub(super) fn primary_address(&mut self, address: &str) -> Converted {
        self.settings.push("service", &[("vip", address), ("protocol", "tcp"), ("port", "")]);
        (
            Outcome::Adapted,
            fact!("import_all_ports", "Farm has no rule for all ports; enter each port of the application"),
        )
    }
}
