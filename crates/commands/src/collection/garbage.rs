//! Deletion in constant time: a marker hands a collection's pages to the leader's expiry sweep.
//!
//! A marker is an empty, already expired record with the key `0 | id` in the companion keyspace.
//! That of a paged string is [retained](is_retained) while watchers may still ask for its pages.
//!
//! If the collection's metadata is unreadable, its id is unknown. An *audit marker* with the key
//! `0 | timestamp | ordinal | 255` then asks the sweep to find the pages of the slot that have no owner.

use bytes::Bytes;
use kvorum_core::format::COLLECTION;
use kvorum_core::{Cursor, Header, Intent, NotifyEvent, Record, Store, ValueType, Version};

use super::PagedString;
use super::pages::{ID_BYTES, KEY_BYTES, PAGE, Pages};
use super::timer::{cancel_timer, is_timer, timer_key};
use super::unlinked::is_unlink_marker;
use crate::action::Value;
use crate::overlay::{FullKey, Overlay};

/// The key prefix of the markers.
pub const GARBAGE: &[u8] = &[0];

/// The tag of a marker whose expiry time is just after the last event that needs its pages.
const RETAINED: u32 = 1;

/// The key prefix of the pages that a marker stands for; `None` for an unlink marker or a timer.
#[must_use]
pub fn pages_of_garbage(marker: &[u8]) -> Option<Bytes> {
    let id =
        marker.strip_prefix(GARBAGE).filter(|_| !is_unlink_marker(marker) && !is_timer(marker))?;
    Some([PAGE, id].concat().into())
}

/// Whether a history that reaches back to this log time has an event that needs a marker's pages.
#[must_use]
pub const fn is_retained(marker: &Record, floor_ms: u64) -> bool {
    marker.keyspace.holds_pages() && marker.tag == RETAINED && floor_ms < marker.expire_ms
}

/// The record of a marker.
pub(super) fn marker(version: Version, bytes: Bytes) -> Value {
    let mut marker = Value::new(version, ValueType::STRING, bytes);
    marker.header.expire_ms = 1;
    marker
}

/// For an audit marker, the end of the keys of the pages that were created before it.
#[must_use]
pub fn audited_pages(marker: &[u8]) -> Option<Bytes> {
    let id = marker.strip_prefix(GARBAGE).filter(|id| id.len() == ID_BYTES + 1)?;
    let stamp = u64::from_be_bytes(*id.first_chunk()?);
    Some([PAGE, &stamp.saturating_add(1).to_be_bytes()].concat().into())
}

/// The key prefix that a page shares with the others of its collection.
#[must_use]
pub fn page_prefix(page: &[u8]) -> Option<Bytes> {
    page.get(..PAGE.len() + ID_BYTES).filter(|_| page.starts_with(PAGE)).map(Bytes::copy_from_slice)
}

/// The key prefix of the pages of a collection, from its metadata.
#[must_use]
pub fn pages_of_collection(metadata: &[u8]) -> Option<Bytes> {
    let (&format, rest) = metadata.split_first()?;
    COLLECTION.check(format.into()).ok()?;
    Some([PAGE, rest.get(..ID_BYTES)?].concat().into())
}

/// Deletes a key that the sweep has found, if that is still due: an expired value, a page under a
/// marker, or a marker without pages.
pub fn expire(overlay: &mut Overlay, store: &mut dyn Store, key: FullKey, version: Version) {
    let Some(old) = overlay.header(store, &key) else { return };
    let is_due = match pages_of_garbage(&key.2) {
        _ if !key.0.holds_pages() => !old.live_at(version.hlc.wall_ms()),
        Some(prefix) => {
            let from = Cursor { slot: key.1, key: prefix.clone() };
            let (pages, next) = overlay.list(store, key.0, (&from, key.1), &prefix);
            pages.is_empty() && next.is_none()
        }
        None => true,
    };
    if !is_due {
        return;
    }
    if key.0.holds_pages() && key.2.len() == KEY_BYTES && key.2.starts_with(PAGE) {
        let delta = (key.0, key.1, [&key.2[..], &[0]].concat().into());
        if let Some(old) = overlay.header(store, &delta) {
            overlay.delete(delta, &old, version);
        }
    }
    delete(overlay, store, key, &old, version);
}

/// Deletes a key to make room, unless it has changed since it was `chosen`.
pub fn evict(
    overlay: &mut Overlay,
    store: &mut dyn Store,
    key: FullKey,
    chosen: Version,
    version: Version,
) {
    let Some(old) = overlay.header(store, &key).filter(|old| old.version == chosen) else { return };
    delete(overlay, store, key, &old, version);
    if old.live_at(version.hlc.wall_ms()) {
        overlay.relabel_notification(NotifyEvent::Evicted);
        overlay.note_eviction();
    }
}

/// Deletes a key of any type.
pub(crate) fn delete(
    overlay: &mut Overlay,
    store: &mut dyn Store,
    key: FullKey,
    old: &Header,
    version: Version,
) {
    let is_live = old.live_at(version.hlc.wall_ms());
    overlay.notify(&key, if is_live { NotifyEvent::Del } else { NotifyEvent::Expired });
    if is_live {
        overlay.note_removal();
    }
    discard(overlay, store, &key, old, version);
    overlay.delete(key, old, version);
}

/// Prepares for a new value under a key. An old one that has expired is deleted first, so that
/// watchers learn of its expiry.
pub(crate) fn replace(
    overlay: &mut Overlay,
    store: &mut dyn Store,
    key: &FullKey,
    old: &Header,
    version: Version,
) {
    if old.live_at(version.hlc.wall_ms()) {
        discard(overlay, store, key, old, version);
    } else {
        delete(overlay, store, key.clone(), old, version);
    }
}

/// Gives up the pages of a value that is about to be replaced.
fn discard(
    overlay: &mut Overlay,
    store: &mut dyn Store,
    key: &FullKey,
    old: &Header,
    version: Version,
) {
    if !old.value_type.has_pages() {
        return;
    }
    // A miss looks like corruption here, but then the whole operation is discarded.
    let metadata = overlay.value(store, key, 0).ok().flatten().map(|value| value.bytes);
    let mut marker = marker(version, Bytes::new());
    let string = metadata.clone().filter(|_| old.value_type == ValueType::PAGED_STRING);
    let string = string.and_then(|metadata| PagedString::decode(key, metadata).ok());
    if string.is_some_and(|string| !string.is_as_created(old.version.hlc)) {
        marker.header.tag = RETAINED;
        marker.header.expire_ms = old.version.hlc.wall_ms() + 1;
    }
    let pages = metadata.and_then(|mut metadata| Pages::decode(key, &mut metadata).ok());
    if let Some(pages) = pages.as_ref().filter(|pages| pages.has_auxiliary()) {
        cancel_timer(overlay, store, timer_key(pages), version);
    }
    let name = match pages {
        Some(pages) if pages.any() => {
            overlay.note_garbage(pages.stored_bytes());
            pages.id().key(GARBAGE, &[])
        }
        Some(_) => return,
        None => kvorum_core::audit_marker(version),
    };
    overlay.put((key.0.pages(), key.1, name), marker, Intent::Delete);
}
