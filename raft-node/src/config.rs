//! The local configuration: what the daemon needs before it can contact other nodes. Everything else is replicated and changed
//! with `farmctl`.

mod hop;
mod http;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use farm_core::id::NodeId;
use farm_core::model::{Link, Membership, NoVlan, Node, Protocol, Role, Vlan};
use farm_core::{Problem, limits};
use farm_dataplane::attach;
use farm_traffic::{HopSettings, LinkConfig};
use serde::Deserialize;

use self::hop::HopSection;
pub use self::http::{HttpSection, Https};
use crate::channels::{self, NotifyConfig};

/// Port of the peer API, unless `farmd.toml` or `node join` names another one.
pub const DEFAULT_PEER_PORT: u16 = 7601;

/// Longest node name: it must fit a DNS label (RFC 1035 §2.3.4).
pub const NAME_MAX: usize = 63;

/// `farmd.toml` before validation.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
struct File {
    name: String,
    #[serde(default)]
    role: RoleName,
    #[serde(default = "default_data_dir")]
    data_dir: PathBuf,
    #[serde(default = "default_socket")]
    socket: PathBuf,
    #[serde(default = "default_pin_dir")]
    pin_dir: PathBuf,
    #[serde(default = "default_secret_file")]
    secret_file: PathBuf,
    #[serde(default)]
    address: Vec<AddressSection>,
    #[serde(default)]
    ports: Ports,
    #[serde(default)]
    http: HttpSection,
    #[serde(default)]
    notify: channels::NotifySection,
    #[serde(default)]
    backup: BackupSection,
    #[serde(default)]
    interfaces: Interfaces,
    #[serde(default)]
    link: Vec<LinkSection>,
    #[serde(default)]
    hop: HopSection,
    #[serde(default)]
    guard_table: Option<String>,
    #[serde(default)]
    cgroup: Option<String>,
}

#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
struct AddressSection {
    network: String,
    ip: IpAddr,
}

#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
struct LinkSection {
    device: String,
    vlan: VlanValue,
    filter: Option<String>,
}

/// What a node is for, as the configuration and the command line spell it.
#[derive(Deserialize, clap::ValueEnum, Debug, Default, Clone, Copy, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum RoleName {
    /// Runs modules and serves clients.
    #[default]
    Server,
    /// Votes and grants leases, serves nothing: no filter, no virtual IP, no privileges.
    Witness,
}

/// `30` or `"100.30"`.
#[derive(Deserialize, Debug)]
#[serde(untagged)]
enum VlanValue {
    Number(i64),
    Text(String),
}

/// TCP and UDP ports of the daemon.
#[derive(Deserialize, Debug, Clone, Copy, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct Ports {
    /// gRPC between nodes.
    pub peer: u16,
    /// Leases (UDP).
    pub lease: u16,
    /// gRPC for clients.
    pub api: u16,
    /// Health, metrics and the page (TCP, HTTP).
    pub http: u16,
}

impl Default for Ports {
    fn default() -> Self {
        Self { peer: DEFAULT_PEER_PORT, lease: 7601, api: 7600, http: 9010 }
    }
}

#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields, default)]
struct BackupSection {
    keep: u16,
    dir: Option<PathBuf>,
}

impl Default for BackupSection {
    fn default() -> Self {
        Self { keep: 14, dir: None }
    }
}

#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields, default)]
struct Interfaces {
    service: Vec<String>,
    xdp_mode: XdpMode,
}

/// How the filter is attached.
#[derive(Deserialize, Debug, Default, Clone, Copy, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum XdpMode {
    /// Native where the driver is known to be sound, generic elsewhere.
    #[default]
    Auto,
    /// Always generic.
    Generic,
    /// Always native.
    Native,
}

/// The valid configuration.
#[derive(Debug, Clone)]
pub struct Config {
    /// The file it was read from.
    pub path: PathBuf,
    /// Unique name of this node.
    pub name: String,
    /// The configured role. Once the node is a member, the role in the replicated state takes precedence.
    pub role: Role,
    /// The durable log and the event journal.
    pub data_dir: PathBuf,
    /// Unix socket of the client API.
    pub socket: PathBuf,
    /// Directory for pins in the host's bpffs.
    pub pin_dir: PathBuf,
    /// The shared cluster secret.
    pub secret_file: PathBuf,
    /// Cluster networks of this node.
    pub addresses: BTreeMap<String, IpAddr>,
    /// Ports.
    pub ports: Ports,
    /// Notifications.
    pub notify: NotifyConfig,
    /// Where health, metrics and the page are served; nowhere if empty.
    pub http: Vec<SocketAddr>,
    /// Names, certificate and access of the ports for clients.
    pub https: Https,
    /// The directory of the daily backups.
    pub backups: PathBuf,
    /// How many of them are kept; 0: none is made.
    pub backups_kept: usize,
    /// Interfaces that may carry virtual IPs.
    pub links: Vec<LinkConfig>,
    /// How the filter is attached.
    pub xdp_mode: XdpMode,
    /// The tunnel of routed addresses.
    pub hop: HopSettings,
    /// Name of the nftables guard table.
    pub guard_table: String,
    /// Directory below the cgroup2 mount in which applications run, if systemd does not assign it.
    pub cgroup: Option<String>,
}

