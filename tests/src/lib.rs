//! Shared code of the end-to-end tests: a farm in a lab, load with a packet observer, and connections with verified
//! data.
#![forbid(unsafe_code)]

pub mod browser;
pub mod builds;
pub mod chat;
pub mod container;
pub mod download;
pub mod events;
pub mod farm;
pub mod fault;
pub mod foreign;
pub mod inner;
pub mod load;
pub mod manual;
pub mod mirror;
pub mod planted;
pub mod slow_nft;
pub mod split;
pub mod talk;
pub mod threads;
pub mod transfer;
pub mod vlan;
pub mod web;
