//! The keys of a keyspace that have changed, from its change feed.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use bytes::Bytes;
use futures::future::try_join_all;
use kvorum_client::backup::{Backup, ChangesRequest, ChangesResponse};
use kvorum_core::{EventKind, FeedCursor, FeedEntry, Hlc, Slot, WriteBatch, divide_slots};

use crate::cluster::Keyspace;
use crate::error::{Error, Result};

/// The memory of the changed keys. Beyond it, copying all keys again is no slower.
const MAX_BYTES: usize = 96 << 20;
const KEY_OVERHEAD: usize = 64;

/// What changes when a keyspace is replaced or may have lost writes: the ids of the cluster, of its last
/// recovery and of the keyspace.
pub(super) type Lineage = (Option<(String, Option<u64>)>, u32);

pub(super) struct Changes {
    service: Backup,
    keyspace_id: u32,
    name: String,
    prefix: Bytes,
    cursor: FeedCursor,
    /// As in the first response. Another one means that positions have lost their meaning.
    history: Option<(String, Option<u64>)>,
    keys: BTreeSet<Bytes>,
    bytes: usize,
}

impl Changes {
    /// Begins at the present.
    pub(super) async fn start(keyspace: &Keyspace, prefix: &Bytes) -> Result<Changes> {
        let mut changes = Changes {
            service: keyspace.client.backup(),
            keyspace_id: keyspace.info.id,
            name: keyspace.info.name.clone(),
            prefix: prefix.clone(),
            cursor: FeedCursor::new(&Slot::ALL, Hlc(0)),
            history: None,
            keys: BTreeSet::new(),
            bytes: 0,
        };
        let mut rest = Some(Slot::ALL);
        while let Some(slots) = rest {
            let response = changes.read(&slots, None).await?;
            rest = changes.consume(&slots, response)?;
        }
        Ok(changes)
    }

    /// Reads every change that was acknowledged before this call.
    pub(super) async fn catch_up(&mut self) -> Result<()> {
        let mut due = Vec::from_iter(self.cursor.ranges());
        while !due.is_empty() {
            let reads = due.iter().map(|(slots, after)| self.read(slots, Some(*after)));
            let responses = try_join_all(reads).await?;
            for ((slots, after), response) in std::mem::take(&mut due).into_iter().zip(responses) {
                let is_complete = response.complete_at_ms != 0;
                let through = Hlc(response.through);
                let own = divide_slots(&slots, &partition(&response)?).0;
                due.extend(self.consume(&slots, response)?.map(|rest| (rest, after)));
                due.extend((!is_complete).then_some((own, through)));
            }
        }
        Ok(())
    }

    pub(super) fn lineage(&self) -> Lineage {
        (self.history.clone(), self.keyspace_id)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// The keys that have changed since the last call.
    pub(super) fn take(&mut self) -> Vec<Bytes> {
        self.bytes = 0;
        Vec::from_iter(std::mem::take(&mut self.keys))
    }

    async fn read(
        &self,
        slots: &RangeInclusive<Slot>,
        after: Option<Hlc>,
    ) -> Result<ChangesResponse> {
        let request = ChangesRequest {
            keyspace_id: self.keyspace_id,
            slot: slots.start().get().into(),
            after: after.map(|after| after.0),
            wait_ms: 0,
        };
        self.service.read_changes(request).await.map_err(|error| match error.code() {
            "COMPACTED" => {
                Error::Gap(format!("the history of {} has moved on (see watch_history)", self.name))
            }
            _ => error.into(),
        })
    }

    /// Takes the changes of a range, and returns those of its slots that a split has given to others.
    fn consume(
        &mut self,
        slots: &RangeInclusive<Slot>,
        response: ChangesResponse,
    ) -> Result<Option<RangeInclusive<Slot>>> {
        let name = &self.name;
        let (own, rest) = divide_slots(slots, &partition(&response)?);
        if response.keyspace != *name {
            return Err(Error::Failed(format!("SWAPDB has renamed the keyspace {name}")));
        }
        let history = (response.cluster_id, response.recovery_id);
        if *self.history.get_or_insert_with(|| history.clone()) != history {
            return Err(Error::Gap("the cluster was recovered or replaced".to_owned()));
        }
        for change in response.changes {
            let batch = WriteBatch::decode(change.records)
                .map_err(|error| Error::Failed(error.to_string()))?;
            for event in
                (FeedEntry { stamp: Hlc(change.stamp), time_ms: change.time_ms, batch }).events()
            {
                match event.kind {
                    EventKind::Flush { .. } => {
                        return Err(Error::Gap(format!("{name} was flushed")));
                    }
                    _ if !event.key.starts_with(&self.prefix) || self.keys.contains(&event.key) => {
                    }
                    EventKind::Put { .. } | EventKind::Delete => {
                        self.bytes += event.key.len() + KEY_OVERHEAD;
                        // A slice would keep the response alive.
                        self.keys.insert(Bytes::copy_from_slice(&event.key));
                    }
                    // The copy expires at the same time.
                    EventKind::Expire => {}
                }
            }
        }
        if self.bytes > MAX_BYTES {
            return Err(Error::Gap(format!("too many keys of {name} have changed meanwhile")));
        }
        self.cursor.advance(&own, Hlc(response.through));
        Ok(rest)
    }
}

fn partition(response: &ChangesResponse) -> Result<RangeInclusive<Slot>> {
    let slot = |number| u16::try_from(number).ok().and_then(Slot::new);
    let slots = slot(response.first_slot).zip(slot(response.last_slot));
    slots
        .map(|(first, last)| first..=last)
        .ok_or_else(|| Error::Failed("the feed names no slots".to_owned()))
}
