//! Tests of a whole Raft group in a seeded simulation.

mod blocking;
mod cluster;
mod collections;
mod corruption;
mod dedup;
mod evaluation;
mod golden;
mod histories;
mod hostile;
mod idle;
mod leadership;
mod leases;
mod legacy;
mod linear;
mod log_time;
mod moves;
mod recovery;
mod replacement;
mod scripts;
mod snapshots;
mod space;
mod splits;
mod throttle;
mod transactions;
mod world;
