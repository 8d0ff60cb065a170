//! Timers, which make the expiry sweep visit a hash when its first field expires.
//!
//! ```text
//! key:   0 | id | 254 254, among the garbage markers
//! value: format u8 | the key of the hash
//! ```
//!
//! The record expires with that field, whose time is also the hash's `extra`.

use bytes::Bytes;
use kvorum_core::format::COLLECTION;
use kvorum_core::{Intent, Store, ValueType, Version};

use super::pages::{AUXILIARY_FORMAT, ID_BYTES, Pages};
use super::{Collection, GARBAGE};
use crate::action::Value;
use crate::evaluate::Evaluation;
use crate::overlay::{FullKey, Overlay};

const SUFFIX: &[u8] = &[0xfe, 0xfe];

/// Whether a key of a companion keyspace is that of a timer.
#[must_use]
pub fn is_timer(key: &[u8]) -> bool {
    key.starts_with(GARBAGE) && key.get(GARBAGE.len() + ID_BYTES..) == Some(SUFFIX)
}

/// The key of the hash that a timer belongs to.
pub(crate) fn timer_owner(
    overlay: &Overlay,
    store: &mut dyn Store,
    timer: &FullKey,
) -> Option<Bytes> {
    let value = overlay.value(store, timer, 0).ok()??.bytes;
    COLLECTION.check((*value.first()?).into()).ok()?;
    Some(value.slice(1..))
}

pub(crate) fn cancel_timer(
    overlay: &mut Overlay,
    store: &dyn Store,
    timer: FullKey,
    version: Version,
) {
    if let Some(old) = overlay.header(store, &timer) {
        overlay.delete(timer, &old, version);
    }
}

pub(super) fn timer_key(pages: &Pages) -> FullKey {
    (pages.keyspace, pages.slot, pages.id().key(GARBAGE, SUFFIX))
}

impl Collection {
    /// The cluster time at which the first field of a hash expires.
    pub(crate) fn earliest_expiry_ms(&self) -> Option<u64> {
        self.extra.first_chunk().copied().map(u64::from_be_bytes)
    }

    /// Makes the timer of a hash match its key and its earliest expiry.
    pub(crate) fn set_timer(&self, evaluation: &mut Evaluation<'_>) {
        if self.value_type != ValueType::HASH || !self.has_auxiliary() {
            return;
        }
        let Evaluation { overlay, store, version, environment, .. } = evaluation;
        let key = timer_key(&self.pages);
        let Some(at_ms) = self.earliest_expiry_ms() else {
            return cancel_timer(overlay, *store, key, *version);
        };
        let mut timer = Value::new(
            *version,
            ValueType::STRING,
            [&[AUXILIARY_FORMAT], &self.key()[..]].concat().into(),
        );
        timer.header.expire_ms = environment.offset.to_log_time(at_ms);
        overlay.put_deferred(key, timer, Intent::Value, false);
    }
}
