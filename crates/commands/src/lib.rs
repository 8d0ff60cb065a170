//! Command semantics of strong keyspaces: the state machine that Raft replicates.
//!
//! [`StateMachine::apply`] executes a write, [`StateMachine::commit`] hands the buffered changes to
//! the store, and a [`Reader`] answers reads from there. This crate has no log, peers or leader,
//! and does not encode or deduplicate commands.
//!
//! **Invariant:** a result depends only on the stored data, the [`Operation`] and its
//! [`ApplyContext`], never on a clock, a random number or a limit that could differ between replicas.

mod action;
mod decimal;
mod machine;
mod reader;

pub use machine::{ApplyContext, CorruptValue, FullKey, Operation, StateMachine, command_version};
pub use reader::{ReadError, Reader};
