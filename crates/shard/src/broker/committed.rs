//! The messages of scripts and transactions, which the leader publishes in the order of its log.
//!
//! A retried request is answered from the reply cache, perhaps by the next leader, which publishes its
//! messages again. So each has an id, and a process delivers it only once.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use kvorum_core::{PartitionId, Version};

/// The longest wait for the processes that a message was sent to. One that hangs must not fail requests.
pub const DELIVERY_TIMEOUT: Duration = Duration::from_millis(250);
/// How many ids a process remembers. A retry follows within seconds.
const REMEMBERED: usize = 64 << 10;

/// Identifies a committed message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MessageId {
    pub(crate) partition: PartitionId,
    /// That of the operation that has published it.
    pub(crate) version: Version,
    /// Its place among the messages of that operation.
    pub(crate) number: u32,
}

/// The ids of the last messages that were delivered here.
#[derive(Debug, Default)]
pub(super) struct Delivered {
    ids: BTreeSet<MessageId>,
    order: VecDeque<MessageId>,
}

impl Delivered {
    /// Notes a message, and returns whether it is new. One without an id always is.
    pub(super) fn admit(&mut self, id: Option<MessageId>) -> bool {
        let Some(id) = id else { return true };
        if !self.ids.insert(id) {
            return false;
        }
        self.order.push_back(id);
        if self.order.len() > REMEMBERED
            && let Some(oldest) = self.order.pop_front()
        {
            self.ids.remove(&oldest);
        }
        true
    }
}
