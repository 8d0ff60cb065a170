//! Evaluation of one operation: it reads through the overlay and adds its effects to it.

use std::ops::RangeInclusive;

use bytes::Bytes;
use kvorum_core::{
    Action, Answer, Compare, Condition, Done, Error, Executed, Hlc, Intent, Item, KeyspaceId, Op,
    Output, Refusal, Reply, Slot, Step, Store, Txn, Version, Want, Writer, limits,
};

use crate::action::{ActionContext, Effect, Value, Write, builds_on_value};
use crate::deletions::Deletions;
use crate::overlay::{CorruptValue, FullKey, Overlay};

/// The state and parameters with which an operation is evaluated.
pub struct Evaluation<'a> {
    /// The applied state.
    pub store: &'a mut dyn Store,
    /// Receives the effects.
    pub overlay: &'a mut Overlay,
    /// The applied deletions.
    pub deletions: &'a Deletions,
    /// The slots of the partition.
    pub slots: &'a RangeInclusive<Slot>,
    /// The version of everything written; see [`command_version`]. Its timestamp is log time.
    pub version: Version,
    /// Limit on the total size of the values written.
    pub max_bytes: usize,
    /// The number of acknowledgements reported in the reply.
    pub majority: usize,
}

/// Why an operation was not executed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// It needs a value that is unreadable on this replica.
    #[error(transparent)]
    Corrupt(#[from] CorruptValue),
    /// The client gets this error.
    #[error(transparent)]
    Refused(#[from] Error),
}

impl From<CommandError> for Error {
    fn from(error: CommandError) -> Error {
        match error {
            CommandError::Corrupt(_) => Error::Corrupt { executed: Executed::No },
            CommandError::Refused(error) => error,
        }
    }
}

impl Evaluation<'_> {
    /// Evaluates a get, put, delete, transaction or flush.
    ///
    /// # Errors
    /// [`CommandError`]; the overlay is then unchanged.
    pub fn run(&mut self, keyspace: KeyspaceId, op: &Op) -> Result<Reply, CommandError> {
        let was_live = match op {
            Op::Txn(txn) => return Ok(Reply::Txn(self.txn(keyspace, txn)?)),
            Op::Get { key, want } => {
                let found = self.get(keyspace, key, *want == Want::Value)?;
                let item =
                    |Value { header, bytes }| Item { key: key.clone(), header, value: bytes };
                return Ok(found.map(item).map_or(Reply::Missing(None), Reply::Found));
            }
            Op::Put { key, value, expiry, tag } => {
                let action = Action::Put { value: value.clone(), expiry: Some(*expiry), tag: *tag };
                self.step(keyspace, &Step::new(key.clone(), action), &mut self.budget())?.existed
            }
            Op::Delete { key } => {
                self.step(keyspace, &Step::new(key.clone(), Action::Delete), &mut self.budget())?
                    .existed
            }
            Op::Flush { .. } => {
                self.overlay.flush(keyspace, self.slots, self.version);
                false
            }
            Op::Scan { .. } | Op::Count { .. } | Op::Batch(_) => {
                return Err(Error::invalid("this operation cannot be part of a batch").into());
            }
        };
        Ok(Reply::Written { version: self.version, acked: self.majority, was_live })
    }

    pub(crate) fn txn(&mut self, keyspace: KeyspaceId, txn: &Txn) -> Result<Answer, CorruptValue> {
        let savepoint = self.overlay.savepoint();
        self.within(keyspace, txn, &mut self.budget())
            .inspect_err(|_| self.overlay.roll_back(savepoint))
    }

    const fn budget(&self) -> Budget {
        Budget { write: self.max_bytes, returned: 0 }
    }

    const fn time_ms(&self) -> u64 {
        self.version.hlc.wall_ms()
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
        let savepoint = self.overlay.savepoint();
        let mut answer = Answer { held, steps: Vec::with_capacity(steps.len()) };
        for step in steps {
            let done = self.step(keyspace, step, budget)?;
            let failed = txn.atomic && done.refusal().is_some();
            answer.steps.push(done);
            if failed {
                self.overlay.roll_back(savepoint);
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
            Condition::Absent => found.is_none(),
            Condition::AbsentSince(since) => {
                let last = self.overlay.last_version(self.store, &full_key(keyspace, &compare.key));
                let deleted = self.deletions.newest(keyspace, &compare.key);
                found.is_none() && last <= Some(*since) && deleted <= *since
            }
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
        let key = full_key(keyspace, &step.key);
        let stored = self.stored(&key, needed)?;
        let old = stored.as_ref().map(|value| value.header);
        let before = stored.filter(|value| value.header.live_at(self.time_ms()));
        let existed = before.is_some();
        let mut version = before.as_ref().map(|value| value.header.version);
        if matches!(step.action, Action::Watch) {
            version.get_or_insert(self.version);
        }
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
                if let Some(old) = old {
                    self.overlay.delete(key, &old, self.version.hlc);
                }
                version = None;
                output
            }
            Ok(Effect { write: Write::Put(value), output }) => {
                budget.write = budget.write.saturating_sub(value.bytes.len());
                version = Some(self.version);
                self.overlay.put(
                    key,
                    value,
                    if old.is_some() { Intent::Value } else { Intent::NewKey },
                );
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
            ActionContext { version: self.version, time_ms: self.time_ms(), budget: budget.write };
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
        let stored = self.stored(&full_key(keyspace, key), bytes)?;
        Ok(stored.filter(|value| value.header.live_at(self.time_ms())))
    }

    /// As [`Self::get`], but including an expired value.
    fn stored(&mut self, key: &FullKey, bytes: bool) -> Result<Option<Value>, CorruptValue> {
        if bytes {
            return self.overlay.value(self.store, key, self.version.hlc.wall_ms());
        }
        Ok(self.overlay.header(self.store, key).map(|header| Value { header, bytes: Bytes::new() }))
    }
}

fn full_key(keyspace: KeyspaceId, key: &Bytes) -> FullKey {
    (keyspace, Slot::of(key), key.clone())
}

/// The value bytes that a command may still write, and those it has returned.
struct Budget {
    write: usize,
    returned: usize,
}

impl Budget {
    /// Counts bytes towards the reply limit, from which the first value is exempt.
    fn charge(&mut self, bytes: usize) -> Result<(), Refusal> {
        if self.returned > 0 && self.returned + bytes > limits::MAX_TXN_ANSWER {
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
