//! A module as its files define it.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use farm_core::id::FeatureLevel;
use farm_core::model::{Mode, ModuleKind, ModuleName, Priority, Service, Weight, is_name};
use farm_core::resource::Health;
use farm_core::routed::Attract;
use farm_core::rule::{self, Condition};
use farm_core::time::Span;
use farm_core::{Problem, fact, limits};

use crate::action::Action;
use crate::check::Check;
use crate::files::{FILE_BYTES, File, Files};
use crate::finding::{Finding, Findings, SETTINGS, WHOLE};
use crate::process::{Process, What};
use crate::replicate::Replicate;
use crate::rule::Rule;
use crate::settings;
use crate::text::unreadable_line;
use crate::traffic::TrafficTables;
use crate::tree::{self, ATTRACT, BIN};

/// By default, restarts are counted over a day.
const LOOP_INTERVAL: Span = Span::seconds(24 * 3600);

/// The key in `[weights]` for all nodes that are not named.
pub(crate) const OTHERS: &str = "*";

/// What a node does with a module when it boots.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum Boot {
    /// As it was before.
    #[default]
    Auto,
    /// Starts it.
    On,
    /// Leaves it stopped.
    Off,
}

/// Who may read the files of a module on the servers: the key `files`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Visibility {
    /// Every user.
    #[default]
    Public,
    /// Only root.
    Private,
}

impl Visibility {
    /// The feature level from which every node knows the key.
    pub(crate) const LEVEL: FeatureLevel = FeatureLevel(3);

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Public => "public",
            Self::Private => "private",
        }
    }
}

/// How scripts are run.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Scripts {
    /// Longest run of `prestart` and `start_both`.
    pub start: Duration,
    /// Longest run of `stop_both` and `poststop`.
    pub stop: Duration,
    /// Longest run of `stop_both force`.
    pub force: Duration,
    /// Bytes of a log of their output, before the next one is begun.
    pub log_size: u64,
    /// Logs that are kept.
    pub log_files: u32,
}

impl Default for Scripts {
    fn default() -> Self {
        Self {
            start: Duration::from_secs(300),
            stop: Duration::from_secs(300),
            force: Duration::from_secs(60),
            log_size: 2 << 20,
            log_files: 4,
        }
    }
}

/// A module: what its files say, checked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Definition {
    /// Its name, which is that of the directory.
    pub name: ModuleName,
    /// Kind.
    pub kind: ModuleKind,
    /// What a node does with it at boot.
    pub boot: Boot,
    /// Restarts within [`Self::loop_interval`] after which a node gives up.
    pub maxloop: u32,
    /// The period in which restarts are counted; zero means no limit.
    pub loop_interval: Span,
    /// The drain timeout after a planned change; `None` if not set.
    pub drain: Option<Span>,
    /// How long a failed server may take to come back with its connections; `None` if not set.
    pub hold: Option<Span>,
    /// Who may read its files; `None` if not set.
    pub visibility: Option<Visibility>,
    /// The entries of `requires`, as they are written.
    pub requires: Vec<String>,
    /// Variables of the scripts, besides those of Farm.
    pub env: BTreeMap<String, String>,
    /// How scripts are run.
    pub scripts: Scripts,
    /// The program of `bin/` that is run instead of every script, with the name of the script as its first argument.
    pub wrapper: Option<String>,
    /// Services, and how frames reach their virtual IP.
    pub services: Vec<(Service, Mode)>,
    /// How the services are written.
    pub traffic: TrafficTables,
    /// Weights by node; others have `other_weight`.
    pub weights: BTreeMap<String, Weight>,
    /// `None` means [`Weight::DEFAULT`].
    pub other_weight: Option<Weight>,
    /// Priorities by node; others have [`Priority::DEFAULT`].
    pub priorities: BTreeMap<String, Priority>,
    /// `[priorities]` is there. Older versions refuse it also if it is empty.
    pub has_priorities: bool,
    /// The clients of a standby module return to a server of a higher priority.
    pub failback: bool,
    /// How long `start_prim` of a standby module may run without a lease; `None` without that script.
    pub stop_after: Option<Span>,
    /// Processes that are watched.
    pub processes: Vec<Process>,
    /// Health checks.
    pub checks: Vec<Check>,
    /// Rules over processes and checks, in addition to their own actions.
    pub rules: Vec<Rule>,
    /// What a mirror replicates; `None` for the other kinds.
    pub replicate: Option<Replicate>,
    /// The files, `module.toml` among them.
    pub files: Files,
}

impl Definition {
    /// Reads the files of module `name`.
    ///
    /// # Errors
    /// Everything that is wrong, by file and line; at most a hundred findings.
    pub fn parse(name: &str, files: Files) -> Result<Self, Vec<Finding>> {
        let mut found = Findings::default();
        check_name(name, &mut found);
        tree::check(&files, &mut found);
        let mut definition = Self::empty(name, ModuleKind::Farm);
        let watches = text(&files, &mut found)
            .and_then(|text| settings::read(&text, &files, &mut definition, &mut found));
        let attracts = definition.attracts_by_script();
        if attracts {
            tree::check_attract(&files, &mut found);
        }
        match &definition.wrapper {
            Some(wrapper) => tree::check_wrapper(&files, wrapper, &mut found),
            None => tree::check_scripts(&files, definition.kind, watches, attracts, &mut found),
        }
        definition.files = files;
        found.or(Some(definition))
    }

