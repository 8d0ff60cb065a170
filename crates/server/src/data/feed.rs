//! Reads of the change feed, for watch and backup. The callers check permissions.

use bytes::Bytes;
use kvorum_control::Command;
use kvorum_core::format::FEED_LEVEL;
use kvorum_core::{
    Action, Consistency, FeedPage, FeedRead, Hlc, KeyspaceId, Op, Outcome, Output, Reply, Request,
    Step, Txn, limits,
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
        let op = Op::Txn(Txn::always(Step::new(key, Action::Recall { metadata, stamp })));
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
