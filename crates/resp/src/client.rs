//! Per-connection settings: keyspace, consistency, protocol version, name.

use std::collections::BTreeSet;
use std::sync::Arc;

use kvorum_core::{Consistency, Error, KeyspaceId, Layout, Mode, Slot};
use kvorum_node::NodeView;

use crate::arg::Arg;
use crate::clients::{Activity, Entry, Totals};
use crate::database::{Selection, unassigned_number};
use crate::error::ErrorReply;
use crate::monitor::Monitor;
use crate::postponed::Rest;
use crate::queue::Target;
use crate::subscriptions::Subscriptions;
use crate::table::Command;
use crate::tracking::Tracking;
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
    selection: Selection,
    /// The selection no longer resolves, and `keyspace` must not be used.
    orphaned: bool,
    /// The keyspace of its commands, or the placeholder of an unassigned database.
    pub(crate) keyspace: KeyspaceId,
    /// What it is [noted](crate::cross_slot::note_sender) to have sent.
    pub(crate) noted: Vec<(KeyspaceId, Box<[u8]>)>,
    /// The version of the layout that the connection follows.
    pub(crate) layout_version: u64,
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
    /// What has yet to follow the beginning of the reply to its last EXEC.
    pub(crate) rest_of_exec: Rest,
    /// The keys that the next transaction wants unchanged (`WATCH`).
    pub(crate) watched: Vec<Watched>,
    /// How many replicas had acknowledged its last write in the selected keyspace when that was answered.
    pub(crate) last_acked: usize,
    /// The same for the other keyspaces that it has written to.
    pub(crate) acked_elsewhere: std::collections::BTreeMap<KeyspaceId, usize>,
    /// The slots whose last command was answered with MOVED.
    pub(crate) redirected: BTreeSet<Slot>,
    /// Its channels and patterns.
    pub(crate) subscriptions: Subscriptions,
    /// Present after `CLIENT TRACKING ON`.
    pub(crate) tracking: Option<Box<Tracking>>,
    /// Present after `MONITOR`.
    pub(crate) monitor: Option<Monitor>,
    /// The name of its last command.
    pub(crate) last_command: Option<&'static str>,
    pub(crate) totals: Totals,
    /// How it appears in `CLIENT LIST`.
    pub(crate) entry: Arc<Entry>,
}

