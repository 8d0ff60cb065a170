//! Finds the keys that point into a segment, by an incremental table scan on the background thread.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::{KeyspaceId, Slot};

use super::row::{BEGIN, END};
use super::{Verified, leaf};

/// How many leaves are read in one piece: about a hundred thousand keys.
const PIECE: usize = 4096;

/// A search in flight.
pub(crate) struct Search {
    engine: Arc<Verified>,
    segment: u32,
    /// The row key of the place to go on from; nothing at the end.
    next: Option<Vec<u8>>,
    found: Vec<(KeyspaceId, Slot, Bytes)>,
}

impl Search {
    pub(super) fn new(engine: Arc<Verified>, segment: u32) -> Search {
        Search { engine, segment, next: Some(BEGIN.to_vec()), found: Vec::new() }
    }

    /// Reads the next piece.
    ///
    /// # Errors
    /// An engine error, or corruption.
    pub(crate) fn run(&mut self) -> io::Result<()> {
        let Some(from) = self.next.take() else { return Ok(()) };
        let mut left = PIECE;
        leaf::each(&*self.engine, &from, |to, leaf| {
            for (((keyspace, slot), key), entry) in leaf.entries() {
                if entry.address().segment == self.segment {
                    self.found.push((keyspace, slot, Bytes::copy_from_slice(key)));
                }
            }
            left -= 1;
            if left > 0 {
                return ControlFlow::Continue(());
            }
            self.next = (to != END).then(|| to.to_vec());
            ControlFlow::Break(())
        })
    }

    /// The keys that pointed to the segment when they were read, once all were; else the search, to
    /// be gone on with.
    pub(crate) fn finish(self) -> Result<Vec<(KeyspaceId, Slot, Bytes)>, Search> {
        if self.next.is_none() { Ok(self.found) } else { Err(self) }
    }
}
