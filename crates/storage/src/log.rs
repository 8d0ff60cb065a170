//! The log's layout on disk: segments of frames of records.

pub(crate) mod batch;
pub(crate) mod durable_lsn;
pub(crate) mod frame;
pub(crate) mod live_bitmap;
mod outline;
pub(crate) mod record;
pub(crate) mod repair;
pub(crate) mod segment;

use kvorum_core::Lsn;

use crate::encryption::Incarnation;
use record::RecordRef;

/// No log comes near this, so that nothing that is added to an LSN overflows.
pub(crate) const MAX_LSN: Lsn = Lsn(1 << 60);
/// The unit of alignment in bytes: an acknowledged block is never written again.
pub(crate) const BLOCK: usize = 4096;
/// Length of a record without its key and value.
pub(crate) const RECORD_HEADER: usize = record::HEADER;

/// The address of a record in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Address {
    /// Zero for nowhere: the record is lost.
    pub(crate) segment: u32,
    pub(crate) offset: u32,
}

impl Address {
    pub(crate) const NOWHERE: Address = Address { segment: 0, offset: 0 };

    /// The address `len` bytes further on.
    pub(crate) fn after(self, len: usize) -> Address {
        Address {
            offset: self.offset.saturating_add(u32::try_from(len).unwrap_or(u32::MAX)),
            ..self
        }
    }
}

/// Whether the record at the front of `bytes` is intact, if necessary after correcting one bit.
#[inline]
pub(crate) fn verify(bytes: &mut [u8], incarnation: &Incarnation) -> bool {
    RecordRef::decode(bytes, incarnation.seed).is_some()
        || incarnation.corrected.note(RecordRef::correct(bytes, incarnation.seed))
}
