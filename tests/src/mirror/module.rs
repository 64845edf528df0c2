//! A mirror module in the lab, from its template to its removal.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use farm_lab::Place;
use farm_lab::machine::{Machine, eventually};
use serde_json::Value;

use super::client::Route;
use super::{Application, Guest, Judge, Receipt, Servers, ledger, name_of};

/// Longer than a takeover with the profile `virtual`, so a server that wrongly takes over is seen.
const QUIET_PERIOD: Duration = Duration::from_secs(15);
/// A client of the virtual IP connects again after this time without a packet.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(2);

/// What replicates the volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Engine {
    /// DRBD
    Drbd,
    /// md RAID 1 over NBD
    Md,
}

/// The servers by their role at one moment.
#[derive(Clone, Copy)]
pub struct Roles<'a> {
    /// Runs the application.
    pub primary: &'a Guest,
    /// Has the other copy.
    pub secondary: &'a Guest,
}

/// A module, as an administrator handles it.
pub struct Module<'a> {
    /// The lab.
    pub servers: &'a Servers,
    /// The name of the module.
    pub name: String,
    pub(super) application: Application,
}

impl<'a> Module<'a> {
    /// Prepares the application, and writes the module's definition from its template.
    ///
    /// # Errors
    /// The first step that failed.
    pub fn define(servers: &'a Servers, application: Application, engine: Engine) -> Result<Self> {
        application.prepare(servers)?;
        let module = Self { servers, name: name_of(&application), application };
        let directory = servers.definitions()?.join(&module.name);
        if directory.exists() {
            std::fs::remove_dir_all(directory)?;
        }
        module.command(&servers.guests[0], &format!("new --template {}", application.template()))?;
        module.set("private_network", "true")?;
        module.set("engine", &format!("'{}'", name_of(&engine)))?;
        module.set("size", &format!("'{}MiB'", application.volume_mib()))?;
        module.set("timeout", "'60s'")?;
        module.edit(|text| {
            // A check takes seconds in emulation, and a campaign would exceed any restart limit.
            let text = text.replace("\ninterval = \"2s\"", "");
            let text = text.replace("[[check]]", "[[check]]\ninterval = '10s'");
            format!(
                "loop_interval = '0s'\n{}",
                text.replace("192.0.2.10", &application.virtual_ip().to_string())
            )
        })?;
        if application == Application::Ledger {
            module.set("PORT", &format!("'{}'", ledger::PORT))?;
            module.edit(|text| {
                format!("{text}[[check]]\nname = 'clients'\nping = '{}'\nfall = 4\n", Place::Client.address())
            })?;
        }
        Ok(module)
    }

    pub(super) fn edit(&self, change: impl FnOnce(&str) -> String) -> Result<()> {
        let path = self.servers.definitions()?.join(&self.name).join("module.toml");
        Ok(std::fs::write(&path, change(&std::fs::read_to_string(&path)?))?)
    }

    /// Makes `lines` the first commands of a script of the template.
    pub(super) fn begin_script(&self, script: &str, lines: &str) -> Result<()> {
        const FIRST: &str = "\nset -eu\n";
        let path = self.servers.definitions()?.join(&self.name).join("bin").join(script);
        let text = std::fs::read_to_string(&path)?;
        ensure!(text.contains(FIRST), "{script} has no place for further commands");
        Ok(std::fs::write(path, text.replacen(FIRST, &format!("{FIRST}{lines}\n"), 1))?)
    }

    /// Switches the encryption of the running module, and waits until both servers use the new link.
    pub(super) fn encrypt(&self, encrypted: bool) -> Result<()> {
        self.set("private_network", &(!encrypted).to_string())?;
        self.command(&self.servers.guests[0], "apply")?;
        self.servers.on_both(|guest| {
            eventually("the link is switched", || {
                let life = self.life(guest)?;
                ensure!(life["replica"]["encrypted"].as_bool().unwrap_or(false) == encrypted, "{life}");
                Ok(())
            })
        })?;
        self.await_redundancy().map(drop)
    }

    /// Replaces the first value of `key` in `module.toml`.
    pub(super) fn set(&self, key: &str, value: &str) -> Result<()> {
        self.edit(|text| text.replacen(&format!("\n{key} = "), &format!("\n{key} = {value} # "), 1))
    }

    /// Runs `farmctl module VERB NAME ARGUMENTS` on `guest`, given the verb and the arguments.
    ///
    /// # Errors
    /// The command failed.
    pub fn command(&self, guest: &Guest, words: &str) -> Result<String> {
        let (verb, arguments) = words.split_once(' ').unwrap_or((words, ""));
        self.servers.farmctl(guest.place, &format!("module {verb} {} {arguments}", self.name))
    }

