//! The tasks of an operator, as `docs/operate` describes them.

pub mod backup;
pub mod certificates;
pub mod collect;
pub mod doctor;
pub mod drill;
pub mod firewall;
pub mod notify;
pub mod recover;
pub mod restore;
