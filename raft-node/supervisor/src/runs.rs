//! How long scripts took, and how they ended, since this daemon began.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use farm_core::life::Script;
use farm_core::model::ModuleName;
use farm_telemetry::histogram::Histogram;

/// Bounds in seconds: a script that starts a service takes a fraction of one, a migration takes minutes.
const BOUNDS: [f64; 8] = [0.1, 0.3, 1.0, 3.0, 10.0, 30.0, 100.0, 300.0];

/// Which runs are counted together.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct RunLabels {
    /// The module.
    pub module: String,
    /// The script: one of a handful.
    pub script: &'static str,
    /// Whether it ended with 0, in time.
    pub ok: bool,
}

/// All runs of this node.
#[derive(Debug, Default)]
pub struct Runs(Mutex<BTreeMap<RunLabels, Histogram>>);

impl Runs {
    /// There is such a module. Its counts begin at 0, because an alert on their increase sees no first failure otherwise.
    pub fn begin(&self, module: &ModuleName) {
        let mut runs = self.lock();
        for (script, ok) in Script::ALL.into_iter().flat_map(|script| [(script, false), (script, true)]) {
            let of = RunLabels { module: module.0.clone(), script: script.name(), ok };
            runs.entry(of).or_insert_with(|| Histogram::new(&BOUNDS));
        }
    }

    /// One more.
    pub fn add(&self, of: RunLabels, took: Duration) {
        self.lock().entry(of).or_insert_with(|| Histogram::new(&BOUNDS)).add(took);
    }

    /// The module is no more.
    pub fn forget(&self, module: &ModuleName) {
        self.lock().retain(|of, _| of.module != module.0);
    }

    /// All there were.
    #[must_use]
    pub fn read(&self) -> Vec<(RunLabels, Histogram)> {
        self.lock().iter().map(|(of, histogram)| (of.clone(), histogram.clone())).collect()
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
        runs.begin(&shop);
        assert_eq!(runs.read().len(), 2 * Script::ALL.len());
        assert!(runs.read().iter().all(|(_, histogram)| histogram.count() == 0));
        let of = |module: &str, ok| RunLabels { module: module.into(), script: "start_both", ok };
        runs.add(of("shop", true), Duration::from_secs(2));
        runs.add(of("shop", true), Duration::from_secs(2));
        runs.add(of("shop", false), Duration::from_secs(2));
        runs.add(of("other", true), Duration::ZERO);
        runs.forget(&ModuleName("other".into()));
        runs.begin(&shop);
        let counts = runs.read().into_iter().map(|(of, histogram)| (of, histogram.count()));
        let counts: Vec<_> = counts.filter(|(_, count)| *count > 0).collect();
        assert_eq!(counts, [(of("shop", false), 1), (of("shop", true), 2)]);
        runs.forget(&shop);
        assert!(runs.read().is_empty());
    }
}
