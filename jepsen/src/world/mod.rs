//! The environments in which a cluster runs under faults.

pub mod sim;