impl Client {
    /// The settings of a new connection.
    pub(crate) fn new(entry: Arc<Entry>) -> Client {
        Client {
            selection: Selection::Number(0),
            orphaned: false,
            keyspace: KeyspaceId::DEFAULT,
            layout_version: 0,
            read: None,
            write: None,
            by_any_replica: false,
            replies: Replies::On,
            transaction: None,
            rest_of_exec: Rest::new(),
            noted: Vec::new(),
            watched: Vec::new(),
            last_acked: 0,
            acked_elsewhere: std::collections::BTreeMap::new(),
            redirected: BTreeSet::new(),
            subscriptions: Subscriptions::default(),
            tracking: None,
            monitor: None,
            last_command: None,
            totals: Totals::default(),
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
        *self = Client { totals: self.totals, ..Client::new(Arc::clone(&self.entry)) };
    }

    /// Updates its line in `CLIENT LIST`; `more` adds what only the session knows.
    pub(crate) fn note_activity(&self, more: impl FnOnce(&mut Activity)) {
        let mut activity = self.entry.activity();
        activity.command = self.last_command;
        activity.subscriptions = self.subscriptions.counts();
        activity.multi = self.transaction.as_ref().map(Transaction::commands);
        activity.read_only = self.by_any_replica;
        activity.redirect = self.tracking.as_ref().map(|tracking| tracking.options.redirect);
        activity.monitors = self.monitor.is_some();
        activity.watched = self.watched.len();
        activity.totals = self.totals;
        more(&mut activity);
    }

    /// Lets the transaction that it has begun come to nothing, because of an error.
    pub(crate) fn spoil(&mut self, error: ErrorReply) -> ErrorReply {
        if let Some(transaction) = &mut self.transaction {
            transaction.abort();
        }
        error
    }

    /// Like [`Client::spoil`], but a refused EXEC ends the transaction, as in redis-server.
    pub(crate) fn refuse(&mut self, command: &Command, error: ErrorReply) -> ErrorReply {
        if command.name == "exec" {
            self.transaction = None;
            self.watched.clear();
        }
        self.spoil(error)
    }

    /// Like [`Client::refuse`], for an error in the command itself. For EXEC, redis-server reports
    /// that as the reason of an EXECABORT.
    pub(crate) fn reject(&mut self, command: &Command, error: ErrorReply) -> ErrorReply {
        let error = self.refuse(command, error);
        let reason = match (command.name, error.code) {
            ("exec", "ERR") => error.text,
            ("exec", "NOAUTH" | "NOPERM") => format!("{} {}", error.code, error.text).into(),
            // Clients retry on codes such as CLUSTERDOWN, which redis-server also keeps for EXEC.
            _ => return error,
        };
        ErrorReply::new("EXECABORT", format!("Transaction discarded because of: {reason}"))
    }

    /// Whether the selected keyspace is strong.
    pub(crate) fn is_strong(&self, node: &dyn NodeView) -> bool {
        let layout = node.layout();
        let own = layout.as_ref().and_then(|layout| layout.keyspace(self.keyspace));
        own.map_or(self.is_unassigned(), |own| own.mode == Mode::Strong)
    }

    /// Where its commands run.
    pub(crate) fn aim(&self, node: &dyn NodeView) -> Target {
        let follows = self.by_any_replica && self.is_strong(node);
        let read = self.read.or(follows.then_some(Consistency::Follower));
        Target {
            keyspace: self.keyspace,
            layout_version: self.layout_version,
            read,
            write: self.write,
        }
    }

    /// Whether the selected database has no keyspace yet.
    pub(crate) fn is_unassigned(&self) -> bool {
        unassigned_number(self.keyspace).is_some()
    }

    /// The error of its data commands, if what it selected no longer exists.
    pub(crate) fn missing_keyspace(&self) -> Option<Error> {
        self.orphaned.then(|| {
            Error::NoKeyspace(match &self.selection {
                Selection::Number(number) => format!("db{number}"),
                Selection::Name(name) => name.clone(),
            })
        })
    }

    /// Selects a database.
    ///
    /// # Errors
    /// redis-server's text for a number that is neither assigned nor below 16.
    pub(crate) fn select(&mut self, number: i64, node: &dyn NodeView) -> Result<(), ErrorReply> {
        let selection = u16::try_from(number).ok().map(Selection::Number);
        selection
            .and_then(|selection| self.switch(selection, node))
            .ok_or_else(|| ErrorReply::err("DB index is out of range"))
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
        self.switch(Selection::Name(name.to_owned()), node)
            .ok_or_else(|| Error::NoKeyspace(name.to_owned()).into())
    }

    /// Resolves its selection in a new layout.
    pub(crate) fn follow(&mut self, layout: Option<&Layout>) {
        let keyspace = self.selection.resolve(layout);
        (self.orphaned, self.keyspace) = (keyspace.is_none(), keyspace.unwrap_or(self.keyspace));
        let number = match self.selection {
            Selection::Number(number) => Some(number),
            Selection::Name(_) => {
                layout.and_then(|layout| layout.keyspace(self.keyspace)?.database)
            }
        };
        self.entry.edit(|profile| profile.database = number.map_or(-1, i64::from));
        if let Some(layout) = layout {
            self.watched.iter_mut().for_each(|watched| watched.follow(layout));
        }
    }

    /// The replicas besides the first that had acknowledged its last write in each keyspace.
    pub(crate) fn acknowledgements(&self) -> impl Iterator<Item = (KeyspaceId, usize)> {
        let is_written = self.last_acked > 0;
        let elsewhere = self.acked_elsewhere.iter().map(|(keyspace, acked)| (*keyspace, *acked));
        let elsewhere =
            elsewhere.filter(move |(keyspace, _)| !is_written || *keyspace != self.keyspace);
        let selected = (is_written || self.acked_elsewhere.is_empty())
            .then_some((self.keyspace, self.last_acked));
        elsewhere.chain(selected).map(|(keyspace, acked)| (keyspace, acked.saturating_sub(1)))
    }

    fn switch(&mut self, selection: Selection, node: &dyn NodeView) -> Option<()> {
        let layout = node.layout();
        if self.last_acked > 0 {
            self.acked_elsewhere.insert(self.keyspace, std::mem::take(&mut self.last_acked));
            self.acked_elsewhere.retain(|id, _| {
                layout.as_ref().is_none_or(|layout| layout.keyspace(*id).is_some())
            });
        }
        selection.resolve(layout.as_deref())?;
        self.selection = selection;
        self.follow(layout.as_deref());
        Some(())
    }
}
