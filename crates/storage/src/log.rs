//! The log's layout on disk: segments of frames of records.

pub(crate) mod frame;
pub(crate) mod record;
pub(crate) mod segment;

use kvorum_core::Lsn;

/// No log comes near this, so that nothing that is added to an LSN overflows.
pub(crate) const MAX_LSN: Lsn = Lsn(1 << 60);
/// The unit of alignment in bytes: an acknowledged block is never written again.
pub(crate) const BLOCK: usize = 4096;
/// Length of a record without its key and value.
pub(crate) const RECORD_HEADER: usize = record::HEADER;
