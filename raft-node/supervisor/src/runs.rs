//! Durations and results of script runs since the daemon started.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use farm_core::life::Script;
use farm_core::model::{ModuleKind, ModuleName};
use farm_telemetry::histogram::Histogram;

/// Bounds in seconds: a script that starts a service takes a fraction of one, a migration takes minutes.
const BOUNDS: [f64; 8] = [0.1, 0.3, 1.0, 3.0, 10.0, 30.0, 100.0, 300.0];

/// The labels of one histogram.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct RunLabels {
    /// The module.
    pub module: String,
    /// The name of the script, from a small fixed set.
    pub script: &'static str,
    /// Whether it exited with 0 before its timeout.
    pub ok: bool,
}

/// All runs of this node.
#[derive(Debug, Default)]
pub struct Runs(Mutex<BTreeMap<RunLabels, Histogram>>);

impl Runs {
    /// Registers a module. Its counts start at 0, because an alert on their increase would otherwise miss the first failure.
    pub fn begin(&self, module: &ModuleName, kind: ModuleKind) {
        let mut runs = self.lock();
        for (script, ok) in Script::of(kind).iter().flat_map(|script| [(script, false), (script, true)]) {
            let labels = RunLabels { module: module.0.clone(), script: script.name(), ok };
            runs.entry(labels).or_insert_with(|| Histogram::new(&BOUNDS));
        }
    }

    /// Records a run.
    pub fn add(&self, labels: RunLabels, took: Duration) {
        self.lock().entry(labels).or_insert_with(|| Histogram::new(&BOUNDS)).add(took);
    }

    /// Drops the histograms of a removed module.
    pub fn forget(&self, module: &ModuleName) {
        self.lock().retain(|labels, _| labels.module != module.0);
    }

    /// Returns a copy of all histograms.
    #[must_use]
    pub fn read(&self) -> Vec<(RunLabels, Histogram)> {
        self.lock().iter().map(|(labels, histogram)| (labels.clone(), histogram.clone())).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<RunLabels, Histogram>> {
        // A panic elsewhere costs one count at most.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_are_counted_by_script_and_result_until_the_module_goes() {
        let runs = Runs::default();
        let shop = ModuleName("shop".into());
        runs.begin(&shop, ModuleKind::Farm);
        assert_eq!(runs.read().len(), 2 * Script::of(ModuleKind::Farm).len());
        assert!(runs.read().iter().all(|(_, histogram)| histogram.count() == 0));
        let labels = |module: &str, ok| RunLabels { module: module.into(), script: "start_both", ok };
        runs.add(labels("shop", true), Duration::from_secs(2));
        runs.add(labels("shop", true), Duration::from_secs(2));
        runs.add(labels("shop", false), Duration::from_secs(2));
        runs.add(labels("other", true), Duration::ZERO);
        runs.forget(&ModuleName("other".into()));
        runs.begin(&shop, ModuleKind::Farm);
        let counts = runs.read().into_iter().map(|(labels, histogram)| (labels, histogram.count()));
        let counts: Vec<_> = counts.filter(|(_, count)| *count > 0).collect();
        assert_eq!(counts, [(labels("shop", false), 1), (labels("shop", true), 2)]);
        runs.forget(&shop);
        assert!(runs.read().is_empty());
    }
}
