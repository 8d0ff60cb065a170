//! Transactions of strong keyspaces, and their results.

use bytes::Bytes;
use kvorum_auth::present_client;
use kvorum_core::CrossSlotLog;
use kvorum_core::{
    Action, Answer, Condition, Done, Error, Expiry, Identity, Item, KeyspaceId, Layout, Mode, Op,
    Outcome, Output, Refusal, Reply, Slot, Step, Txn, ValueType, Version, limits,
};

use super::{Call, Data, answer};

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnOutcome {
    /// Whether all comparisons held.
    pub held: bool,
    /// What became of the steps that were done.
    pub steps: Vec<StepResult>,
}

/// The result of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepResult {
    /// What was read.
    Read {
        /// The version of the value; `None` if there is none.
        version: Option<Version>,
        /// The value, if it was asked for and there is one; or the header of a collection.
        item: Option<Item>,
    },
    /// A value was asked for, and the key holds a collection of this type.
    WrongType(ValueType),
    /// A value was stored.
    Stored(Stored),
    /// Whether there was a value whose expiry could be changed.
    Expires(bool, Stored),
    /// A value was deleted.
    Deleted(Stored),
    /// A number was added; the sum.
    Added(i64, Stored),
    /// Nothing was done, because what is stored does not allow it.
    Refused(Refusal),
}

/// A step that wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The version of the key now; `None` if it has no value.
    pub version: Option<Version>,
    /// How many replicas had it durable by then.
    pub acked: u32,
    /// Whether the key was live before.
    pub was_live: bool,
}

impl Data {
    /// Refuses what only strong keyspaces can do.
    ///
    /// # Errors
    /// [`Error::NotStrong`] in an eventual keyspace, and those of [`Data::keyspace`].
    pub fn require_strong(&self, keyspace: &str, what: &'static str) -> Outcome<()> {
        let (layout, id) = self.keyspace(keyspace)?;
        if is_strong(&layout, id) { Ok(()) } else { Err(Error::NotStrong(what)) }
    }

    /// Runs a call that is a transaction.
    ///
    /// # Errors
    /// Those of the operation, [`Error::NotStrong`], [`Error::CrossSlot`], and [`Error::Invalid`]
    /// if a step of an atomic transaction failed.
    pub async fn transact(&self, identity: &Identity, call: Call) -> Outcome<TxnOutcome> {
        let Op::Txn(txn) = &call.op else {
            return Err(Error::invalid("the operation is not a transaction"));
        };
        let (layout, id) = self.keyspace(&call.keyspace)?;
        if !is_strong(&layout, id) {
            return Err(Error::NotStrong("a transaction"));
        }
        let partition = layout.partition_of(id, slot_of(txn, layout.is_sharded(id))?);
        let replicas = partition.map_or(0, |partition| layout.replicas(partition).len());
        let acked = u32::try_from(replicas / 2 + 1).unwrap_or(u32::MAX);
        let lost = answer::lost(txn.is_write());
        let actions = |steps: &[Step]| steps.iter().map(kind_of).collect::<Vec<Kind>>();
        let kinds = (actions(&txn.then), actions(&txn.otherwise));
        if let Some((log, [one, other])) =
            self.backend.cross_slot().zip(CrossSlotLog::spanning(txn.keys()))
        {
            log.note(id, CrossSlotLog::TRANSACTION, [one, other], || {
                Some(present_client()?.to_string())
            });
        }
        let atomic = txn.atomic;
        let Reply::Txn(answer) = self.run(identity, call).await? else { return Err(lost) };
        if let Some((index, refusal)) = answer.first_refusal().filter(|_| atomic) {
            let branch = if answer.held { "" } else { " of the else branch" };
            return Err(Error::invalid(format!(
                "the step at index {index}{branch} failed: {refusal}; the transaction was rolled \
                 back and nothing was executed"
            )));
        }
        let Answer { held, steps } = answer;
        let kinds = if held { kinds.0 } else { kinds.1 };
        if kinds.len() != steps.len() {
            return Err(lost);
        }
        let results = kinds.into_iter().zip(steps).map(|(kind, done)| result(kind, done, acked));
        Ok(TxnOutcome { held, steps: results.collect() })
    }
}

/// Whether a transaction and its keys and values are within the limits.
pub(super) fn check(txn: &Txn, max_value: usize) -> Outcome<()> {
    if txn.operations() > limits::MAX_TXN_OPS {
        let text = format!("a transaction has at most {} operations", limits::MAX_TXN_OPS);
        return Err(Error::invalid(text));
    }
    txn.keys().try_for_each(|key| limits::check_key(key))?;
    let compared = txn.compare.iter().map(|compare| match &compare.condition {
        Condition::Value(value) => value.len(),
        _ => 0,
    });
    let written = txn.then.iter().chain(&txn.otherwise).map(|step| step.action.weight());
    let mut lengths = compared.chain(written);
    lengths.try_for_each(|len| limits::check_value(len, max_value))
}

/// The slot of the first key, which all keys must share in a sharded keyspace.
fn slot_of(txn: &Txn, sharded: bool) -> Outcome<Slot> {
    let mut slots = txn.keys().map(|key| Slot::of(key));
    let first = slots.next().ok_or(Error::invalid("the transaction names no key"))?;
    if !sharded || slots.all(|slot| slot == first) { Ok(first) } else { Err(Error::CrossSlot) }
}

fn is_strong(layout: &Layout, keyspace: KeyspaceId) -> bool {
    layout.keyspace(keyspace).is_some_and(|keyspace| keyspace.mode == Mode::Strong)
}

/// The kind of a step.
#[derive(Clone, Copy)]
enum Kind {
    Read,
    Header,
    Store,
    Delete,
    Add,
    Expire,
}

const fn kind_of(step: &Step) -> Kind {
    match step.action {
        Action::Read | Action::Watch if step.previous => Kind::Read,
        Action::Read | Action::Watch => Kind::Header,
        Action::Delete => Kind::Delete,
        Action::Add(_) => Kind::Add,
        Action::Expire { .. } => Kind::Expire,
        _ => Kind::Store,
    }
}

fn result(kind: Kind, done: Done, acked: u32) -> StepResult {
    let stored = Stored { version: done.version, acked, was_live: done.existed };
    let found = done.previous.as_ref().map_or(ValueType::STRING, |item| item.header.value_type);
    match (kind, done.output) {
        (_, Output::Refused(refusal)) => StepResult::Refused(refusal),
        (Kind::Read, _) if found.is_collection() => StepResult::WrongType(found),
        (Kind::Read | Kind::Header, _) => {
            StepResult::Read { version: done.version, item: done.previous }
        }
        (Kind::Delete, _) => StepResult::Deleted(stored),
        (Kind::Add, Output::Integer(sum)) => StepResult::Added(sum, stored),
        (Kind::Expire, output) => StepResult::Expires(output == Output::Integer(1), stored),
        (Kind::Store | Kind::Add, _) => StepResult::Stored(stored),
    }
}

/// The step that stores a value.
pub fn put(key: Bytes, value: Bytes, expiry: Expiry, tag: u32) -> Step {
    Step::new(key, Action::Put { value, expiry: Some(expiry), tag })
}
