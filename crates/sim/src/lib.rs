//! Deterministic simulation of the real shards, groups and stores.
//!
//! Everything a node does between two disk calls or two messages is the code that runs in
//! production; what surrounds it is simulated: time, the network, the disks, crashes, pauses and
//! clocks. One seed decides everything, so a run that fails can be replayed.
//!
//! This crate is a second runtime of the driver beside `node`; nothing depends on it.

pub mod checkers;
mod clients;
pub mod corruption;
mod coverage;
mod feed;
mod gateway;
pub mod history;
mod host;
mod journal;
pub mod mutations;
mod nemesis;
mod network;
mod node;
mod operator;
mod property;
mod recovery;
pub mod regions;
mod resp;
pub mod rng;
pub mod scenarios;
mod script;
mod seed;
pub mod settings;
mod stopwatch;
mod strong;
mod table;
pub mod trace;
mod values;
mod world;

pub use coverage::Coverage;
pub use seed::{has_regions, run_seed};
pub use world::Outcome;