    /// Applies the module, and starts it with the data of `node1`.
    ///
    /// # Errors
    /// It does not become redundant.
    pub fn start(&self) -> Result<Roles<'a>> {
        let first = &self.servers.guests[0];
        // An earlier scenario may have left node1 with the files from before its mirror.
        for words in ["apply", "prim node1 --force --yes --wait", "start --wait"] {
            self.command(first, words)?;
        }
        self.await_redundancy()
    }

    /// What `guest` reports about its own part of the module. This times the faults; it is no evidence.
    pub(super) fn life(&self, guest: &Guest) -> Result<Value> {
        let status: Value = self.servers.lab.farmctl_json(guest.place, &["cluster", "status"])?;
        let mut modules = status["modules"].as_array().into_iter().flatten();
        let module =
            modules.find(|entry| entry["module"]["name"] == *self.name).context("the module is unknown")?;
        let mut lives = module["lives"].as_array().into_iter().flatten();
        lives.find(|life| life["node"] == status["answered_by"]).cloned().context("the module has no state")
    }

    /// Waits until `guest` reports `place`: `stop`, `wait`, `prim`, `alone` or `second`.
    pub(super) fn await_place(&self, guest: &Guest, place: &str) -> Result<()> {
        eventually(&format!("{} is {place}", guest.place), || {
            let life = self.life(guest)?;
            ensure!(life["place"] == place, "{life}");
            Ok(())
        })
    }

    /// Waits until one server is PRIM, and the other could take over.
    ///
    /// # Errors
    /// That does not happen.
    pub fn await_redundancy(&self) -> Result<Roles<'a>> {
        let [one, two] = &self.servers.guests;
        let ready = |life: &Value, place: &str| {
            life["place"] == place && life["status"] == "ready" && life["replica"]["connected"] == true
        };
        let roles = eventually("the mirror is redundant", || {
            let first = self.life(one)?;
            ensure!(ready(&first, "prim") || ready(&first, "second"), "{first}");
            let second = self.life(two)?;
            if ready(&first, "prim") && ready(&second, "second") {
                return Ok(Roles { primary: one, secondary: two });
            }
            ensure!(ready(&first, "second") && ready(&second, "prim"), "{first}\n{second}");
            Ok(Roles { primary: two, secondary: one })
        })?;
        self.servers.await_tolerance().map(|()| roles)
    }

    /// The path of the volume on each server.
    pub(super) fn volume(&self) -> String {
        format!("/var/lib/farm/mirror/{}/volume/data.img", self.name)
    }

    /// Stops and removes the module, and waits until both servers have moved the data out and released the devices.
    ///
    /// # Errors
    /// Something is left.
    pub fn remove(self) -> Result<()> {
        self.command(&self.servers.guests[0], "stop --wait")?;
        self.command(&self.servers.guests[0], "remove")?;
        let released =
            format!("test ! -e {}; ! grep -E 'loop|drbd|nbd|md[0-9]' /proc/partitions", self.volume());
        self.servers.on_both(|guest| eventually("the volume is released", || guest.run(&released)))
    }
}

/// A running module under the load of a judge.
pub struct Mirror<'a> {
    /// The module.
    pub module: Module<'a>,
    /// Its writers.
    pub judge: Judge,
}

impl<'a> Mirror<'a> {
    /// Starts the module and the judge.
    ///
    /// # Errors
    /// The module does not start, or the judge has no client for it.
    pub fn start(module: Module<'a>) -> Result<Self> {
        let (servers, application) = (module.servers, module.application);
        let connect = application.client()?;
        module.start()?;
        let (from, to) = (servers.lab.namespace(Place::Client), application.virtual_ip().into());
        let direct = servers.guests.each_ref().map(|guest| servers.direct_route(guest));
        let mirror = Self {
            module,
            judge: Judge::start(connect, Route { from, to, timeout: CLIENT_TIMEOUT }, &direct),
        };
        mirror.await_service(&servers.guests.each_ref())?;
        Ok(mirror)
    }

    /// Waits until one of `guests` acknowledges a new write on the virtual IP, and then looks up all earlier ones.
    ///
    /// # Errors
    /// None does, or a promise is broken.
    pub fn await_service(&self, guests: &[&Guest]) -> Result<Receipt> {
        let places: Vec<Place> = guests.iter().map(|guest| guest.place).collect();
        let receipt = self.judge.await_write(&places, Instant::now())?;
        self.judge.check()?;
        Ok(receipt)
    }

    /// Waits until the mirror is redundant and serves, and then looks up all writes.
    ///
    /// # Errors
    /// It does not recover, or a promise is broken.
    pub fn await_recovery(&self) -> Result<Roles<'a>> {
        let roles = self.module.await_redundancy()?;
        self.await_service(&[roles.primary, roles.secondary]).map(|_| roles)
    }

    /// Checks that `guest` acknowledges nothing for longer than a takeover lasts.
    ///
    /// # Errors
    /// It does.
    pub fn expect_no_service(&self, guest: &Guest) -> Result<()> {
        let since = Instant::now();
        std::thread::sleep(QUIET_PERIOD);
        let served = self.judge.receipts_since(since).iter().any(|receipt| receipt.server == guest.place);
        ensure!(!served, "{} serves with outdated data", guest.place);
        Ok(())
    }
}
