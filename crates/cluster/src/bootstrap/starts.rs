//! The starts of this node that some member has not compared with its watermark yet.
//!
//! An old disk image that runs for a while without meeting a witness outgrows the witness's watermark:
//! its start number and its LSN both pass it. What the earlier starts recovered still shows the loss.

use bytes::BytesMut;
use kvorum_core::codec::{DecodeError, Reader, put_list};

use super::hello::{Watermark, put_watermark, take_watermark};

/// The most starts that are kept.
const MAX_STARTS: usize = 32;

/// Each start's process, with the LSN that it recovered as its durable LSN. Oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Starts {
    starts: Vec<Watermark>,
    /// Every member has been met, so the next process needs none of them.
    checked: bool,
}

impl Starts {
    /// Adds this process, once. Returns whether that must be persisted.
    pub(super) fn record(&mut self, start: Watermark) -> bool {
        if self.checked || self.starts.last().is_some_and(|last| last.nonce == start.nonce) {
            return false;
        }
        if self.starts.len() >= MAX_STARTS {
            // A crash loop must not push out the start that followed the rollback.
            self.starts.remove(MAX_STARTS / 2);
        }
        self.starts.push(start);
        true
    }

    /// Stops persisting the starts. Returns whether that changes the record.
    pub(super) fn mark_checked(&mut self) -> bool {
        !std::mem::replace(&mut self.checked, true) && !self.starts.is_empty()
    }

    /// Forgets the starts from before a finished rebuild.
    pub(super) fn clear(&mut self) {
        self.starts.clear();
    }

    /// The starts that must have recovered everything up to a watermark.
    pub(super) fn since(&self, known: Watermark) -> impl Iterator<Item = &Watermark> {
        self.starts.iter().filter(move |own| own.log_id == known.log_id && own.start >= known.start)
    }

    pub(super) fn has_other_than(&self, nonce: u64) -> bool {
        self.starts.iter().any(|start| start.nonce != nonce)
    }

    pub(super) const fn needs_persisting(&self) -> bool {
        !self.checked && !self.starts.is_empty()
    }

    pub(super) fn encode(&self, out: &mut BytesMut) {
        put_list(out, &self.starts, put_watermark);
    }

    pub(super) fn decode(reader: &mut Reader) -> Result<Starts, DecodeError> {
        Ok(Starts { starts: reader.list(take_watermark)?, checked: false })
    }
}
