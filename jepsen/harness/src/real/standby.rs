//! A standby module whose application records when and where it runs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use farm_lab::app::App;
use farm_lab::witness::BootTime;
use farm_lab::{Lab, Place, Status};

use super::history::Period;

/// The module, and the file in which its application reports.
pub struct Standby {
    pub app: App,
    beats: PathBuf,
}

impl Standby {
    pub fn write() -> Result<Self> {
        let app = App::small(2)?;
        let beats = app.beside("record")?.join("beats");
        // As for the other application, each reboot of a lab counts as a failure.
        app.edit("module.toml", |text| {
            text.replace("kind = \"farm\"", "kind = \"standby\"\nloop_interval = \"0s\"")
        })?;
        app.edit("bin/start_both", |text| text.replace("exec", &format!("{} &\nexec", reporter(&beats))))?;
        let bin = app.directory().join("bin");
        std::fs::rename(bin.join("start_both"), bin.join("start_prim"))?;
        Ok(Self { app, beats })
    }

    pub fn start(&self, lab: &Lab) -> Result<()> {
        self.app.apply(lab, Place::Node(1))?;
        lab.farmctl(Place::Node(1), &["module", "start", &self.app.name, "--wait"]).map(drop)
    }

    /// Runs the reporting part of the application on `node` for a second, without Farm.
    pub fn run_unsupervised(&self, lab: &Lab, node: Place) -> Result<()> {
        let name = format!("FARM_NODE={node}");
        lab.exec(node, "env", &[&name, "timeout", "1", "sh", "-c", &reporter(&self.beats)]).map(drop)
    }

    /// Whether one of `count` servers runs the application, and all others are ready to.
    pub fn is_whole(&self, status: &Status, count: usize) -> bool {
        let lives = || status.module(&self.app.name).into_iter().flat_map(|module| &module.lives);
        let ready_as = |place| lives().filter(|life| life.place == place && life.status == "ready").count();
        (ready_as("prim"), ready_as("second")) == (1, count - 1)
    }

    /// Each run of the application, from its first report to its last, in the order of the starts.
    pub fn runs(&self) -> Result<Vec<(Place, Period)>> {
        let mut runs: BTreeMap<(Place, &str), Period> = BTreeMap::new();
        let text = std::fs::read_to_string(&self.beats).context("the application never ran")?;
        for line in text.lines() {
            let [node, run, seconds] = line.split(' ').collect::<Vec<_>>()[..] else { continue };
            let at = BootTime::default() + std::time::Duration::from_secs_f64(seconds.parse()?);
            runs.entry((node.parse()?, run)).or_insert(Period { from: at, until: at }).until = at;
        }
        let mut runs: Vec<_> = runs.into_iter().map(|((node, _), period)| (node, period)).collect();
        runs.sort_by_key(|(_, period)| period.from);
        Ok(runs)
    }
}

/// A shell loop that reports to `beats`. `/proc/uptime` is the boot clock, which no fault changes.
fn reporter(beats: &Path) -> String {
    format!(
        "while read -r now _ </proc/uptime; do echo $FARM_NODE $$ $now >>{}; sleep 0.1; done",
        beats.display()
    )
}
