//! Finds out whether an older release has used the data directory, so that only a new cluster raises its
//! feature level by itself.
//!
//! Each start records a format version (u8), its start number (u32) and the feature level that all starts
//! so far have supported (u16). Older releases ignore the record, so a start of theirs leaves a gap.

use bytes::{Buf, BufMut, BytesMut};
use kvorum_core::format::ORIGIN;
use kvorum_driver::local;
use kvorum_storage::{Recovery, Store};

const KEY: &[u8] = b"origin";

/// The highest feature level that every process on this directory has supported; zero if one is unknown.
/// This one supports `highest`. Nothing is recorded once the cluster, at `reached`, has that level.
///
/// Earlier starts do not count for a directory that `is_new` to any cluster. They may have failed before
/// they got here, and have left nothing that an older release could go back to.
pub(super) fn record_start(
    recovery: &Recovery,
    store: &mut Store,
    is_new: bool,
    highest: u16,
    reached: u16,
) -> u16 {
    let level = if is_new { highest } else { earlier(recovery, store).unwrap_or(0).min(highest) };
    if reached < level {
        let mut record = BytesMut::new();
        record.put_u8(ORIGIN.current);
        record.put_u32_le(recovery.start);
        record.put_u16_le(level);
        if let Err(refused) = local::put(store, KEY, record.freeze()) {
            tracing::warn!("the release of this start was not recorded: {refused}");
        }
    }
    level
}

/// The level that the previous start has recorded.
fn earlier(recovery: &Recovery, store: &mut Store) -> Option<u16> {
    let mut record = local::get(store, KEY).ok()??;
    ORIGIN.check(record.try_get_u8().ok()?.into()).ok()?;
    let start = record.try_get_u32_le().ok()?;
    record.try_get_u16_le().ok().filter(|_| start.checked_add(1) == Some(recovery.start))
}
