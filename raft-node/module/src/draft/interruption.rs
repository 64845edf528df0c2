//! The criterion of a service and the mode of a virtual IP cannot change in place, so such a change takes two revisions.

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
        let (old, Definition { services: wanted, mut files, .. }) = old.zip(new)?;
        let mut text = SettingsText::parse(files.0.get(SETTINGS)?.as_text()?)?;
        let mut services = Vec::new();
        for (index, (service, mode)) in wanted.iter().enumerate().rev() {
            let mut same_vip = old.services.iter().filter(|(old, _)| old.vip == service.vip);
            if same_vip
                .any(|(old, old_mode)| old_mode != mode || (old.key() == service.key() && old != service))
            {
                text.remove("service", index);
                services.insert(0, service.vip.at(service.port).to_string());
            }
        }
        files.0.get_mut(SETTINGS)?.bytes = text.as_str().into();
        // The only possible errors are now the virtual IPs that have lost their last service.
        for unused in Definition::parse(name, files.clone()).err().into_iter().flatten().rev() {
            let index =
                text.list("vip").iter().position(|vip| text.line(&vip.key("address")) >= unused.line)?;
            text.remove("vip", index);
        }
        files.0.get_mut(SETTINGS)?.bytes = text.as_str().into();
        (!services.is_empty()).then_some(Self { files, services })
    }
}
