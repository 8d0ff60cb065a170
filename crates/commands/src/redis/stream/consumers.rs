//! The times at which a consumer was last seen and active. Applications delete a consumer that has been idle
//! for long, together with its pending entries, so a poll that finds nothing counts too.

use bytes::Bytes;

use super::groups::{Consumer, Group};
use super::store::Stream;
use crate::error::Result;

/// A consumer that polls more often than this does not write each time.
const SEEN_PRECISION_MS: u64 = 50;

impl Stream<'_, '_, '_> {
    /// Records that a consumer has asked for entries, which creates it if need be. Returns its number.
    pub(super) fn see_consumer(&mut self, group: &Group, name: &Bytes) -> Result<u64> {
        let now_ms = self.now_ms();
        match self.groups().consumer(group, name)? {
            Some(old) if now_ms.abs_diff(old.seen_ms) < SEEN_PRECISION_MS => Ok(old.number),
            Some(old) => self.store_consumer(group, Consumer { seen_ms: now_ms, ..old }),
            None => self.create_consumer(group, name, now_ms, None),
        }
    }

    /// The same for one that gets pending entries.
    pub(super) fn activate_consumer(&mut self, group: &Group, name: &Bytes) -> Result<u64> {
        let seen_ms = self.now_ms();
        let active_ms = Some(seen_ms);
        match self.groups().consumer(group, name)? {
            Some(old) => self.store_consumer(group, Consumer { seen_ms, active_ms, ..old }),
            None => self.create_consumer(group, name, seen_ms, active_ms),
        }
    }

    /// Its name must be free.
    pub(super) fn create_consumer(
        &mut self,
        group: &Group,
        name: &Bytes,
        seen_ms: u64,
        active_ms: Option<u64>,
    ) -> Result<u64> {
        let number = self.groups().number_consumer(group, name)?;
        self.store_consumer(group, Consumer { name: name.clone(), number, seen_ms, active_ms })
    }

    fn store_consumer(&mut self, group: &Group, mut consumer: Consumer) -> Result<u64> {
        let seen = Some(consumer.seen_ms);
        if consumer.active_ms != seen && !self.enable_active_times() {
            consumer.active_ms = seen;
        }
        self.groups().put_consumer(group, &consumer)?;
        Ok(consumer.number)
    }
}
