//! Execution of writes and transactions.
//!
//! Changes gather in an overlay and are committed to the store in one frame with the applied index,
//! so a crash cannot apply a command twice or in part. Versions come from the log's hybrid clock,
//! which gives no two entries the same timestamp.
//!
//! **Invariant:** a command is answered only after its changes are committed to the store. They
//! need not be durable there, because the log is durable on a majority.

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_core::{
    Action, Answer, Change, Compare, Condition, Done, Expiry, Hlc, Item, KeyspaceId, Output,
    Record, Refusal, Reply, Slot, Step, Store, Txn, Version, Writer, limits,
};

use crate::action::{ActionContext, Effect, Value, Write, builds_on_value};

/// Limit on the value bytes in one reply; the first value is exempt. All replicas must agree on it,
/// because a step that exceeds it is not executed.
const MAX_RETURNED: usize = limits::MAX_TXN_ANSWER;

/// A key with its keyspace and slot, ordered as the store scans them.
pub type FullKey = (KeyspaceId, Slot, Bytes);

/// Executes commands and buffers their changes, as an overlay on the store, until they are
/// committed.
#[derive(Debug, Default)]
pub struct StateMachine {
    changes: BTreeMap<FullKey, Option<Value>>,
    bytes: usize,
}

/// A write to one keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Sets a key.
    Put {
        /// The key.
        key: Bytes,
        /// Its new value.
        value: Bytes,
        /// A relative expiry counts from [`ApplyContext::time_ms`].
        expiry: Expiry,
        /// Stored in the value's header.
        tag: u32,
    },
    /// Deletes a key.
    Delete {
        /// The key.
        key: Bytes,
    },
    /// Runs a transaction.
    Txn(Txn),
}

/// The inputs of a command besides the data. They must be equal on all replicas.
#[derive(Clone, Copy, Debug)]
pub struct ApplyContext {
    /// The version of everything the command writes; see [`command_version`].
    pub version: Version,
    /// Log time, in milliseconds since 1970.
    pub time_ms: u64,
    /// Limit on the total size of the values written.
    pub max_bytes: usize,
    /// The number of acknowledgements reported in the reply.
    pub majority: usize,
}

/// A stored value is unreadable, so this replica cannot compute the same result as the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a value fails its checksum")]
pub struct CorruptValue;

/// The overlay's entries for the keys of a transaction before it began.
struct Savepoint {
    /// `None` for a key that had no change.
    changes: Vec<(FullKey, Option<Option<Value>>)>,
    bytes: usize,
}

impl StateMachine {
    /// Applies an operation. Later operations see its changes at once, reads after
    /// [`Self::commit`].
    ///
    /// # Errors
    /// [`CorruptValue`] if a value it needs is unreadable: the replica must stop.
    pub fn apply(
        &mut self,
        store: &mut dyn Store,
        keyspace: KeyspaceId,
        operation: &Operation,
        context: ApplyContext,
    ) -> Result<Reply, CorruptValue> {
        let ApplyContext { version, time_ms, max_bytes, majority } = context;
        Execution { store, machine: self, version, time_ms, max_bytes }
            .run(keyspace, operation, majority)
    }

    /// The keys with uncommitted changes.
    pub fn pending_keys(&self) -> impl Iterator<Item = &FullKey> {
        self.changes.keys()
    }

    /// Bytes of the changes.
    pub const fn pending_bytes(&self) -> usize {
        self.bytes
    }

    /// Commits the changes atomically with the caller's `progress` records. Returns false if the
    /// store's frame is full. No sync is awaited, since the log can replay them.
    pub fn commit(&mut self, progress: Vec<Change>, store: &mut dyn Store) -> bool {
        let changes = self.changes.iter().map(|(key, value)| change(key, value.as_ref()));
        let changes: Vec<Change> = changes.chain(progress).collect();
        let committed = store.commit_unawaited(&changes).is_ok();
        if committed {
            self.changes.clear();
            self.bytes = 0;
        }
        committed
    }

    fn savepoint(&self, keyspace: KeyspaceId, txn: &Txn) -> Savepoint {
        let keys = txn.keys().map(|key| (keyspace, Slot::of(key), key.clone()));
        let changes = keys.map(|key| (key.clone(), self.changes.get(&key).cloned()));
        Savepoint { changes: changes.collect(), bytes: self.bytes }
    }

    fn roll_back(&mut self, savepoint: Savepoint) {
        for (key, change) in savepoint.changes {
            match change {
                Some(value) => self.changes.insert(key, value),
                None => self.changes.remove(&key),
            };
        }
        self.bytes = savepoint.bytes;
    }
}

