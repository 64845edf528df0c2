//! Converts what only a mirror module has.

use farm_core::fact;
use farm_core::model::ModuleKind;

use super::config::Converter;
use super::xml::Element;
use crate::draft::TablePath;

const REPLICATE: TablePath = TablePath::Named("replicate");
/// Attributes of `<rfs>` that only tune the way in which SafeKit replicates. Farm always waits for both disks, and keeps ACLs.
const TUNING: [&str; 20] = [
    "acl",
    "allocthreshold",
    "async",
    "checkintv",
    "checktime",
    "iotimeout",
    "locktimeout",
    "mountoversuffix",
    "namespacepolicy",
    "nbrei",
    "nbremconn",
    "nfsbox_options",
    "packetsize",
    "reicommit",
    "reidetail",
    "reipacketsize",
    "reitimeout",
    "roflags",
    "ruzone_blocksize",
    "sendtimeout",
];

impl Converter<'_> {
    /// The attributes of `<service>` that choose the primary.
    pub(super) fn roles(&mut self, element: &mut Element) {
        element.take_if("automatic_reboot", &["off"]);
        element.take_if("failover", &["on"]);
        element.take_if("defaultprim", &["alone"]);
        if !self.has_roles() {
            // They have no effect in SafeKit either.
            element.take("failover");
            element.take("defaultprim");
        }
        let server = element.attributes.get("defaultprim").map(|server| server.plain.trim().to_lowercase());
        let Some(server) = server.filter(|server| server != "lastprim") else { return };
        element.take("defaultprim");
        if self.kind == ModuleKind::Mirror {
            self.settings.set(&REPLICATE.key("prefer"), &server.replace('%', "%%"));
            return self.taken(element, &format!("[replicate] prefer = {server:?}"));
        }
        self.settings.set(&TablePath::Root.key("failback"), "true");
        self.settings.set(&TablePath::Named("priorities").key(&server), "200");
        self.taken(element, &format!("failback = true, [priorities] {server} = 200"));
    }

    /// `<rfs>`, and all below it.
    pub(super) fn replication(&mut self, element: &mut Element) {
        match element.place() {
            _ if self.kind != ModuleKind::Mirror => {
                let text = fact!(
                    "import_not_replicated",
                    "nothing is replicated, because this is not a mirror with a <replicated> directory"
                );
                self.leave_out(element, text);
            }
            ("service", "rfs") => self.volume(element),
            ("rfs", "replicated") => self.directory(element),
            ("rfs", "flow") | ("flow", "server") => {
                let network = element.take("name").or_else(|| element.take("addr")).unwrap_or_default();
                self.replication_network(element, &network.plain);
            }
            ("replicated", "notreplicated") => {
                let path = element.take("path").or_else(|| element.take("regexpath")).unwrap_or_default();
                let text = fact!(
                    "import_whole_directory",
                    "{path} is replicated too, because Farm replicates a whole volume; if it must stay local, move it out and leave a symbolic link",
                    path = format!("{:?}", path.plain)
                );
                self.leave_out(element, text);
            }
            ("replicated", "tocheck") => {
                let text = fact!(
                    "import_presence",
                    "Farm does not check that {path} exists; test it in start_prim, and call safekit stop if it is missing",
                    path = format!("{:?}", element.take_plain("path"))
                );
                self.leave_out(element, text);
            }
            _ => self.unknown(element),
        }
    }

    /// Leaves the size invalid, because only the administrator knows it.
    fn volume(&mut self, element: &mut Element) {
        element.take_if("scripts", &["off"]);
        element.take_if("syncdelta", &["0", "0m"]);
        self.settings.set(&REPLICATE.key("size"), "");
        self.settings.set(&REPLICATE.key("private_network"), "false");
        let text = fact!("import_replication", "<rfs> becomes [replicate]; enter the size of the volume");
        self.adapted(element, text);
        let text = fact!(
            "import_deconfigure",
            "run safekit deconfig on both servers first, so that the data is back in its directories"
        );
        self.adapted(element, text);
        let tuned: Vec<_> = TUNING.into_iter().filter(|name| element.take(name).is_some()).collect();
        if !tuned.is_empty() {
            let text = fact!(
                "import_tuning",
                "{attributes}: not needed, because Farm replicates blocks and always waits for both disks",
                attributes = tuned.join(", ")
            );
            self.adapted(element, text);
        }
    }

    fn directory(&mut self, element: &mut Element) {
        let key = REPLICATE.key("directories");
        let mut directories = self.settings.texts(&key);
        directories.push(element.take("dir").unwrap_or_default().written);
        self.settings.set_texts(&key, &directories);
        self.taken(element, "[replicate] directories");
        element.take_if("mode", &["read_only"]);
        if directories.len() == 1 {
            let text = fact!(
                "import_secondary_empty",
                "the secondary cannot read the replicated directories; run backups and other readers on the primary"
            );
            self.adapted(element, text);
        }
    }

    pub(super) fn replication_network(&mut self, element: &Element, network: &str) {
        let text = fact!(
            "import_replication_network",
            "SafeKit replicated over {network}; name the same network of farmd.toml in [replicate] network",
            network = format!("{network:?}")
        );
        if self.kind == ModuleKind::Mirror {
            self.adapted(element, text);
        }
    }
}
