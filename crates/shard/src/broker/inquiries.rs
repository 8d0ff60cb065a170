//! Answers what scripts ask about subscriptions and the node.

use std::fmt;

use bytes::Bytes;
use kvorum_commands::Inquiry;
use kvorum_core::{Frame, KeyspaceId};

use super::{Broker, Scope, Topic, TopicKind};

type Describe = dyn Fn(KeyspaceId, &[Bytes]) -> Option<String> + Send + Sync;

/// Writes the text of `INFO`, which only the front end can.
pub(super) struct Describer(Box<Describe>);

impl fmt::Debug for Describer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Describer")
    }
}

impl Broker {
    /// Sets the function that answers `INFO` in scripts, given its keyspace and arguments. Only the first call counts.
    pub fn describe_with(
        &self,
        describe: impl Fn(KeyspaceId, &[Bytes]) -> Option<String> + Send + Sync + 'static,
    ) {
        self.0.describer.get_or_init(|| Describer(Box::new(describe)));
    }

    /// Answers a script or a transaction that runs on this process.
    #[must_use]
    pub fn inquire(&self, inquiry: Inquiry) -> Option<Frame> {
        let kind = |sharded| if sharded { TopicKind::Shard } else { TopicKind::Channel };
        Some(match inquiry {
            Inquiry::Receivers(channel, sharded) => Frame::count(self.receivers(&channel, sharded)),
            Inquiry::Subscribers(name, sharded) => {
                Frame::count(self.subscribers(&Topic { kind: kind(sharded), name }, Scope::Cluster))
            }
            Inquiry::Channels(sharded) => Frame::bulks(self.names(kind(sharded), Scope::Cluster)),
            Inquiry::Patterns => Frame::bulks(self.names(TopicKind::Pattern, Scope::Cluster)),
            Inquiry::Info(keyspace, sections) => Frame::Verbatim(
                format!("txt:{}", self.0.describer.get()?.0(keyspace, &sections)?).into(),
            ),
        })
    }
}
