//! The end-to-end tests: what users see when real processes run, die and come back.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stderr,
    clippy::unwrap_used,
    reason = "all of this is tests, also the functions that are called by several"
)]

mod acl;
mod administration;
mod advice;
mod backup;
mod bad_input;
mod bench;
mod client_memory;
mod client_routing;
mod client_scripts;
mod clocks;
mod cold_reads;
mod collections;
mod console;
mod containers;
mod convergence;
mod corruption;
mod crashes;
mod defaults;
mod dev;
mod differential;
mod displacement;
mod encryption;
mod engines;
mod faults;
mod full_disks;
mod gateways;
mod gossip;
mod health;
mod hot_keys;
mod idempotency;
mod identity;
mod idle_keyspaces;
mod init;
mod io_threads;
mod job_queues;
mod key_types;
mod keyspaces;
mod large_requests;
mod large_values;
mod layouts;
mod leaders;
mod libraries;
mod linearizability;
mod logged_bytes;
mod membership;
mod migrate;
mod move_key;
mod notifications;
mod old_images;
mod partial_faults;
mod partitions;
mod permissions;
mod pipeline_order;
mod pipelines;
mod protocols;
mod pubsub;
mod redis_clients;
mod redis_features;
mod reference;
mod refusals;
mod regions;
mod release;
mod repair;
mod reshaping;
mod security;
mod settings;
mod space;
mod staging;
mod strong_commands;
mod suspension;
mod terminal;
mod tls;
mod transactions;
mod users;
mod users_online;
mod watch;
mod web_api;
mod wide_area;
