//! Tests of the core from outside.

mod access;
mod apply;
mod assignment;
mod decider;
mod drill;
mod elector;
mod electors;
mod holder;
mod incident;
mod keys;
mod life;
mod mirror;
mod planner;
mod planted;
mod preview;
mod reconcile;
mod render;
mod restore;
mod rule;
mod served;
mod service;
mod settled;
mod standby;
mod survival;
mod transcript;
mod world;