fn default_data_dir() -> PathBuf {
    "/var/lib/farm".into()
}
pub(crate) fn default_socket() -> PathBuf {
    "/run/farm/farmd.sock".into()
}
pub(crate) fn default_pin_dir() -> PathBuf {
    "/sys/fs/bpf/farm".into()
}
fn default_secret_file() -> PathBuf {
    "/etc/farm/secret".into()
}

impl Config {
    /// Where the log is kept.
    #[must_use]
    pub fn store_dir(&self) -> PathBuf {
        self.data_dir.join("log")
    }

    /// The settings of filter and guard.
    #[must_use]
    pub fn traffic(&self) -> farm_traffic::Settings {
        farm_traffic::Settings {
            role: self.role,
            links: self.links.clone(),
            xdp_mode: match self.xdp_mode {
                XdpMode::Auto => attach::XdpMode::Auto,
                XdpMode::Generic => attach::XdpMode::Generic,
                XdpMode::Native => attach::XdpMode::Native,
            },
            pin_dir: self.pin_dir.clone(),
            guard_table: self.guard_table.clone(),
            socket: self.socket.clone(),
            local_ports: self.http.iter().map(|at| (Protocol::Tcp, at.port())).collect(),
            hop: self.hop.clone(),
        }
    }

    /// The settings of the supervisor; `program` is the path of this daemon.
    #[must_use]
    pub fn supervisor(&self, program: &Path) -> farm_supervisor::Settings {
        farm_supervisor::Settings {
            name: self.name.clone(),
            data_dir: self.data_dir.clone(),
            socket: self.socket.clone(),
            cgroup: self.cgroup.clone(),
            program: program.to_owned(),
        }
    }

    /// This node with `links`, as a cluster will know it; without an id.
    #[must_use]
    pub fn described(&self, links: Vec<Link>) -> Node {
        Node {
            id: NodeId(0),
            name: self.name.clone(),
            role: self.role,
            membership: Membership::Member,
            addresses: self.addresses.clone(),
            links,
            peer_port: self.ports.peer,
            lease_port: self.ports.lease,
            api_port: self.ports.api,
            room: String::new(),
        }
    }

    /// Reads and validates `path`. `role` overrides the role in the file.
    ///
    /// # Errors
    /// One [`Problem`] that names the file, the field and the remedy.
    pub fn load(path: &Path, role: Option<RoleName>) -> Result<Self, Problem> {
        let bytes = std::fs::read(path).map_err(|e| {
            let shown = path.display();
            let cure = match e.kind() {
                ErrorKind::NotFound => format!("install -D -m 0644 /usr/share/farm/farmd.toml {shown}"),
                ErrorKind::PermissionDenied => format!("chmod +r {shown}"),
                // Do not suggest a command that would overwrite an existing file.
                _ => format!("ls -l {shown}"),
            };
            Problem::new("config_missing", format!("cannot read the configuration {shown}: {e}").into(), cure)
        })?;
        if let Some(line) = farm_module::unreadable_line(&bytes) {
            let fact = format!("line {line}: its encoding is unknown; save the file as UTF-8");
            return Err(invalid(path, &fact));
        }
        Self::parse(&farm_module::text(&bytes), path, role)
    }

