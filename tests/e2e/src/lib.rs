//! The harness of the end-to-end tests and the benchmarks: real processes, sockets and disks.
//!
//! A [`Cluster`] starts `kvorum server` processes on ports and directories of its own, kills,
//! pauses and restarts them, and ends them with itself, also when a test panics. What a test says
//! to them goes through small clients that belong to the tests alone ([`resp`], [`http`]) or
//! through the real one (`Rpc`). A [`Load`] writes while things go wrong and keeps a ledger of
//! what it was told; [`Ledger::verify`] holds every node to it.
//!
//! Disks and networks of their own fail as those of machines do ([`LoopDisk`], [`Tmpfs`],
//! [`Network`]), and memory runs out ([`MemoryGroup`]).
//!
//! Not in here: anything that reads a node's files, but for damaging them.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stderr,
    clippy::unwrap_used,
    reason = "the caller is a test: a panic that says what failed is all it needs"
)]

mod binary;
mod cluster;
mod corruption;
mod dev;
pub mod http;
mod layout;
mod ledger;
mod load;
mod loop_disk;
mod memory;
mod network;
mod node;
mod poll;
mod ports;
mod process;
mod pulse;
pub mod resp;
#[cfg(feature = "grpc")]
mod rpc;
mod tmpfs;

pub use binary::{exec, kvorum, run, run_with};
pub use cluster::{Cluster, Plan};
pub use corruption::{Damage, checkpoint, flip_anywhere, has_parity, occurrences, oldest_segment};
pub use dev::{Dev, DevNode};
pub use layout::{Layout, on_both_layouts};
pub use ledger::{Ledger, Reader};
pub use load::Load;
pub use loop_disk::LoopDisk;
pub use memory::MemoryGroup;
pub use network::{Network, address as host_address};
pub use node::{Node, Refusal};
pub use poll::{PATIENCE, until, within};
pub use ports::{NodePorts, PortBlock};
pub use process::{Process, is_running};
pub use pulse::{Pulse, Tally};
#[cfg(feature = "grpc")]
pub use rpc::{Rpc, chunk_hash, increment_named};
pub use tmpfs::Tmpfs;
