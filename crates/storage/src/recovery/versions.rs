//! The check of record format versions between recovery and the first write.

use std::ops::ControlFlow;

use kvorum_core::format::UnknownFormat;
use kvorum_core::{Cursor, KeyspaceId, SLOTS, Slot};

use super::Recovered;
use crate::index::Entry;
use crate::log::record::RecordRef;
use crate::log::{self, segment};
use crate::options::CheckFormat;

impl Recovered {
    /// Checks every record of the local keyspaces. Corrupt ones are left to their readers.
    pub(crate) fn check_formats(&self, check: CheckFormat) -> Result<(), UnknownFormat> {
        let first = Cursor::start_of(Slot::default());
        let last = Slot::new(SLOTS - 1).unwrap_or_default();
        let mut buffer = Vec::new();
        for keyspace in [KeyspaceId::LOCAL, KeyspaceId::QUARANTINE, KeyspaceId::RAFT] {
            let mut result = Ok(());
            self.index.walk(keyspace, &first, last, b"", |_, key, entry| {
                if let Some(value) = self.value(key, entry, &mut buffer) {
                    result = check(keyspace, key, value);
                }
                if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
            result?;
        }
        Ok(())
    }

    fn value<'a>(&'a self, key: &[u8], entry: &Entry, buffer: &'a mut Vec<u8>) -> Option<&'a [u8]> {
        let address = entry.address();
        let len = entry.stored_len(key.len());
        let segment = self.segments.get(&address.segment).filter(|_| !entry.corrupt())?;
        let bytes = match &segment.file {
            Some(file) => {
                buffer.resize(len, 0);
                file.read_at(buffer, address.offset.into()).ok()?;
                log::verify(buffer, &segment.incarnation).then_some(buffer.as_slice())?
            }
            // The new segment is not written yet.
            None => self.carried.get((address.offset as usize).checked_sub(segment::DATA)?..)?,
        };
        let record = RecordRef::decode(bytes.get(..len)?, segment.incarnation.seed)?;
        (record.key == key).then_some(record.value)
    }
}
