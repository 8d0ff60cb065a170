//! The turn of a node without its I/O. The server and the simulator run this same code.
//!
//! A [`Driver`] owns the store, the shard, the backlog of input and the decisions of bootstrap.
//! Its *runtime* owns sockets, threads and clocks, or simulates them, and runs each turn like this:
//!
//! 1. It hands over what has arrived: [`Driver::push_frame`], [`Driver::push_request`], changes of
//!    links and completed disk jobs.
//! 2. It calls [`Driver::next_request`] until that returns nothing, and [submits](Driver::submit) each
//!    request under a ticket. The driver decides the order, and how much fits into this turn.
//! 3. It calls [`Driver::end_of_turn`], and carries out the [outputs](Driver::take_outputs).
//! 4. It starts the disk jobs of [`Driver::maintain`] and [`Driver::seal`]. They may complete in any
//!    later turn.
//! 5. Unless the driver [has work](Driver::has_work), it sleeps until input arrives or the
//!    [next deadline](Driver::next_deadline).
//!
//! The runtime exchanges Hellos between turns, so it keeps the [`BootstrapState`] and lends it to the
//! driver. It calls [`Driver::advance_bootstrap`] whenever that state or the time has moved on.

mod backlog;
mod bootstrap;
mod capacity;
mod config;
mod driver;
mod group_commit;
pub mod local;
mod proofs;
mod records;
mod startup;
mod write_rounds;

pub use backlog::{Caller, QueuedRequest, ReceivedFrame, weight};
pub use bootstrap::{Awaited, BootstrapState, Findings, Step, StopReason, counts_as_asked};
pub use capacity::index_headroom;
pub use config::{Config, Mutation};
pub use driver::{Driver, Progress, Rebuild, SealedFrame, Synced};
pub use group_commit::SyncTime;
pub use records::Occasion;
pub use startup::{StartError, Stored};