    /// A module with default settings.
    pub(crate) fn empty(name: &str, kind: ModuleKind) -> Self {
        Self {
            name: ModuleName(name.into()),
            kind,
            boot: Boot::Auto,
            maxloop: 3,
            loop_interval: LOOP_INTERVAL,
            drain: None,
            hold: None,
            visibility: None,
            requires: Vec::new(),
            env: BTreeMap::new(),
            scripts: Scripts::default(),
            wrapper: None,
            services: Vec::new(),
            traffic: TrafficTables::default(),
            weights: BTreeMap::new(),
            other_weight: None,
            priorities: BTreeMap::new(),
            has_priorities: false,
            failback: false,
            stop_after: None,
            processes: Vec::new(),
            checks: Vec::new(),
            rules: Vec::new(),
            replicate: None,
            files: Files::default(),
        }
    }

    /// Checks that every node of a cluster at `level` can read this definition.
    ///
    /// # Errors
    /// `level_not_final`.
    pub fn ensure_supported(&self, level: FeatureLevel) -> Result<(), Problem> {
        if self.kind == ModuleKind::Mirror && level < FeatureLevel::MIRRORS {
            let fact = fact!(
                "mirror_needs_level",
                "a mirror needs feature level {needed}, but the cluster uses {level}: finish the upgrade",
                needed = FeatureLevel::MIRRORS,
                level
            );
            return Err(Problem::new("level_not_final", fact, "farmctl cluster finalize"));
        }
        self.replicate.iter().try_for_each(|replicate| replicate.ensure_supported(level))?;
        self.ensure_keys_supported(level)?;
        let needed = Visibility::LEVEL;
        if self.visibility.is_none() || level >= needed {
            return Ok(());
        }
        let fact = fact!(
            "files_key_needs_level",
            "the key `files` in {file} needs feature level {needed}, but the cluster uses {level}: finish the upgrade, or remove the key",
            file = SETTINGS,
            needed,
            level
        );
        Err(Problem::new("level_not_final", fact, "farmctl cluster finalize"))
    }

    /// Checks that this definition fits the volumes that were created for `old`.
    ///
    /// # Errors
    /// `mirror_fixed`, `level_not_final`.
    pub fn ensure_can_replace(&self, old: &Self, level: FeatureLevel) -> Result<(), Problem> {
        let both = self.replicate.as_ref().zip(old.replicate.as_ref());
        both.map_or(Ok(()), |(new, old)| new.ensure_can_replace(old, &self.name, level))
    }

    /// The systemd units that it watches, each once.
    #[must_use]
    pub fn units(&self) -> Vec<String> {
        let units = self.processes.iter().filter_map(|process| match &process.what {
            What::Unit(unit) => Some(unit.clone()),
            What::Command(..) | What::CommandRegex(..) | What::Regex(..) => None,
        });
        units.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Whether it starts, stops or watches something; otherwise it is traffic only.
    #[must_use]
    pub fn has_application(&self) -> bool {
        if self.only_watches() {
            return !self.processes.is_empty() || !self.checks.is_empty();
        }
        let mut scripts = self.files.0.keys().filter_map(|path| path.strip_prefix(BIN));
        scripts.any(|name| name != ATTRACT || !self.attracts_by_script())
    }

    /// Whether Farm calls [`ATTRACT`]. That script belongs to an address, not to an application.
    pub(crate) fn attracts_by_script(&self) -> bool {
        let mut routings = self.services.iter().filter_map(|(service, _)| service.settings.routing);
        routings.any(|routing| routing.attract == Attract::Script)
    }

    /// All rules: each process's and each check's own, in their order, then those that were written.
    #[must_use]
    pub fn all_rules(&self) -> Vec<rule::Rule> {
        let own = |name: String, action: Action| rule::Rule {
            condition: Condition::is(&name, Health::Down),
            name,
            request: action.request(),
        };
        let processes = self.processes.iter().map(|process| own(process.resource(), process.action));
        let checks = self.checks.iter().map(|check| own(check.resource(), check.action));
        let written = self.rules.iter().map(|written| rule::Rule {
            name: written.name.clone(),
            condition: written.condition.clone(),
            request: written.action.request(),
        });
        processes.chain(checks).chain(written).collect()
    }

    /// The script `name` of `bin/`.
    #[must_use]
    pub fn script(&self, name: &str) -> Option<&File> {
        self.files.0.get(&format!("{BIN}{name}"))
    }
}

fn check_name(name: &str, found: &mut Findings) {
    if !is_name(name) {
        let most = limits::NAME;
        let fact = fact!(
            "module_name_invalid",
            "{name} is not a valid module name: use 1 to {most} characters of a-z, 0-9 and -, with a letter first and no - at the end",
            name = format!("{name:?}"),
            most
        );
        found.file(WHOLE, fact, fact!("rename_directory", "rename the directory of the module"));
    }
}

/// The text of `module.toml`.
fn text(files: &Files, found: &mut Findings) -> Option<String> {
    let Some(file) = files.0.get(SETTINGS) else {
        found.file(
            SETTINGS,
            fact!("settings_missing", "the file is missing"),
            fact!("create_settings", "create it with at least: kind = \"farm\""),
        );
        return None;
    };
    // A file that is too long is reported by the check of all files.
    let bytes = Some(&file.bytes).filter(|bytes| bytes.len() <= FILE_BYTES)?;
    if let Some(line) = unreadable_line(bytes) {
        let line = u32::try_from(line).unwrap_or(u32::MAX);
        found.line(
            line,
            fact!("encoding_unknown", "the encoding of this line is unknown"),
            fact!("save_as_utf8", "save the file as UTF-8"),
        );
        return None;
    }
    Some(crate::text::text(bytes))
}
