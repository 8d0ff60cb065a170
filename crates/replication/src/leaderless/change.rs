//! A client write before it is assigned a version.

use bytes::Bytes;
use kvorum_core::{
    Consistency, Error, Executed, Expiry, Hlc, KeyspaceId, Outcome, Record, Slot, ValueType,
    Version, mutated,
};

use super::coordinator::{Client, Coordinator};
use super::write::Write;
use crate::leaderless::Mutation;

/// An unversioned client write.
pub(super) struct Change {
    pub(super) keyspace: KeyspaceId,
    pub(super) key: Bytes,
    pub(super) value: Option<Bytes>,
    pub(super) expiry: Expiry,
    pub(super) tag: u32,
}

impl Change {
    /// Stamps the write above the replica's write `fence` and sends it, if enough members can take it.
    pub(super) fn start(
        self,
        at: &mut Coordinator<'_, '_>,
        client: Client,
        consistency: Consistency,
        fence: Hlc,
    ) -> Outcome<Write> {
        let slot = at.options.slot_of(self.keyspace, &self.key)?;
        at.require(at.options.quorum(consistency))?;
        if at.ctx.clock_suspect && matches!(self.expiry, Expiry::After(_)) {
            return Err(Error::ClockSkew { executed: Executed::No });
        }
        let mut version = self.stamp(at, slot, fence);
        if mutated!(at.options, Mutation::StampWithWallClock) {
            version.hlc = Hlc::from_wall_ms(at.ctx.now.wall_ms);
        }
        let record = self.record(slot, version, at.ctx.now.wall_ms);
        let mut write = Write::new(at.options, client, consistency, record);
        write.send(at);
        Ok(write)
    }

    fn stamp(&self, at: &mut Coordinator<'_, '_>, slot: Slot, fence: Hlc) -> Version {
        let ctx = &mut *at.ctx;
        // Only a confirmed time and a complete replica can stand in for the hybrid clock.
        if !ctx.clock.is_ahead(ctx.now.wall_ms) || ctx.clock_suspect || at.rebuilding {
            return ctx.clock.tick(ctx.now.wall_ms);
        }
        let stored = ctx.store.header(self.keyspace, slot, &self.key);
        let floor = stored.map_or(fence, |stored| stored.header.version.hlc.max(fence));
        ctx.clock.tick_above(floor, ctx.now.wall_ms)
    }

    fn record(self, slot: Slot, version: Version, now_ms: u64) -> Record {
        let Change { keyspace, key, value, expiry, tag } = self;
        // Zero would mean never.
        let expire_ms = match expiry {
            Expiry::Never => 0,
            Expiry::At(wall_ms) => wall_ms.max(1),
            Expiry::After(span) => {
                let span = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
                // Not from the version, which stays ahead after time has stepped back.
                now_ms.saturating_add(span)
            }
        };
        Record {
            keyspace,
            slot,
            key,
            version,
            value_type: ValueType::STRING,
            tag,
            expire_ms,
            value,
        }
    }
}
