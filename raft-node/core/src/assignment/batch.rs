//! Applies the step of one log entry atomically to many buckets of many modules.

use std::collections::{BTreeMap, BTreeSet};

use super::{At, Misstep, Step};
use crate::command::Transfer;
use crate::id::NodeId;
use crate::model::{BucketSet, BucketState, Module, ModuleName};
use crate::{Fact, fact};

type Modules = BTreeMap<ModuleName, Module>;

/// Why a batch does not apply.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{}", self.to_fact())]
pub enum BatchError {
    /// No such module.
    NoModule(ModuleName),
    /// A bucket is outside the module's range.
    NoBucket {
        /// The module.
        module: ModuleName,
        /// The number given.
        bucket: usize,
    },
    /// A bucket is named twice.
    Twice {
        /// The module.
        module: ModuleName,
        /// The bucket.
        bucket: usize,
    },
    /// A bucket cannot take the step.
    Misstep {
        /// The module.
        module: ModuleName,
        /// The bucket.
        bucket: usize,
        /// Why.
        misstep: Misstep,
    },
}

impl BatchError {
    /// The message, with its code and values.
    #[must_use]
    pub fn to_fact(&self) -> Fact {
        match self {
            Self::NoModule(name) => fact!("unknown_module", "there is no module {name}", name),
            Self::NoBucket { module, bucket } => {
                fact!("unknown_bucket", "module {module} has no bucket {bucket}", module, bucket)
            }
            Self::Twice { module, bucket } => fact!(
                "bucket_named_twice",
                "bucket {bucket} of module {module} is named twice",
                bucket,
                module
            ),
            Self::Misstep { module, bucket, misstep } => fact!(
                "bucket_misstep",
                "bucket {bucket} of module {module}: {misstep}",
                bucket,
                module,
                misstep
            ),
        }
    }
}

/// New states of buckets, collected before any is written.
#[derive(Default, Debug)]
pub struct Batch {
    changed: BTreeMap<ModuleName, BTreeMap<usize, BucketState>>,
}

impl Batch {
    /// Adds `step` for `buckets` of `module`.
    ///
    /// # Errors
    /// [`BatchError`]; `modules` is not touched in any case.
    pub fn add(
        &mut self,
        modules: &Modules,
        module: &ModuleName,
        buckets: &BucketSet,
        step: Step<'_>,
        at: At,
    ) -> Result<(), BatchError> {
        let assignment = &modules.get(module).ok_or_else(|| BatchError::NoModule(module.clone()))?.assignment;
        let changed = self.changed.entry(module.clone()).or_default();
        for bucket in buckets.iter() {
            let state = assignment
                .get(bucket)
                .ok_or_else(|| BatchError::NoBucket { module: module.clone(), bucket })?
                .step(step, at)
                .map_err(|misstep| BatchError::Misstep { module: module.clone(), bucket, misstep })?;
            if changed.insert(bucket, state).is_some() {
                return Err(BatchError::Twice { module: module.clone(), bucket });
            }
        }
        Ok(())
    }

    /// How many buckets change.
    #[must_use]
    pub fn len(&self) -> usize {
        self.changed.values().map(BTreeMap::len).sum()
    }

    /// Whether nothing changes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Writes the new states.
    pub fn write(self, modules: &mut Modules) {
        for (name, changed) in self.changed {
            let module = modules.get_mut(&name).expect("add() found the module");
            for (bucket, state) in changed {
                module.assignment[bucket] = state;
            }
        }
    }
}

/// The nodes that lose buckets by a Move of `transfers`, in ascending order. Unknown modules and buckets are ignored.
#[must_use]
pub fn batch_losers(modules: &Modules, transfers: &[Transfer]) -> BTreeSet<NodeId> {
    let of = |t: &Transfer| -> BTreeSet<NodeId> {
        let Some(module) = modules.get(&t.module) else { return BTreeSet::new() };
        t.buckets.iter().filter_map(|b| module.assignment.get(b)?.loser()).collect()
    };
    transfers.iter().flat_map(of).collect()
}
