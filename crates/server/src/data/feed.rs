//! Reads of the change feed, for watch and backup. The callers check permissions.

use std::time::Duration;

use bytes::Bytes;
use kvorum_control::Command;
use kvorum_core::format::FEED_LEVEL;
use kvorum_core::{
    Action, Consistency, Error, FeedPage, FeedRead, Hlc, KeyspaceId, Op, Outcome, Output, Reply,
    Request, Slot, Step, Txn, limits,
};

use super::{Data, answer};

impl Data {
    /// Raises the feature level to that of the feed, unless it is there.
    ///
    /// # Errors
    /// [`Error::Invalid`](kvorum_core::Error::Invalid) if a node runs an older release, and those of
    /// a write to the metadata.
    pub async fn enable_feed(&self) -> Outcome<()> {
        if self.backend.feature_level() < FEED_LEVEL {
            self.backend.administer(Command::EnableFeed, false).await?;
        }
        Ok(())
    }

    /// The value of a paged string in an event of the feed, which has only its metadata.
    ///
    /// # Errors
    /// Those of [`Action::Recall`].
    pub async fn recall(
        &self,
        keyspace: KeyspaceId,
        key: Bytes,
        metadata: Bytes,
        stamp: Hlc,
    ) -> Outcome<Bytes> {
        let slot = Slot::of(&key);
        let action = Action::Recall { metadata, stamp };
        match self.recall_at(keyspace, key, action.clone()).await {
            Err(Error::Compacted) => {}
            recalled => return recalled,
        }
        // If the partition has split since, only its first child has the write that created the string.
        let before = FeedRead::after(slot, Hlc(stamp.0.saturating_sub(1)), Duration::ZERO);
        let first = *self.read_feed(keyspace, before).await?.slots.start();
        let key = (0..u32::MAX).map(u32::to_be_bytes).find(|key| Slot::of(key) == first);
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

    /// One page of a partition's feed, never a redirect. It needs [`Data::enable_feed`].
    ///
    /// # Errors
    /// Those of [`Op::Feed`].
    pub async fn read_feed(&self, keyspace: KeyspaceId, mut read: FeedRead) -> Outcome<FeedPage> {
        read.wait = read.wait.min(FeedRead::MAX_WAIT);
        loop {
            let version = self.local_state()?.metadata.version();
            read = read.fenced(version, self.backend.feature_level());
            let timeout = read.wait + limits::DEFAULT_DEADLINE;
            let request = self.internal_request(keyspace, Op::Feed(read), timeout);
            match self.backend.run(request).await? {
                Reply::Feed(page) if !page.redirect => return Ok(*page),
                Reply::Feed(page) if *page.slots.start() < read.slot => {
                    read.slot = *page.slots.start();
                }
                _ => return Err(answer::lost(false)),
            }
        }
    }
}
