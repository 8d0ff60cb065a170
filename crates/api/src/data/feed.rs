//! Reads of the change feed, for watch and backup. The callers check permissions.

use std::time::Duration;

use bytes::Bytes;
use kvorum_core::{
    Action, Consistency, Error, FeedPage, FeedRead, Hlc, KeyspaceId, Op, Outcome, Output, Reply,
    Request, Slot, Step, Txn, limits,
};

use super::{Data, answer};

impl Data {
    /// Runs an [`Action::Recall`] for a key. `write` is the timestamp of the write whose history it needs.
    ///
    /// # Errors
    /// Those of that action.
    pub async fn recall(
        &self,
        keyspace: KeyspaceId,
        key: Bytes,
        action: Action,
        write: Option<Hlc>,
    ) -> Outcome<Bytes> {
        let slot = Slot::of(&key);
        let recalled = self.recall_at(keyspace, key, action.clone()).await;
        let (Err(Error::Compacted), Some(write)) = (&recalled, write) else { return recalled };
        // If the partition has split since that write, its first child has kept the history.
        let before = FeedRead::after(slot, Hlc(write.0.saturating_sub(1)), Duration::ZERO);
        let page = self.read_feed_or_redirect(keyspace, before).await?;
        if !page.redirect {
            return recalled;
        }
        let key =
            (0..u32::MAX).map(u32::to_be_bytes).find(|key| Slot::of(key) == *page.slots.start());
        self.recall_at(keyspace, Bytes::copy_from_slice(&key.unwrap_or_default()), action).await
    }

    /// Runs an [`Action::Recall`] in the partition of a key.
    async fn recall_at(&self, keyspace: KeyspaceId, key: Bytes, action: Action) -> Outcome<Bytes> {
        let op = Op::Txn(Txn::always(Step::new(key, action)));
        let request = self.internal_request(keyspace, op, limits::DEFAULT_DEADLINE);
        let request = Request { consistency: Some(Consistency::Safe), ..request };
        let Reply::Txn(mut recalled) = self.backend.run(request).await? else {
            return Err(answer::lost(false));
        };
        match recalled.steps.pop().map(|done| done.output) {
            Some(Output::Value(value)) => Ok(value),
            _ => Err(answer::lost(false)),
        }
    }

    /// One page of a partition's feed, never a redirect.
    ///
    /// # Errors
    /// Those of [`Op::Feed`].
    pub async fn read_feed(&self, keyspace: KeyspaceId, mut read: FeedRead) -> Outcome<FeedPage> {
        read.wait = read.wait.min(FeedRead::MAX_WAIT);
        loop {
            let page = self.read_feed_or_redirect(keyspace, read).await?;
            if !page.redirect {
                return Ok(page);
            }
            if *page.slots.start() >= read.slot {
                return Err(answer::lost(false));
            }
            read.slot = *page.slots.start();
        }
    }

    async fn read_feed_or_redirect(
        &self,
        keyspace: KeyspaceId,
        read: FeedRead,
    ) -> Outcome<FeedPage> {
        let version = self.local_state()?.metadata.version();
        let read = read.fenced(version);
        let timeout = read.wait + limits::DEFAULT_DEADLINE;
        let request = self.internal_request(keyspace, Op::Feed(read), timeout);
        match self.backend.run(request).await? {
            Reply::Feed(page) => Ok(*page),
            _ => Err(answer::lost(false)),
        }
    }
}
