//! The Raft log and the replica's persistent state.
//!
//! Both are ordinary records of the node's store ([`keys`]), so they share its checkpoints,
//! compaction, checksums and recovery. [`Log`] mirrors them in memory and produces the changes,
//! which [`LogWriter`] commits in order.

mod clock;
mod compaction;
mod entry;
mod keys;
mod lineage;
mod payload;
mod retained;
mod state;
mod storage;
mod writer;

pub(crate) use self::compaction::compact;
pub(crate) use self::entry::{Position, check_entry, get_entry, put_entry, put_entry_header};
pub(crate) use self::keys::{LogKeys, PAGE};
pub(crate) use self::lineage::{Ancestor, Lineage, Milestone};
pub(crate) use self::payload::Payload;
pub(crate) use self::retained::{create_retaining, first_retained, last_stored};
pub(crate) use self::state::{State, get_members, get_ordinal, is_valid_conf, put_members};
pub(crate) use self::storage::Log;
pub(crate) use self::writer::LogWriter;
