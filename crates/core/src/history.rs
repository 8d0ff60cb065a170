//! The records of a keyspace's [history](crate::KeyspaceId::history), one for each applied entry.
//!
//! The value is `format u8 | write batch`. Format 1 has only the operations on the keyspace and its
//! companions. Format 2 has the entry's whole batch, so that the log need not hold it twice.

use bytes::Bytes;

use crate::format::HISTORY;
use crate::{Hlc, WriteBatch};

/// The key prefix of the records.
pub const RECORD: u8 = 1;
/// The format of records that were written below feature level 5.
pub const FILTERED_FORMAT: u8 = 1;

/// The key of the record of the entry with this timestamp. Newer records sort first.
#[must_use]
pub fn record_key(stamp: Hlc) -> Bytes {
    [&[RECORD][..], &(!stamp.0).to_be_bytes()].concat().into()
}

/// The batch in a record; `None` if it is malformed or has an unknown format.
#[must_use]
pub fn decode_record(value: &Bytes) -> Option<WriteBatch> {
    HISTORY.check((*value.first()?).into()).ok()?;
    WriteBatch::decode(value.slice(1..)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BatchOpKind;

    #[test]
    fn fixtures_of_both_formats_decode() {
        for format in [1, 2] {
            let value = [&[format][..], b"\x05\x02\0\0\0\x03\0\x09\0"].concat();
            let batch = decode_record(&value.into()).unwrap();
            let kinds: Vec<_> = batch.ops().map(|op| op.kind).collect();
            assert!(matches!(kinds[..], [BatchOpKind::Clear { last }] if last.get() == 9));
        }
        assert!(decode_record(&Bytes::from_static(&[3])).is_none());
    }
}
