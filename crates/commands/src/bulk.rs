//! Dump and load of stored records, for backup and restore.

use kvorum_core::{
    BatchOp, BatchOpKind, Cursor, Dump, DumpPage, Error, Header, KeyspaceId, Load, ScanLimit, Slot,
    Want,
};

use crate::evaluate::Evaluation;
use crate::overlay::CorruptValue;
use crate::reader::Reader;

/// A page occupies the shard thread for about a millisecond.
const PAGE: ScanLimit = ScanLimit { items: 1024, bytes: 512 << 10 };

/// One page of records, expired ones included.
pub(crate) fn dump(
    reader: &mut Reader<'_>,
    keyspace: KeyspaceId,
    dump: &Dump,
) -> Result<DumpPage, CorruptValue> {
    let keyspace = if dump.pages { keyspace.pages() } else { keyspace };
    let last = *reader.slots.end();
    let page = reader.store.page(keyspace, &dump.from, last, b"", PAGE, Want::Value);
    if let Some((record, _)) = page.items.iter().find(|(_, stored)| stored.corrupt) {
        let key = (keyspace, record.slot, record.key.clone());
        return Err(CorruptValue { key, version: record.version });
    }
    let puts = page.items.iter().map(|(record, stored)| {
        let value = record.value.as_deref().unwrap_or_default();
        let kind = BatchOpKind::Put { key: &record.key, header: stored.header, value };
        BatchOp { keyspace, slot: record.slot, kind }
    });
    let batch = reader.environment.offset.to_cluster_time(puts.collect());
    let next = page.next.or_else(|| Slot::new(last.get() + 1).map(Cursor::start_of));
    Ok(DumpPage { batch, next })
}

/// Logs the records under the evaluation's version. They bypass the overlay, since nothing reads a
/// staging keyspace.
pub(crate) fn load(
    evaluation: &mut Evaluation<'_>,
    keyspace: KeyspaceId,
    load: &Load,
) -> Result<(), Error> {
    let Evaluation { overlay, slots, version, environment, .. } = evaluation;
    let savepoint = overlay.savepoint();
    for op in load.batch.ops().filter(|op| !op.keyspace.holds_history()) {
        let (kind, last) = match op.kind {
            BatchOpKind::Put { key, header, value } => {
                let expire_ms = environment.offset.to_log_time(header.expire_ms);
                let header = Header { version: *version, expire_ms, ..header };
                (BatchOpKind::Put { key, header, value }, op.slot)
            }
            BatchOpKind::Delete { key, .. } => {
                (BatchOpKind::Delete { key, version: *version, expired: false }, op.slot)
            }
            BatchOpKind::Clear { last } => (op.kind, last),
            BatchOpKind::DeleteRange { .. } => (op.kind, op.slot),
        };
        if !slots.contains(&op.slot) || !slots.contains(&last) {
            overlay.roll_back(savepoint);
            return Err(Error::invalid("a record lies outside the partition"));
        }
        let keyspace = if op.keyspace.holds_pages() { keyspace.pages() } else { keyspace };
        overlay.emit(BatchOp { keyspace, slot: op.slot, kind });
    }
    Ok(())
}
