//! The durable list of the replicas that have state in this store.

use std::ops::RangeInclusive;

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_core::codec::{
    DecodeError, Reader, get_slot, get_varint, put_mode, put_slot, put_varint,
};
use kvorum_core::format::REPLICA_LIST;
use kvorum_core::{
    Change, KeyspaceId, Layout, Lsn, Mode, NodeId, PartitionId, Refused, Slot, Store, mirror,
};

const KEY: &[u8] = b"replicas";

/// A replica as the layout that created it described it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hosted {
    pub(crate) partition: PartitionId,
    pub(crate) keyspace: KeyspaceId,
    pub(crate) mode: Mode,
    pub(crate) slots: RangeInclusive<Slot>,
    /// The layout version at which it was added.
    pub(crate) since: u64,
}

impl Hosted {
    /// The replicas that a layout gives to a node.
    pub(crate) fn of(layout: &Layout, node: NodeId) -> Vec<Hosted> {
        let mut list = Vec::new();
        for (partition, assignment) in layout.assignments().filter(|(_, one)| one.is_on(node)) {
            let since = assignment.since(node);
            list.extend(layout.keyspaces_on(partition.placement).filter_map(|keyspace| {
                let slots = layout.slots(partition)?;
                Some(Hosted { partition, keyspace: keyspace.id, mode: keyspace.mode, slots, since })
            }));
        }
        list
    }

    /// Clears those of its slots that `layout` no longer gives to the node.
    pub(super) fn clear_unhosted(&self, layout: &Layout, node: NodeId) -> Vec<Change> {
        let keyspace = self.keyspace;
        let end = *self.slots.end();
        let mut changes = Vec::new();
        let mut next = Some(*self.slots.start());
        while let Some(first) = next.filter(|first| *first <= end) {
            let partition = layout.partition_of(keyspace, first);
            let last = partition
                .and_then(|one| layout.slots(one))
                .map_or(end, |slots| end.min(*slots.end()));
            if !partition.and_then(|one| layout.assignment(one)).is_some_and(|one| one.is_on(node))
            {
                let cleared = keyspace
                    .with_companions()
                    .filter(|one| self.mode == Mode::Strong || *one == keyspace);
                changes.extend(cleared.map(|keyspace| Change::Clear { keyspace, first, last }));
            }
            next = Slot::new(last.get() + 1);
        }
        changes
    }

    /// The stored list. An unreadable one is empty, which at worst leaks the space of a replica.
    pub(crate) fn load(store: &mut dyn Store) -> Option<Vec<Hosted>> {
        let stored = mirror::get_local(store, KEY).transpose()?;
        Some(stored.ok().and_then(|bytes| decode(bytes).ok()).unwrap_or_default())
    }

    pub(crate) fn save(list: &[Hosted], store: &mut dyn Store) -> Result<Lsn, Refused> {
        let mut out = BytesMut::new();
        out.put_u8(REPLICA_LIST.current);
        for hosted in list {
            out.put_u16_le(hosted.partition.placement);
            out.put_u16_le(hosted.partition.number);
            out.put_u32_le(hosted.keyspace.0);
            put_mode(&mut out, hosted.mode);
            put_slot(&mut out, *hosted.slots.start());
            put_slot(&mut out, *hosted.slots.end());
            put_varint(&mut out, hosted.since);
        }
        mirror::put_local(store, KEY, out.freeze())
    }
}

/// Whether a node's replica that was added at version `since` lives on in a layout.
pub(super) fn survives(layout: &Layout, partition: PartitionId, node: NodeId, since: u64) -> bool {
    layout.assignment(partition).is_some_and(|one| one.is_on(node) && one.since(node) == since)
}

fn decode(bytes: Bytes) -> Result<Vec<Hosted>, DecodeError> {
    let mut reader = Reader(bytes);
    let mut list = Vec::new();
    // The store has checked the format version.
    reader.u8()?;
    while !reader.0.is_empty() {
        list.push(Hosted {
            partition: PartitionId { placement: reader.u16()?, number: reader.u16()? },
            keyspace: KeyspaceId(reader.u32()?),
            mode: reader.mode()?,
            slots: get_slot(&mut reader.0)?..=get_slot(&mut reader.0)?,
            since: get_varint(&mut reader.0)?,
        });
    }
    Ok(list)
}