    /// Finds paths that are not absolute, and network names that farmctl does not take. Only `farmd --check` refuses them:
    /// a daemon may already run with them.
    ///
    /// # Errors
    /// `config_invalid`, with the first of them.
    pub fn check_values(&self) -> Result<(), Problem> {
        let paths = [
            ("data_dir", &self.data_dir),
            ("socket", &self.socket),
            ("pin_dir", &self.pin_dir),
            ("secret_file", &self.secret_file),
            ("[backup] dir", &self.backups),
        ];
        let not_absolute = |path: &Path| path.is_relative() || path.to_string_lossy().contains('$');
        if let Some((key, path)) = paths.into_iter().find(|(_, path)| not_absolute(path)) {
            let fact = format!("{key} = {path:?}: use an absolute path; ~ and $ are not expanded");
            return Err(invalid(&self.path, &fact));
        }
        let legal = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        let odd = |name: &&String| {
            !name.starts_with(|c: char| c.is_ascii_alphanumeric()) || !name.chars().all(legal)
        };
        self.addresses.keys().find(odd).map_or(Ok(()), |name| {
            let fact = format!(
                "[[address]] network = {name:?}: use letters, digits, - _ and ., a letter or digit first, and the same \
                 name on all nodes"
            );
            Err(invalid(&self.path, &fact))
        })
    }

    fn parse(text: &str, path: &Path, role: Option<RoleName>) -> Result<Self, Problem> {
        let edit = |fact: String| invalid(path, &fact);
        let file: File = toml::from_str(text).map_err(|e| edit(describe_toml_error(text, &e)))?;
        check_name(&file.name).map_err(&edit)?;
        let addresses = check_addresses(&file.address).map_err(&edit)?;
        check_ports(file.ports).map_err(&edit)?;
        let (http, https) =
            file.http.check(&file.name, &addresses, file.ports.http).map_err(|fact| edit(fact.text))?;
        let notify = NotifyConfig::check(file.notify).map_err(&edit)?;
        let links = check_links(&file.interfaces.service, file.link).map_err(&edit)?;
        let role = check_role(role.unwrap_or(file.role), &links).map_err(&edit)?;
        let hop = file.hop.check(&addresses, file.ports.lease).map_err(&edit)?;
        Ok(Self {
            hop,
            role,
            path: path.to_owned(),
            name: file.name,
            backups: file.backup.dir.unwrap_or_else(|| file.data_dir.join("backups")),
            backups_kept: file.backup.keep.into(),
            data_dir: file.data_dir,
            socket: file.socket,
            pin_dir: file.pin_dir,
            secret_file: file.secret_file,
            addresses,
            ports: file.ports,
            http,
            https,
            notify,
            links,
            xdp_mode: file.interfaces.xdp_mode,
            guard_table: file.guard_table.unwrap_or_else(|| "farm".into()),
            cgroup: file.cgroup,
        })
    }
}

fn invalid(path: &Path, fact: &str) -> Problem {
    let path = path.display();
    Problem::new("config_invalid", format!("{path}: {fact}").into(), format!("farmd --check --config {path}"))
}

/// Formats a parse error with the number and the text of its line.
fn describe_toml_error(text: &str, error: &toml::de::Error) -> String {
    let (number, fact) = farm_module::toml_fact(text, error);
    match number.and_then(|number| Some((number, text.lines().nth(number - 1)?.trim()))) {
        Some((number, line)) => format!("line {number}, {line}: {fact}"),
        None => fact,
    }
}

fn check_name(name: &str) -> Result<(), String> {
    let legal = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let starts = name.starts_with(|c: char| c.is_ascii_lowercase());
    if starts && name.len() <= NAME_MAX && name.chars().all(legal) {
        return Ok(());
    }
    Err(format!("name = \"{name}\": a node name is 1 to {NAME_MAX} of a-z, 0-9 and -, a letter first"))
}

fn check_addresses(lines: &[AddressSection]) -> Result<BTreeMap<String, IpAddr>, String> {
    if lines.is_empty() {
        return Err(
            "no [[address]]: a node needs at least one cluster network (network = \"lan\", ip = \"…\")"
                .into(),
        );
    }
    let mut addresses = BTreeMap::new();
    for line in lines {
        if line.ip.is_unspecified() || line.ip.is_multicast() {
            return Err(format!("[[address]] ip = \"{}\": not an address of one node", line.ip));
        }
        if addresses.insert(line.network.clone(), line.ip).is_some() {
            return Err(format!("[[address]] network = \"{}\" is given twice", line.network));
        }
    }
    Ok(addresses)
}

fn check_links(service: &[String], lines: Vec<LinkSection>) -> Result<Vec<LinkConfig>, String> {
    let mut links: Vec<LinkConfig> = service.iter().map(|name| LinkConfig::untagged(name)).collect();
    for line in lines {
        let LinkSection { device, vlan, filter } = line;
        let text = match vlan {
            VlanValue::Number(number) => number.to_string(),
            VlanValue::Text(text) => text,
        };
        let wrong = |why: String| format!("[[link]] device = \"{device}\", vlan = {text}: {why}");
        let vlan: Vlan = text.parse().map_err(|error: NoVlan| wrong(error.to_string()))?;
        if vlan.is_none() {
            return Err(wrong("a link without a VLAN belongs in [interfaces] service".into()));
        }
        links.push(LinkConfig { filter: filter.unwrap_or_else(|| device.clone()), device, vlan });
    }
    check_distinct(&links)?;
    Ok(links)
}

