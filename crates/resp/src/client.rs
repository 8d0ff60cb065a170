//! Per-connection settings: keyspace, consistency, protocol version, name.

use std::sync::Arc;

use kvorum_core::{Consistency, KeyspaceId, Mode};
use kvorum_node::NodeView;

use crate::arg::Arg;
use crate::clients::Entry;
use crate::error::ErrorReply;
use crate::queue::Target;
use crate::transactions::{Transaction, Watched};

/// The `CLIENT REPLY` mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Replies {
    /// All.
    #[default]
    On,
    /// None.
    Off,
    /// All but that of the next command.
    SkipNext,
}

/// The settings of one connection.
pub(crate) struct Client {
    /// The keyspace of its commands.
    pub(crate) keyspace: KeyspaceId,
    /// The consistency of its reads, if it chose one.
    pub(crate) read: Option<Consistency>,
    /// The consistency of its writes, if it chose one.
    pub(crate) write: Option<Consistency>,
    /// Its reads of strong keyspaces may go to any replica (`READONLY`), unless it chose otherwise.
    pub(crate) by_any_replica: bool,
    /// Which replies it wants.
    pub(crate) replies: Replies,
    /// The transaction it has begun (`MULTI`).
    pub(crate) transaction: Option<Transaction>,
    /// The keys that the next transaction wants unchanged (`WATCH`).
    pub(crate) watched: Vec<Watched>,
    /// How many replicas had acknowledged its last write when that was answered.
    pub(crate) last_acked: usize,
    /// How it appears in `CLIENT LIST`.
    pub(crate) entry: Arc<Entry>,
}

impl Client {
    /// The settings of a new connection.
    pub(crate) const fn new(entry: Arc<Entry>) -> Client {
        Client {
            keyspace: KeyspaceId::DEFAULT,
            read: None,
            write: None,
            by_any_replica: false,
            replies: Replies::On,
            transaction: None,
            watched: Vec::new(),
            last_acked: 0,
            entry,
        }
    }

    /// Goes back to the settings of a new connection.
    pub(crate) fn reset(&mut self) {
        self.entry.edit(|profile| {
            profile.name = Arg::copy(b"");
            profile.user = Arg::copy(b"default");
            profile.database = 0;
            profile.protocol = 2;
        });
        *self = Client::new(Arc::clone(&self.entry));
    }

    /// Lets the transaction that it has begun come to nothing, because of an error.
    pub(crate) fn spoil(&mut self, error: ErrorReply) -> ErrorReply {
        if let Some(transaction) = &mut self.transaction {
            transaction.abort();
        }
        error
    }

    /// Whether the selected keyspace is strong.
    pub(crate) fn is_strong(&self, node: &dyn NodeView) -> bool {
        let layout = node.layout();
        let own = layout.as_ref().and_then(|layout| layout.keyspace(self.keyspace));
        own.is_some_and(|own| own.mode == Mode::Strong)
    }

    /// Where its commands run.
    pub(crate) fn aim(&self, node: &dyn NodeView) -> Target {
        let follows = self.by_any_replica && self.is_strong(node);
        let read = self.read.or(follows.then_some(Consistency::Follower));
        Target { keyspace: self.keyspace, read, write: self.write }
    }

    /// Selects a keyspace by number: 0 is `default`, the others follow in the order of their ids.
    ///
    /// # Errors
    /// redis-server's text for a number that is not in use.
    pub(crate) fn select(&mut self, number: i64, node: &dyn NodeView) -> Result<(), ErrorReply> {
        self.keyspace = match number {
            0 => KeyspaceId::DEFAULT,
            _ => {
                numbered(number, node).ok_or_else(|| ErrorReply::err("DB index is out of range"))?
            }
        };
        self.entry.edit(|profile| profile.database = number);
        Ok(())
    }

    /// Selects a keyspace by name.
    ///
    /// # Errors
    /// There is none of that name.
    pub(crate) fn select_named(
        &mut self,
        name: &str,
        node: &dyn NodeView,
    ) -> Result<(), ErrorReply> {
        let (number, keyspace) = named(name, node)
            .ok_or_else(|| kvorum_core::Error::NoKeyspace(name.to_owned()))
            .map_err(ErrorReply::from)?;
        self.keyspace = keyspace;
        self.entry.edit(|profile| profile.database = number);
        Ok(())
    }
}

fn numbered(number: i64, node: &dyn NodeView) -> Option<KeyspaceId> {
    let layout = node.layout()?;
    let keyspace = layout.keyspaces().get(usize::try_from(number).ok()?)?;
    Some(keyspace.id)
}

fn named(name: &str, node: &dyn NodeView) -> Option<(i64, KeyspaceId)> {
    let layout = node.layout()?;
    let mut numbered = (0..).zip(layout.keyspaces());
    numbered.find(|(_, ks)| ks.name == name).map(|(number, ks)| (number, ks.id))
}
