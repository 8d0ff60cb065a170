//! A tally of the requests to unsharded keyspaces that span slots, for the plan of a split.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;

use crate::{KeyspaceId, Slot};

/// Keyspaces times commands; later ones are not noted.
const MAX_TALLIES: usize = 4096;
const MAX_CLIENTS: usize = 4;
const MAX_KEY_BYTES: usize = 128;

/// The tallies of one process, by keyspace and command. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct CrossSlotLog(Arc<Mutex<BTreeMap<(KeyspaceId, Row), CrossSlotTally>>>);

/// A command, or one of the constants of [`CrossSlotLog`].
type Row = Cow<'static, str>;

/// The requests of one kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CrossSlotTally {
    /// Their number.
    pub count: u64,
    /// Two keys of the first that lie in different slots, cut if they are long.
    pub keys: [Bytes; 2],
    /// The first few of their senders.
    pub clients: Vec<String>,
}

impl CrossSlotLog {
    /// Stands for the command of scripts that use keys which they have not declared.
    pub const UNDECLARED: &str = "scripts with undeclared keys";
    /// Stands for the commands on all keys that a script or MULTI runs.
    pub const ALL_KEYS: &str = "KEYS, SCAN, RANDOMKEY, DBSIZE and FLUSHDB in scripts or MULTI";
    /// Stands for a SORT whose patterns may match keys of other slots.
    pub const SORT: &str = "SORT with BY or GET patterns";
    /// Only a leader sees those three, and it knows the id of a script but not its client. So each node also
    /// notes who has sent a script, or such a command directly, in a row of this prefix and the id or that row.
    pub const SENDERS: &str = "senders of ";
    /// Stands for the writes of one pipeline.
    pub const PIPELINE: &str = "pipelined writes";
    /// Stands for the transactions of gRPC and REST.
    pub const TRANSACTION: &str = "gRPC and REST transactions";

    /// The first key and the first of another slot, if there is one.
    pub fn spanning<'k>(mut keys: impl Iterator<Item = &'k Bytes>) -> Option<[&'k Bytes; 2]> {
        let first = keys.next()?;
        let mut slot = None;
        let other = keys.find(|key| {
            *key != first && Slot::of(key) != *slot.get_or_insert_with(|| Slot::of(first))
        })?;
        Some([first, other])
    }

    /// Counts a request. `client` is called only for some, since naming it is costly.
    pub fn note(
        &self,
        keyspace: KeyspaceId,
        command: impl Into<Row>,
        keys: [&[u8]; 2],
        client: impl FnOnce() -> Option<String>,
    ) {
        let mut tallies = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let row = (keyspace, command.into());
        // Some programs send a new script each time.
        let most = if row.1.starts_with(Self::SENDERS) { MAX_TALLIES / 2 } else { MAX_TALLIES };
        if tallies.len() >= most && !tallies.contains_key(&row) {
            return;
        }
        let tally = tallies.entry(row).or_insert_with(|| {
            let keys =
                keys.map(|key| Bytes::copy_from_slice(key.get(..MAX_KEY_BYTES).unwrap_or(key)));
            CrossSlotTally { keys, ..CrossSlotTally::default() }
        });
        let is_sampled = tally.count < 64 || tally.count.is_multiple_of(61);
        tally.count += 1;
        if is_sampled && tally.clients.len() < MAX_CLIENTS {
            let new = client().filter(|client| !tally.clients.contains(client));
            tally.clients.extend(new);
        }
    }

    /// The tallies of a keyspace, by command.
    #[must_use]
    pub fn of(&self, keyspace: KeyspaceId) -> Vec<(String, CrossSlotTally)> {
        let tallies = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let own = tallies.iter().filter(|((id, _), _)| *id == keyspace);
        own.map(|((_, command), tally)| (command.to_string(), tally.clone())).collect()
    }
}