fn check_role(role: RoleName, links: &[LinkConfig]) -> Result<Role, String> {
    match (role, links) {
        (RoleName::Server, _) => Ok(Role::Server),
        (RoleName::Witness, []) => Ok(Role::Witness),
        (RoleName::Witness, [link, ..]) => Err(format!(
            "{} is for virtual IPs, and a witness serves none: remove [interfaces] service and [[link]]",
            link.device
        )),
    }
}

fn check_distinct(links: &[LinkConfig]) -> Result<(), String> {
    if links.len() > limits::LINKS {
        return Err(format!(
            "there are {} service interfaces and links; the limit is {}",
            links.len(),
            limits::LINKS
        ));
    }
    for (at, link) in links.iter().enumerate() {
        let same =
            |l: &&LinkConfig| l.device == link.device || (&l.filter, l.tags()) == (&link.filter, link.tags());
        if let Some(other) = links[..at].iter().find(same) {
            let (first, second) = (&other.device, &link.device);
            return Err(match first == second {
                true => format!("{first} is named twice in [interfaces] service and [[link]]"),
                false => format!(
                    "{first} and {second} receive the same packets: VLAN {} on {}",
                    link.tags(),
                    link.filter
                ),
            });
        }
    }
    Ok(())
}

fn check_ports(ports: Ports) -> Result<(), String> {
    if [ports.peer, ports.lease, ports.api, ports.http].contains(&0) {
        return Err("[ports]: 0 is not a port".into());
    }
    let tcp = [("peer", ports.peer), ("api", ports.api), ("http", ports.http)];
    for (at, (name, port)) in tcp.iter().enumerate() {
        if let Some((other, _)) = tcp[..at].iter().find(|(_, p)| p == port) {
            return Err(format!("[ports]: {other} and {name} are both {port}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod example_test;

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "name = \"node1\"\n[[address]]\nnetwork = \"lan\"\nip = \"10.0.0.1\"\n";

    fn fact(text: &str) -> String {
        Config::parse(text, Path::new("/etc/farm/farmd.toml"), None).expect_err("must be refused").fact
    }

    #[test]
    fn the_smallest_file_is_enough() {
        let config = Config::parse(GOOD, Path::new("x"), None).expect("valid");
        assert_eq!((config.ports.peer, config.ports.api), (7601, 7600));
        assert_eq!(config.xdp_mode, XdpMode::Auto);
    }

    #[test]
    fn http_defaults_to_cluster_addresses_and_loopback() {
        let listen =
            |more: &str| Config::parse(&format!("{GOOD}{more}"), Path::new("x"), None).expect("valid").http;
        let at = |text: &str| text.parse::<SocketAddr>().expect("an address");
        assert_eq!(listen(""), [at("10.0.0.1:9010"), at("127.0.0.1:9010")]);
        assert_eq!(listen("[ports]\nhttp = 81\n[http]\nlisten = [\"10.0.0.1\"]\n"), [at("10.0.0.1:81")]);
        assert!(listen("[http]\nlisten = []\n").is_empty(), "switched off");
        let test = GOOD.replace("10.0.0.1", "127.0.0.1");
        let test = Config::parse(&test, Path::new("x"), None).expect("valid").http;
        assert_eq!(test, [at("127.0.0.1:9010")], "once");
    }

    #[test]
    fn the_example_is_valid() {
        let path = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../conf/farmd.toml"));
        let config = Config::load(path, None).expect("the example that is shipped");
        assert!(!config.addresses.is_empty() && !config.links.is_empty());
    }

    #[test]
    fn a_vlan_is_a_link_of_its_own() {
        let text = format!(
            "{GOOD}[interfaces]\nservice = [\"eth0\"]\n[[link]]\ndevice = \"eth0.30\"\nvlan = 30\nfilter = \"eth0\"\n\
             [[link]]\ndevice = \"q\"\nvlan = \"100.30\"\n"
        );
        let links = Config::parse(&text, Path::new("x"), None).expect("valid").links;
        let found: Vec<_> =
            links.iter().map(|l| (l.device.as_str(), l.vlan.to_string(), l.tags().to_string())).collect();
        let wanted = [("eth0", "0", "0"), ("eth0.30", "30", "30"), ("q", "100.30", "0")];
        assert_eq!(found, wanted.map(|(device, vlan, tags)| (device, vlan.to_owned(), tags.to_owned())));
    }

    #[test]
    fn each_mistake_of_a_link_is_named() {
        let link =
            |lines: &str| fact(&format!("{GOOD}[interfaces]\nservice = [\"eth0\"]\n[[link]]\n{lines}\n"));
        assert!(link("device = \"d\"").contains("vlan"));
        for vlan in ["4095", "-1", "\"30.0\"", "\"a\""] {
            assert!(link(&format!("device = \"d\"\nvlan = {vlan}")).contains("1 to 4094"), "{vlan}");
        }
        assert!(link("device = \"d\"\nvlan = 0").contains("[interfaces] service"));
        assert!(link("device = \"eth0\"\nvlan = 30").contains("eth0 is named twice"));
        let twice = "device = \"d\"\nvlan = 30\nfilter = \"eth0\"\n[[link]]\ndevice = \"e\"\nvlan = 30\nfilter = \"eth0\"";
        assert!(link(twice).contains("d and e receive the same packets: VLAN 30 on eth0"));
        let many: String = (1..=4).map(|n| format!("device = \"d{n}\"\nvlan = {n}\n[[link]]\n")).collect();
        assert!(link(many.trim_end_matches("[[link]]\n")).contains("the limit is 4"));
    }

    #[test]
    fn each_mistake_is_named() {
        assert!(fact(&GOOD.replace("node1", "Node 1")).contains("Node 1"));
        assert!(fact("name = \"a\"").contains("[[address]]"));
        assert!(fact(&format!("colour = 1\n{GOOD}")).contains("colour"));
        assert!(fact(&GOOD.replace("10.0.0.1", "0.0.0.0")).contains("0.0.0.0"));
        assert!(fact(&GOOD.replace("10.0.0.1", "ten")).contains("ip"));
        assert!(
            fact(&GOOD.replace("[[address]]", "[address]"))
                .contains("line 2, [address]: there may be several")
        );
        assert!(fact(&format!("{GOOD}[interfaces]\nservice = \"eth0\"\n")).contains("expected a list"));
        assert!(fact(&format!("{GOOD}[ports]\npeer = \"7600\"\n")).contains("without quotation marks"));
        let odd = |text: &str| {
            let config = Config::parse(text, Path::new("x"), None).expect("a daemon runs with it");
            config.check_values().expect_err(text).fact
        };
        for path in ["~/farm", "$HOME/farm", "farm"] {
            let fact = odd(&format!("data_dir = \"{path}\"\n{GOOD}"));
            assert!(fact.contains(&format!("data_dir = \"{path}\"")), "{fact}");
        }
        for network in ["lan ", "", "Büro"] {
            assert!(odd(&GOOD.replace("\"lan\"", &format!("{network:?}"))).contains("[[address]] network"));
        }
        assert!(fact(&format!("{GOOD}[ports]\npeer = 7600\n")).contains("peer and api are both 7600"));
        assert!(fact(&format!("{GOOD}[ports]\nhttp = 7600\n")).contains("api and http are both 7600"));
        assert!(fact(&format!("{GOOD}[http]\nlisten = [\"::1\", \"::1\"]\n")).contains("::1 is given twice"));
        assert!(fact(&format!("{GOOD}[http]\nlisten = [\"224.0.0.1\"]\n")).contains("224.0.0.1"));
        assert!(fact(&format!("{GOOD}{}", GOOD.split_once('\n').expect("lines").1)).contains("twice"));
    }

    #[test]
    fn a_witness_has_no_interface_for_virtual_ips() {
        let parse = |text: &str, role| Config::parse(text, Path::new("x"), role);
        assert_eq!(parse(GOOD, None).expect("a server").role, Role::Server);
        assert_eq!(parse(GOOD, Some(RoleName::Witness)).expect("valid").role, Role::Witness);
        let named = format!("role = \"witness\"\n{GOOD}");
        assert_eq!(parse(&named, None).expect("valid").role, Role::Witness);
        assert_eq!(parse(&named, Some(RoleName::Server)).expect("valid").role, Role::Server);
        let serving = format!("{named}[interfaces]\nservice = [\"eth0\"]\n");
        assert!(fact(&serving).contains("eth0 is for virtual IPs, and a witness serves none"));
        assert!(fact(&format!("role = \"judge\"\n{GOOD}")).contains("unknown variant `judge`"));
        let example = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../conf/witness.toml"));
        assert_eq!(Config::load(example, None).expect("the example that is shipped").role, Role::Witness);
    }
}
