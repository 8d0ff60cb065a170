//! Checks that GC horizons are monotonic and that no record appears at or below them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvorum_core::{
    Cursor, Hlc, KeyspaceId, Layout, Lsn, Mono, PartitionId, Record, ScanLimit, Slot, Store as _,
    Version, Want,
};

use super::World;
use crate::checkers::Property;

/// How often the nodes are looked at, in microseconds.
const EVERY: u64 = 500_000;
const EVERYTHING: ScanLimit = ScanLimit { items: usize::MAX, bytes: usize::MAX };

/// The last observation of each replica of an eventual partition.
#[derive(Debug, Default)]
pub(super) struct Horizons {
    next: Mono,
    seen: BTreeMap<(usize, PartitionId), Seen>,
}

/// An observation of one replica.
#[derive(Debug)]
struct Seen {
    /// Its log id, and the versions at which it was added and last recovered.
    incarnation: (u128, u64, u64),
    horizon: Hlc,
    /// Counts the starts of its node.
    start: u64,
    /// What it held, but for what may be removed. A version above the GC horizon may be passed by the
    /// horizon and overwritten before the next observation.
    held: BTreeMap<SlotKey, Version>,
    /// What it held before, until what took its place is durable: only a restart brings it back.
    fading: Vec<PendingPurge>,
}

/// A key and its slot.
type SlotKey = (Slot, Bytes);

/// A version that is gone once the log is durable up to a record.
#[derive(Clone, Debug)]
struct PendingPurge {
    until: Lsn,
    place: SlotKey,
    version: Version,
}

impl World {
    /// Looks at the GC horizons of all nodes, periodically and whenever one has changed.
    pub(super) fn watch_horizons(&mut self) {
        if self.now < self.horizons.next && !self.has_horizon_changed() {
            return;
        }
        self.horizons.next = Mono(self.now.0 + EVERY);
        let used = self.clients.slots();
        for host in 0..self.hosts.len() {
            let Some(metadata) = self.hosts.get(host).and_then(|host| host.metadata.clone()) else {
                continue;
            };
            for partition in metadata.layout.partitions(KeyspaceId::DEFAULT) {
                if let Err(details) = self.watch_horizon(host, &metadata.layout, &used, partition) {
                    self.violated(Property::HorizonsHold, details);
                }
            }
        }
    }

    fn has_horizon_changed(&self) -> bool {
        self.horizons.seen.iter().any(|(&(host, partition), seen)| {
            let shard = self.hosts.get(host).and_then(|host| host.node.as_ref()?.shard());
            let horizon = shard.and_then(|shard| shard.horizon(partition));
            horizon.is_some_and(|horizon| horizon != seen.horizon)
        })
    }

    fn watch_horizon(
        &mut self,
        host: usize,
        layout: &Layout,
        used: &BTreeSet<Slot>,
        partition: PartitionId,
    ) -> Result<(), String> {
        let Some((slots, assignment)) = layout.slots(partition).zip(layout.assignment(partition))
        else {
            return Ok(());
        };
        let Some((id, start, node)) = self
            .hosts
            .get_mut(host)
            .and_then(|host| Some((host.id, host.incarnation, host.node.as_mut()?)))
        else {
            return Ok(());
        };
        // A rebuilding replica or the target of a move gets what is settled from the others.
        let whole = node.is_whole() && assignment.current.contains(&id);
        let horizon = node.shard().and_then(|shard| shard.horizon(partition));
        let Some(horizon) = horizon.filter(|_| whole) else {
            self.horizons.seen.remove(&(host, partition));
            return Ok(());
        };
        let items = used.range(slots).flat_map(|&slot| {
            node.store_mut()
                .page(
                    KeyspaceId::DEFAULT,
                    &Cursor::start_of(slot),
                    slot,
                    b"",
                    EVERYTHING,
                    Want::Header,
                )
                .items
        });
        // What may be removed is gone for good when that is durable; until then a crash brings it
        // back.
        let kept = items.filter(|(_, stored)| !stored.header.may_be_purged(horizon));
        let place = |record: Record| (record.slot, record.key);
        let held = kept.map(|(record, stored)| (place(record), stored.header.version)).collect();
        let mut now = Seen {
            incarnation: (node.log_id(), assignment.since(id), assignment.forced),
            horizon,
            start,
            held,
            fading: Vec::new(),
        };
        let before = self.horizons.seen.get(&(host, partition));
        let before = before.filter(|before| before.incarnation == now.incarnation);
        let result = before.map_or(Ok(()), |before| {
            now.remember(before, node.store().newest(), node.store().durable());
            now.follows(before)
        });
        self.horizons.seen.insert((host, partition), now);
        result.map_err(|why| format!("{partition:?} of host {host}: {why}"))
    }
}

impl Seen {
    /// Takes over from an earlier look what may come back.
    fn remember(&mut self, before: &Seen, newest: Lsn, durable: Lsn) {
        let old = before.fading.iter().cloned();
        let gone =
            before.held.iter().filter(|(place, version)| self.held.get(place) != Some(version));
        let gone = gone.map(|(place, version)| PendingPurge {
            until: newest,
            place: place.clone(),
            version: *version,
        });
        self.fading = old.chain(gone).filter(|fading| fading.until > durable).collect();
    }

    /// # Errors
    /// What must not have happened since.
    fn follows(&self, before: &Seen) -> Result<(), String> {
        if self.horizon < before.horizon {
            return Err(format!(
                "the GC horizon went back from {:?} to {:?}",
                before.horizon, self.horizon
            ));
        }
        let below = self.held.iter().filter(|(_, version)| version.hlc <= before.horizon);
        for (place, version) in below {
            let came_back = |fading: &PendingPurge| {
                self.start != before.start && fading.place == *place && fading.version == *version
            };
            if before.held.get(place) != Some(version) && !before.fading.iter().any(came_back) {
                return Err(format!("{version} of {place:?} appears below {:?}", before.horizon));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use kvorum_core::Writer;

    use super::*;

    /// Checks observations of one key: the node's start, the horizon, the version and the durable LSN.
    fn check(observations: &[[u64; 4]]) -> Result<(), String> {
        let mut before: Option<Seen> = None;
        for &[start, horizon, hlc, durable] in observations {
            let version = Version { hlc: Hlc(hlc), writer: Writer::default() };
            let held = [(SlotKey::default(), version)].into();
            let mut now = Seen {
                incarnation: (0, 0, 0),
                horizon: Hlc(horizon),
                start,
                held,
                fading: Vec::new(),
            };
            if let Some(before) = &before {
                now.remember(before, Lsn(2), Lsn(durable));
                now.follows(before)?;
            }
            before = Some(now);
        }
        Ok(())
    }

    #[test]
    fn version_returns_below_horizon_only_if_restart_loses_its_successor() {
        let old = [0, 0, 5, 1];
        let overwritten = [0, 7, 9, 1];
        let synced = [0, 7, 9, 2];
        assert_eq!(check(&[old, overwritten, [1, 7, 5, 1]]), Ok(()));
        assert!(check(&[old, overwritten, [0, 7, 5, 1]]).is_err());
        assert!(check(&[old, overwritten, [1, 7, 4, 1]]).is_err());
        assert!(check(&[old, synced, [1, 7, 5, 2]]).is_err());
    }
}
