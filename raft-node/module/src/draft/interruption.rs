//! The criterion of a service and the mode of a virtual IP cannot change in place, so such a change takes two revisions.

use std::collections::BTreeSet;

use farm_core::model::{Mode, Service, services_overlap};

use super::SettingsText;
use crate::{Definition, Files, SETTINGS};

/// The first of the two revisions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Interruption {
    /// The new files, without the services that cannot change in place.
    pub files: Files,
    /// The addresses and ports of those services.
    pub services: Vec<String>,
}

impl Interruption {
    /// `None` if one revision is enough, or if the files have errors.
    #[must_use]
    pub fn between(name: &str, old: &Files, new: &Files) -> Option<Self> {
        let [old, new] = [old, new].map(|files| Definition::parse(name, files.clone()).ok());
        let (old, Definition { services: wanted, traffic, mut files, .. }) = old.zip(new)?;
        let mut text = SettingsText::parse(files.0.get(SETTINGS)?.as_text()?)?;
        let conflicts = |(service, mode): &(Service, Mode)| {
            old.services.iter().filter(|(old, _)| old.vip == service.vip).any(|(old, old_mode)| {
                old_mode != mode
                    || (services_overlap(&old.key(), &service.key())
                        && old.settings.conflict(&service.settings).is_some())
            })
        };
        // The services of one table go together, and so do those that a virtual IP implies.
        let table = |index: usize| (traffic.services.get(index).copied(), wanted[index].0.vip);
        let gone: BTreeSet<_> =
            (0..wanted.len()).filter(|index| conflicts(&wanted[*index])).map(table).collect();
        let (removed, kept): (Vec<usize>, Vec<usize>) =
            (0..wanted.len()).partition(|index| gone.contains(&table(*index)));
        for index in gone.iter().rev().filter_map(|(index, _)| *index) {
            text.remove("service", index);
        }
        for (index, vip) in traffic.vips.iter().enumerate().rev() {
            if !kept.iter().any(|service| wanted[*service].0.vip == *vip) {
                text.remove("vip", index);
            }
        }
        files.0.get_mut(SETTINGS)?.bytes = text.as_str().into();
        let services: Vec<String> =
            removed.iter().map(|index| &wanted[*index].0).map(|s| s.vip.at(s.port)).collect();
        (!services.is_empty()).then_some(Self { files, services })
    }
}
