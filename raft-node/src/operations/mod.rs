//! The tasks of an operator, as `docs/operate` describes them.

pub mod backup;
pub mod certificates;
pub mod collect;
pub mod console;
pub mod doctor;
pub mod drill;
pub mod firewall;
pub mod mirrors;
pub mod notify;
pub mod recover;
pub mod restore;
pub mod rolling;
mod routed;
