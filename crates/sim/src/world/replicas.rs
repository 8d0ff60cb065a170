//! Checks that replicas have converged once the cluster is quiescent.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_core::{
    Cursor, Header, KeyspaceId, NodeId, PartitionId, ReadError, SLOTS, ScanLimit, Slot, Store as _,
    Version, Want, digest,
};

use super::World;

pub(super) const EVERYTHING: ScanLimit = ScanLimit { items: usize::MAX, bytes: usize::MAX };

/// A record: its key, its header, and its value unless the disk has lost that.
type Held = (Vec<u8>, Header, Option<Vec<u8>>);

impl World {
    /// The keys whose newest version no disk can show any more: it had reached one replica, and that
    /// has lost the value. Nobody can send it, and nobody may take an older one for it.
    pub(super) fn lost_keys(&mut self, keyspace: KeyspaceId) -> BTreeSet<Vec<u8>> {
        let partitions: Vec<PartitionId> = self.layout.partitions(keyspace).collect();
        let mut newest: BTreeMap<Vec<u8>, (Version, bool)> = BTreeMap::new();
        for partition in partitions {
            for (key, header, value) in
                self.copies(keyspace, partition).into_iter().flat_map(|m| m.1)
            {
                let (version, is_readable) = newest.entry(key).or_insert((header.version, false));
                if header.version > *version {
                    (*version, *is_readable) = (header.version, false);
                }
                *is_readable |= header.version == *version && value.is_some();
            }
        }
        newest
            .into_iter()
            .filter(|(_, (_, is_readable))| !is_readable)
            .map(|(key, _)| key)
            .collect()
    }

    fn copies(&mut self, keyspace: KeyspaceId, partition: PartitionId) -> Vec<(NodeId, Vec<Held>)> {
        let members = self.layout.replicas(partition).to_vec();
        let held = |node| Some((node, self.held(node, keyspace, partition)?));
        members.into_iter().filter_map(held).collect()
    }

    /// Compares what the replicas of each partition of a keyspace hold, but for `lost` keys.
    ///
    /// # Errors
    /// The first difference.
    pub(super) fn compare_replicas(
        &mut self,
        keyspace: KeyspaceId,
        lost: &BTreeSet<Vec<u8>>,
    ) -> Result<(), String> {
        let partitions: Vec<PartitionId> = self.layout.partitions(keyspace.owner()).collect();
        for partition in partitions {
            let mut held = self.copies(keyspace, partition);
            for (_, held) in &mut held {
                held.retain(|(key, ..)| !lost.contains(key));
            }
            let pairs = held.iter().zip(held.iter().skip(1));
            for ((one, here), (other, there)) in pairs {
                if let Some(difference) = difference(here, there) {
                    return Err(format!("{partition:?} on {one} and {other}: {difference}"));
                }
            }
        }
        Ok(())
    }

    /// Compares the sums that each store keeps of a keyspace with those of what it holds.
    ///
    /// # Errors
    /// The first difference.
    pub(super) fn recompute_sums(&mut self, keyspace: KeyspaceId) -> Result<(), String> {
        for host in &mut self.hosts {
            let Some(node) = &mut host.node else { continue };
            for slot in (0..SLOTS).filter_map(Slot::new) {
                let from = Cursor::start_of(slot);
                let page =
                    node.store_mut().page(keyspace, &from, slot, b"", EVERYTHING, Want::Header);
                let items = page.items.iter().map(|(record, stored)| (&*record.key, stored.header));
                let bits = node.store().bucket_bits(keyspace, slot);
                let recomputed = digest::sums(node.store().digest_seed(), keyspace, items, bits);
                let kept = node.store().bucket_sums(keyspace, slot, bits);
                if kept != recomputed {
                    return Err(format!("node {} keeps wrong sums of slot {slot:?}", host.id));
                }
            }
        }
        Ok(())
    }

    /// What a node holds of a partition; nothing if it is down.
    fn held(
        &mut self,
        node: NodeId,
        keyspace: KeyspaceId,
        partition: PartitionId,
    ) -> Option<Vec<Held>> {
        let slots = self.layout.slots(partition)?;
        let host = self.host_of(node);
        let store = self.node(host)?.store_mut();
        let from = Cursor::start_of(*slots.start());
        let last = *slots.end();
        let page = store.page(keyspace, &from, last, b"", EVERYTHING, Want::Header);
        // What is deleted or has expired is removed by each replica in its own time.
        let clocks = self.hosts.iter().filter(|host| host.jump_ms == 0);
        let wall_ms = clocks.map(|host| host.now(self.now).wall_ms).max().unwrap_or(0);
        let lag_ms = self.settings.min_gc_lag_ms();
        let remains = |header: &Header| match header.tombstone && header.expire_ms == 0 {
            true => header.version.hlc.wall_ms().saturating_add(lag_ms) > wall_ms,
            false => header.expire_ms == 0 || header.expire_ms > wall_ms,
        };
        let present: Vec<_> =
            page.items.into_iter().filter(|(_, stored)| remains(&stored.header)).collect();
        let store = self.node(host)?.store_mut();
        let mut held = Vec::new();
        for (record, stored) in present {
            let value = match store.value(keyspace, record.slot, &record.key) {
                Ok(found) => found.map(|(_, value)| value.to_vec()),
                Err(ReadError::Corrupt(_)) => None,
            };
            held.push((record.key.to_vec(), stored.header, value));
        }
        Some(held)
    }
}

/// Where two replicas differ. Values that a disk has lost are no difference: they are repaired when
/// they are noticed.
fn difference(here: &[Held], there: &[Held]) -> Option<String> {
    let text = |held: Option<&Held>| {
        held.map(|(key, header, _)| format!("{} {header:?}", String::from_utf8_lossy(key)))
    };
    for at in 0..here.len().max(there.len()) {
        let one = here.get(at);
        let other = there.get(at);
        let same = one.zip(other).is_some_and(|(one, other)| {
            let values = one.2.as_ref().zip(other.2.as_ref());
            one.0 == other.0 && one.1 == other.1 && values.is_none_or(|(a, b)| a == b)
        });
        if !same {
            return Some(format!("{:?} against {:?}", text(one), text(other)));
        }
    }
    None
}
