//! The replicated record of a group's moves, recoveries and splits.

use std::ops::RangeInclusive;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::codec::{
    get_optional, get_size, get_slot, get_varint, put_optional, put_size, put_slot, put_varint,
};
use kvorum_core::{Hlc, PartitionId, Slot};

use super::keys::LogKeys;
use super::payload::BASE_FORMAT;
use crate::wire::WireError;

/// Ties a group's configuration to the layout. Part of the state record and of snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lineage {
    /// The newest assignment version that a leader has acted on.
    pub(crate) version: u64,
    /// The newest assignment version whose target became the voters.
    pub(crate) done: u64,
    /// The assignment version of the last forced recovery.
    pub(crate) forced: u64,
    /// The log clock at the split entry. A sealed group neither reads nor changes its data.
    pub(crate) sealed: Option<Hlc>,
    /// The groups that it was split from, the parent first.
    pub(crate) ancestors: Vec<Ancestor>,
}

/// A sealed group whose dedup records its descendants share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Ancestor {
    pub(crate) partition: PartitionId,
    pub(crate) slots: RangeInclusive<Slot>,
    pub(crate) sealed: Hlc,
}

/// The context of a configuration entry: `format u8 | kind u8 | assignment version varint`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Milestone {
    /// A step towards the target of this assignment version.
    Step(u64),
    /// The voters are the target of this assignment version.
    Done(u64),
    Split,
}

impl Lineage {
    /// Applies the context of the entry stamped `clock`.
    pub(crate) const fn apply(&mut self, milestone: Milestone, clock: Hlc) {
        match milestone {
            Milestone::Step(version) => self.version = version,
            Milestone::Done(version) => (self.version, self.done) = (version, version),
            Milestone::Split => self.sealed = Some(clock),
        }
    }

    pub(crate) fn encode(&self, out: &mut BytesMut) {
        for version in [self.version, self.done, self.forced] {
            put_varint(out, version);
        }
        put_optional(out, self.sealed.map(|clock| clock.0), put_varint);
        put_size(out, self.ancestors.len());
        for Ancestor { partition, slots, sealed } in &self.ancestors {
            out.put_u16_le(partition.placement);
            out.put_u16_le(partition.number);
            put_slot(out, *slots.start());
            put_slot(out, *slots.end());
            put_varint(out, sealed.0);
        }
    }

    pub(crate) fn decode(input: &mut Bytes) -> Result<Lineage, WireError> {
        let mut lineage = Lineage {
            version: get_varint(input)?,
            done: get_varint(input)?,
            forced: get_varint(input)?,
            sealed: get_optional(input, get_varint)?.map(Hlc),
            ancestors: Vec::new(),
        };
        for _ in 0..get_size(input)? {
            let placement = input.try_get_u16_le()?;
            let number = input.try_get_u16_le()?;
            lineage.ancestors.push(Ancestor {
                partition: PartitionId { placement, number },
                slots: get_slot(input)?..=get_slot(input)?,
                sealed: Hlc(get_varint(input)?),
            });
        }
        Ok(lineage)
    }
}

impl Ancestor {
    pub(crate) const fn keys(&self) -> LogKeys {
        LogKeys::new(self.partition, &self.slots)
    }
}

impl Milestone {
    pub(crate) fn encode(self) -> Bytes {
        let (kind, version) = match self {
            Milestone::Step(version) => (0, version),
            Milestone::Done(version) => (1, version),
            Milestone::Split => (2, 0),
        };
        let mut out = BytesMut::from(&[BASE_FORMAT, kind][..]);
        put_varint(&mut out, version);
        out.freeze()
    }

    /// `None` for the entry that leaves a joint configuration, and for entries before format 5.
    pub(crate) fn decode(mut input: Bytes) -> Result<Option<Milestone>, WireError> {
        if input.is_empty() {
            return Ok(None);
        }
        match (input.try_get_u8()?, input.try_get_u8()?, get_varint(&mut input)?) {
            (5, 0, version) => Ok(Some(Milestone::Step(version))),
            (5, 1, version) => Ok(Some(Milestone::Done(version))),
            (5, 2, _) => Ok(Some(Milestone::Split)),
            _ => Err(WireError("unknown context of a configuration entry")),
        }
    }
}
