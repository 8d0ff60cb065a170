//! This node's durable copy of the metadata, and the teardown that a new version causes.
//!
//! **Invariant:** the log holds the copy, then the teardown, then the replica list, then the first
//! record of a new replica. After a crash the old list repeats the teardown, and no replica ever
//! starts without its state under a layout in which it had a vote.

use std::collections::VecDeque;
use std::sync::Arc;

use kvorum_control::{METADATA_KEY, Metadata};
use kvorum_core::{Change, KeyspaceId, Layout, Lsn, NodeId, Slot, Store, Version, mirror};

use crate::Options;
use crate::groups::{self, Hosted};

#[derive(Debug)]
pub(super) struct LocalCopy {
    running: Arc<Metadata>,
    /// A committed version that waits for room in the log.
    offered: Option<Arc<Metadata>>,
    /// False on a gateway.
    stores: bool,
    written: Lsn,
    /// The stored replica list, once it has been read.
    hosted: Option<Vec<Hosted>>,
    bootstrap: Arc<Layout>,
    /// The rest of the teardown, until the running version is fully adopted.
    teardown: Option<VecDeque<Change>>,
    /// The version of the record last read from the local metadata replica.
    seen: Option<Version>,
}

impl LocalCopy {
    pub(super) fn new(me: NodeId, metadata: Arc<Metadata>, bootstrap: Arc<Layout>) -> LocalCopy {
        LocalCopy {
            stores: metadata.nodes.contains_key(&me),
            offered: Some(Arc::clone(&metadata)),
            running: metadata,
            written: Lsn(0),
            hosted: None,
            bootstrap,
            teardown: None,
            seen: None,
        }
    }

    pub(super) const fn running(&self) -> &Arc<Metadata> {
        &self.running
    }

    pub(super) fn newest(&self) -> &Arc<Metadata> {
        self.offered.as_ref().unwrap_or(&self.running)
    }

    /// The LSN of the running version's copy.
    pub(super) const fn written(&self) -> Lsn {
        self.written
    }

    pub(super) const fn is_gateway(&self) -> bool {
        !self.stores
    }

    pub(super) const fn is_opening(&self) -> bool {
        self.hosted.is_none()
    }

    /// Whether the newest version is fully adopted.
    pub(super) const fn is_current(&self) -> bool {
        self.offered.is_none() && self.teardown.is_none()
    }

    pub(super) fn offer(&mut self, metadata: Arc<Metadata>) {
        if metadata.version() > self.newest().version() {
            self.offered = Some(metadata);
        }
    }

    /// Offers what the local replica of the metadata group has applied.
    pub(super) fn follow_replica(&mut self, store: &mut dyn Store) {
        let keyspace = KeyspaceId::METADATA;
        let slot = Slot::of(METADATA_KEY);
        let stored = store.header(keyspace, slot, METADATA_KEY);
        if stored.is_some_and(|stored| !stored.corrupt && Some(stored.header.version) != self.seen)
            && let Ok(Some((stored, value))) = store.value(keyspace, slot, METADATA_KEY)
            && let Ok(metadata) = Metadata::decode(value)
        {
            self.seen = Some(stored.header.version);
            self.offer(Arc::new(metadata));
        }
    }

    /// Logs the offered version and returns it. The caller must switch to it at once.
    pub(super) fn begin(
        &mut self,
        options: &Options,
        store: &mut dyn Store,
    ) -> Option<Arc<Metadata>> {
        let next = Arc::clone(self.offered.as_ref().filter(|_| self.teardown.is_none())?);
        if self.stores {
            self.written = mirror::put_local(store, METADATA_KEY, next.encode()).ok()?;
        }
        let hosted = self.hosted.get_or_insert_with(|| {
            Hosted::load(store).unwrap_or_else(|| Hosted::of(&self.bootstrap, options.me))
        });
        // A node that a recovery has excluded may hold writes that no survivor has.
        if !next.layout.nodes().contains(&options.me) {
            hosted.clear();
        }
        self.teardown = Some(groups::teardown(options, hosted, &next.layout, store).into());
        (self.running, self.offered) = (Arc::clone(&next), None);
        Some(next)
    }

    /// Continues the teardown. True when it ends, and new replicas may open.
    pub(super) fn finish(&mut self, me: NodeId, store: &mut dyn Store) -> bool {
        let Some(teardown) = &mut self.teardown else { return false };
        while teardown
            .pop_front_if(|change| store.commit(std::slice::from_ref(change)).is_ok())
            .is_some()
        {}
        if !teardown.is_empty() {
            return false;
        }
        let hosted = Hosted::of(&self.running.layout, me);
        if self.hosted.as_ref() != Some(&hosted) && Hosted::save(&hosted, store).is_err() {
            return false;
        }
        (self.hosted, self.teardown) = (Some(hosted), None);
        true
    }
}
