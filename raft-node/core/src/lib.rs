//! The pure core of Farm.
//!
//! Every state machine here is a plain value: it takes an input and the time, and returns effects. It uses no clock,
//! socket, file, thread or randomness, so a simulation or a model checker can run the production code.
#![forbid(unsafe_code)]

/// Whether a bug of [`planted`] is active; always false, and no code, without the feature.
#[cfg(feature = "planted")]
macro_rules! planted {
    ($bug:ident) => {
        $crate::planted::is_planted($crate::planted::Bug::$bug)
    };
}
#[cfg(not(feature = "planted"))]
macro_rules! planted {
    ($bug:ident) => {
        false
    };
}

pub mod access;
pub mod apply;
pub mod assignment;
pub mod chronicle;
pub mod code;
pub mod command;
pub mod condition;
pub mod connections;
pub mod controller;
pub mod drill;
pub mod electors;
pub mod event;
pub mod fact;
pub mod id;
pub mod incident;
pub mod keyring;
pub mod lease;
pub mod life;
pub mod limits;
pub mod mirror;
pub mod model;
pub mod notice;
pub mod observation;
mod obstacle;
pub mod outage;
pub mod planner;
#[cfg(feature = "planted")]
pub mod planted;
pub mod preview;
mod problem;
pub mod reach;
pub mod resource;
pub mod restart;
pub mod rolling;
pub mod routed;
pub mod rule;
pub mod run;
pub mod service;
pub mod standby;
pub mod state;
pub mod survival;
pub mod table;
pub mod tiebreak;
pub mod time;

pub use fact::Fact;
pub use problem::Problem;
mod vip_link;
