//! Whole shards with real groups, over a store and a network in memory.

mod broker;
mod bulk;
mod control;
mod corpora;
mod forwarded_scripts;
mod gateways;
mod leaders;
mod local_lease;
mod long_requests;
mod mesh;
mod overload;
mod parking;
mod relay;
mod restore;
mod rounds;
mod rules;
mod runs;
mod scripts;
mod sessions;
mod single;
mod stats;
mod time;
mod world;