fn change((keyspace, slot, key): &FullKey, value: Option<&Value>) -> Change {
    let (keyspace, slot) = (*keyspace, *slot);
    match value {
        Some(Value { header, bytes }) => Change::Put(Record {
            keyspace,
            slot,
            key: key.clone(),
            version: header.version,
            value_type: header.value_type,
            tag: header.tag,
            expire_ms: header.expire_ms,
            value: Some(bytes.clone()),
        }),
        None => Change::Remove { keyspace, slot, from: key.clone(), to: successor(key) },
    }
}

fn successor(key: &[u8]) -> Bytes {
    let mut next = Vec::with_capacity(key.len() + 1);
    next.extend_from_slice(key);
    next.push(0);
    next.into()
}

/// One command being executed; see [`ApplyContext`].
struct Execution<'a> {
    store: &'a mut dyn Store,
    machine: &'a mut StateMachine,
    version: Version,
    time_ms: u64,
    max_bytes: usize,
}

impl Execution<'_> {
    /// Executes an operation.
    ///
    /// # Errors
    /// [`CorruptValue`] if a value it needs cannot be read here: the replica must not go on.
    fn run(
        &mut self,
        keyspace: KeyspaceId,
        operation: &Operation,
        majority: usize,
    ) -> Result<Reply, CorruptValue> {
        let step = match operation {
            Operation::Txn(txn) => return self.txn(keyspace, txn).map(Reply::Txn),
            Operation::Put { key, value, expiry, tag } => {
                let (value, expiry, tag) = (value.clone(), Some(*expiry), *tag);
                Step {
                    key: key.clone(),
                    previous: false,
                    action: Action::Put { value, expiry, tag },
                }
            }
            Operation::Delete { key } => {
                Step { key: key.clone(), previous: false, action: Action::Delete }
            }
        };
        let mut budget = Budget { write: self.max_bytes, returned: 0 };
        let done = self.step(keyspace, &step, &mut budget)?;
        Ok(Reply::Written { version: self.version, acked: majority, was_live: done.existed })
    }

    /// Executes a transaction.
    ///
    /// # Errors
    /// [`CorruptValue`] if a value it needs cannot be read here.
    fn txn(&mut self, keyspace: KeyspaceId, txn: &Txn) -> Result<Answer, CorruptValue> {
        let mut budget = Budget { write: self.max_bytes, returned: 0 };
        self.within(keyspace, txn, &mut budget)
    }

    fn within(
        &mut self,
        keyspace: KeyspaceId,
        txn: &Txn,
        budget: &mut Budget,
    ) -> Result<Answer, CorruptValue> {
        let mut held = true;
        for compare in &txn.compare {
            held = held && self.holds(keyspace, compare)?;
        }
        let steps = if held { &txn.then } else { &txn.otherwise };
        let savepoint = txn.atomic.then(|| self.machine.savepoint(keyspace, txn));
        let mut answer = Answer { held, steps: Vec::with_capacity(steps.len()) };
        for step in steps {
            let done = self.step(keyspace, step, budget)?;
            let failed = txn.atomic && done.refusal().is_some();
            answer.steps.push(done);
            if failed && let Some(savepoint) = savepoint {
                self.machine.roll_back(savepoint);
                // Nobody is shown these results, and the reply cache keeps only short answers.
                for done in &mut answer.steps {
                    let output = done.refusal().map_or(Output::Done, Output::Refused);
                    *done = Done { existed: false, previous: None, version: None, output };
                }
                break;
            }
        }
        Ok(answer)
    }

    fn holds(&mut self, keyspace: KeyspaceId, compare: &Compare) -> Result<bool, CorruptValue> {
        let value = matches!(compare.condition, Condition::Value(_));
        let found = self.get(keyspace, &compare.key, value)?;
        let header = found.as_ref().map(|value| value.header);
        Ok(match &compare.condition {
            Condition::Absent | Condition::AbsentSince(_) => found.is_none(),
            Condition::Present => found.is_some(),
            Condition::Version(version) => header.is_some_and(|h| h.version == *version),
            Condition::Value(value) => found.is_some_and(|f| f.bytes == *value),
            Condition::TagBelow(tag) => header.is_none_or(|h| h.tag < *tag),
        })
    }

    fn step(
        &mut self,
        keyspace: KeyspaceId,
        step: &Step,
        budget: &mut Budget,
    ) -> Result<Done, CorruptValue> {
        if let Action::Txn(inner) = &step.action {
            let answer = self.within(keyspace, inner, budget)?;
            let output = Output::Txn(Box::new(answer));
            return Ok(Done { existed: false, previous: None, version: None, output });
        }
        let needed = step.previous || builds_on_value(&step.action);
        let before = self.get(keyspace, &step.key, needed)?;
        let existed = before.is_some();
        let mut version = before.as_ref().map(|value| value.header.version);
        let previous = before.as_ref().filter(|_| step.previous);
        let after = match previous.map_or(Ok(()), |value| budget.charge(value.bytes.len())) {
            Ok(()) => self.after(keyspace, &step.action, before.as_ref(), budget)?,
            Err(refusal) => Err(refusal),
        };
        let output = match after {
            Err(refusal) => Output::Refused(refusal),
            Ok(Effect { write: Write::Nothing, output }) => output,
            Ok(Effect { write: Write::Remove, output }) => {
                // What has expired is removed as well, so that it is no longer counted.
                let slot = Slot::of(&step.key);
                if existed || self.store.header(keyspace, slot, &step.key).is_some() {
                    self.set(keyspace, &step.key, None);
                }
                version = None;
                output
            }
            Ok(Effect { write: Write::Put(value), output }) => {
                budget.write = budget.write.saturating_sub(value.bytes.len());
                version = Some(self.version);
                self.set(keyspace, &step.key, Some(value));
                output
            }
        };
        let key = &step.key;
        let item = |Value { header, bytes }| Item { key: key.clone(), header, value: bytes };
        let refused = output == Output::Refused(Refusal::AnswerTooLong);
        let previous = before.filter(|_| step.previous && !refused).map(item);
        Ok(Done { existed, previous, version, output })
    }

    /// Evaluates an action, including a copy from another key.
    fn after(
        &mut self,
        keyspace: KeyspaceId,
        action: &Action,
        before: Option<&Value>,
        budget: &Budget,
    ) -> Result<Result<Effect, Refusal>, CorruptValue> {
        let context =
            ActionContext { version: self.version, time_ms: self.time_ms, budget: budget.write };
        let Action::Copy { from } = action else { return Ok(context.outcome(action, before)) };
        let Some(source) = self.get(keyspace, from, true)? else {
            return Ok(Err(Refusal::NoSuchKey));
        };
        if source.bytes.len() > budget.write {
            return Ok(Err(Refusal::TooLong));
        }
        let write = context.put(source.bytes, source.header.tag, source.header.expire_ms);
        Ok(Ok(Effect { write, output: Output::Done }))
    }

    /// The value of a key at the time of the command; its bytes only if they are needed.
    fn get(
        &mut self,
        keyspace: KeyspaceId,
        key: &Bytes,
        bytes: bool,
    ) -> Result<Option<Value>, CorruptValue> {
        let slot = Slot::of(key);
        let changed = self.machine.changes.get(&(keyspace, slot, key.clone()));
        let found = match changed {
            Some(changed) => changed.clone(),
            None if bytes => match self.store.value(keyspace, slot, key) {
                Ok(found) => found.map(|(s, bytes)| Value { header: s.header, bytes }),
                Err(_) => return Err(CorruptValue),
            },
            None => {
                let stored = self.store.header(keyspace, slot, key);
                stored.map(|s| Value { header: s.header, bytes: Bytes::new() })
            }
        };
        Ok(found.filter(|value| value.header.live_at(self.time_ms)))
    }

    fn set(&mut self, keyspace: KeyspaceId, key: &Bytes, value: Option<Value>) {
        let weight = |value: &Option<Value>| value.as_ref().map_or(0, |value| value.bytes.len());
        let new = key.len() + weight(&value);
        let old = self.machine.changes.insert((keyspace, Slot::of(key), key.clone()), value);
        let old = old.map_or(0, |old| key.len() + weight(&old));
        self.machine.bytes = self.machine.bytes + new - old;
    }
}

/// The value bytes that a command may still write, and those it has returned.
struct Budget {
    write: usize,
    returned: usize,
}

impl Budget {
    /// Counts bytes towards the reply limit.
    fn charge(&mut self, bytes: usize) -> Result<(), Refusal> {
        if self.returned > 0 && self.returned + bytes > MAX_RETURNED {
            return Err(Refusal::AnswerTooLong);
        }
        self.returned += bytes;
        Ok(())
    }
}

/// The version of command number `ordinal` in the log entry with this timestamp.
#[must_use]
pub const fn command_version(stamp: Hlc, ordinal: u32) -> Version {
    Version { hlc: stamp, writer: Writer(ordinal) }
}

/// Evaluates a transaction that only reads.
pub(crate) fn read_txn(
    store: &mut dyn Store,
    keyspace: KeyspaceId,
    txn: &Txn,
    time_ms: u64,
) -> Result<Answer, CorruptValue> {
    let machine = &mut StateMachine::default();
    Execution { store, machine, version: Version::default(), time_ms, max_bytes: 0 }
        .txn(keyspace, txn)
}
