//! Evaluation of one operation: it reads through the overlay and adds its effects to it.

use std::cell::Cell;
use std::ops::RangeInclusive;

use bytes::Bytes;
use kvorum_core::{
    Action, Answer, Compare, Condition, Done, Error, Header, Hlc, Intent, Item, KeyStats,
    KeyspaceId, NotifyEvent, Op, Output, PREFETCHED, Refusal, Reply, Slot, Step, Store, Txn,
    ValueType, Version, Want, Writer, limits,
};

use crate::action::{ActionContext, Effect, Value, Write, builds_on_value};
use crate::collection::{Collection, PagedString};
use crate::deletions::Deletions;
use crate::error::CommandError;
use crate::meter::Meter;
use crate::overlay::{FullKey, Overlay, Savepoint};
use crate::prefetch::prefetch_steps;
use crate::reader::is_live;
use crate::runtime::Environment;
use crate::strings::{StringWrite, allows_pages, selected, visible_len};
use crate::{bulk, collection, db, notify, reader};

/// A transaction that has written this many bytes of values is metered from then on.
const UNMETERED_BYTES: usize = 1 << 20;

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
    /// Limit on the values that are written together, without a budget for large requests.
    pub max_bytes: usize,
    /// The number of acknowledgements reported in the reply.
    pub majority: usize,
    /// For a read, the time at which it arrived, which may be later than log time; else zero.
    pub wall_ms: u64,
    /// What interpreted commands need.
    pub environment: Environment<'a>,
}

impl<'a> Evaluation<'a> {
    /// Evaluates a get, put, delete, transaction, flush or load.
    ///
    /// # Errors
    /// [`CommandError`]; the overlay is then unchanged.
    pub fn run(&mut self, keyspace: KeyspaceId, op: &Op) -> Result<Reply, CommandError> {
        self.run_in(keyspace, None, op)
    }

    /// As [`Evaluation::run`], given the slot of the operation's key if that is known.
    ///
    /// # Errors
    /// As [`Evaluation::run`].
    pub fn run_in(
        &mut self,
        keyspace: KeyspaceId,
        slot: Option<Slot>,
        op: &Op,
    ) -> Result<Reply, CommandError> {
        let savepoint = self.overlay.savepoint();
        let reply = self.run_op(keyspace, slot, op);
        if self.store.has_missed() {
            self.overlay.roll_back(savepoint);
            return Err(CommandError::Cold);
        }
        reply
    }

    fn run_op(
        &mut self,
        keyspace: KeyspaceId,
        slot: Option<Slot>,
        op: &Op,
    ) -> Result<Reply, CommandError> {
        let full = |key: &Bytes| (keyspace, slot.unwrap_or_else(|| Slot::of(key)), key.clone());
        let was_live = match op {
            Op::Txn(txn) => return Ok(Reply::Txn(self.txn(keyspace, txn)?)),
            Op::Get { key, want } => {
                let key = full(key);
                let found = self.stored(&key, *want == Want::Value)?;
                let item = match found
                    .filter(|value| value.header.live_at(self.expiry_ms(keyspace)))
                {
                    Some(value) if value.header.value_type == ValueType::PAGED_STRING => self
                        .metered(|it, budget| it.paged_item(&key, *want == Want::Value, budget))?,
                    found => found.map(|value| value.into_item(key.2)),
                };
                return Ok(item.map_or(Reply::Missing(None), Reply::Found));
            }
            Op::Put { key, value, expiry, tag } => {
                let action = Action::Put { value: value.clone(), expiry: Some(*expiry), tag: *tag };
                let step = Step::new(key.clone(), action);
                let done = self.metered(|it, budget| {
                    it.key_step(full(key), &step, Position::default(), budget)
                })?;
                if let Some(refusal) = done.refusal() {
                    return Err(Error::invalid(refusal.to_string()).into());
                }
                done.existed
            }
            Op::Scan { from, prefix, want, .. } if self.environment.suspender.is_some() => {
                return reader::first_of_scan(self, keyspace, from, prefix, *want);
            }
            Op::Delete { key } => {
                let step = Step::new(key.clone(), Action::Delete);
                self.key_step(full(key), &step, Position::default(), &mut self.budget())?.existed
            }
            Op::Flush { .. } => {
                self.flush(keyspace)?;
                false
            }
            Op::Load(load) => {
                bulk::load(self, keyspace, load)?;
                false
            }
            Op::Scan { .. }
            | Op::Count { .. }
            | Op::Kill { .. }
            | Op::Batch(_)
            | Op::Feed(_)
            | Op::Dump(_) => {
                return Err(Error::invalid("this operation cannot be part of a batch").into());
            }
        };
        Ok(Reply::Written { version: self.version, acked: self.majority, was_live })
    }

    pub(crate) fn txn(&mut self, keyspace: KeyspaceId, txn: &Txn) -> Result<Answer, CommandError> {
        self.metered(|evaluation, budget| {
            budget.large_reply = txn.large_reply;
            if txn.operations() > limits::MAX_TXN_OPS {
                budget.meter(evaluation);
            }
            evaluation.within(keyspace, txn, budget)
        })
    }

    /// Evaluates one operation with a budget of its own, and rolls it back if it fails.
    pub(crate) fn metered<T>(
        &mut self,
        evaluate: impl FnOnce(&mut Self, &mut Budget<'a>) -> Result<T, CommandError>,
    ) -> Result<T, CommandError> {
        let savepoint = self.overlay.savepoint();
        let mut budget = self.budget();
        let mut result = evaluate(self, &mut budget);
        if self.environment.suspender.is_some() && result.is_ok() {
            result = self.write_back(savepoint, &mut budget).and(result);
        }
        if let Some(meter) = budget.meter {
            self.environment.runtime.time_share.charge(meter.elapsed());
            if result.is_ok() {
                self.environment.runtime.stats += budget.stats;
            }
        }
        result.inspect_err(|_| self.overlay.roll_back(savepoint))
    }

    /// Logs the deferred writes of a task, which ends its entry, while it can still be suspended.
    fn write_back(
        &mut self,
        savepoint: Savepoint,
        budget: &mut Budget<'a>,
    ) -> Result<(), CommandError> {
        for write in self.overlay.writes_since(savepoint) {
            let bytes = self.overlay.write_back(write);
            if bytes > 0 {
                budget.meter(self).work(bytes)?;
            }
        }
        self.overlay.written_back(savepoint);
        Ok(())
    }

    pub(crate) fn flush(&mut self, keyspace: KeyspaceId) -> Result<(), CommandError> {
        // Without its receipt, a key that has arrived would be stored again.
        self.check_no_move(keyspace, kvorum_core::moves::OPEN_PREFIX)?;
        let stamp = self.version.hlc;
        if self.overlay.count(self.store, keyspace.pages(), self.slots) > 0 {
            self.overlay.flush(keyspace.pages(), self.slots, stamp);
        }
        self.overlay.flush(keyspace, self.slots, stamp);
        Ok(())
    }

    pub(crate) fn budget(&self) -> Budget<'a> {
        Budget {
            written: 0,
            returned: 0,
            traced: 0,
            large_reply: false,
            string_write: StringWrite::Ordinary,
            meter: None,
            scripts: Vec::new(),
            script_home: Cell::new(None),
            stats: KeyStats::default(),
        }
    }

    pub(crate) const fn time_ms(&self) -> u64 {
        self.version.hlc.wall_ms()
    }

    /// Cluster time, in milliseconds since 1970. It stands still during an operation.
    pub(crate) fn cluster_ms(&self) -> u64 {
        self.time_ms().max(self.wall_ms).saturating_sub(self.environment.offset.0)
    }

    /// The log time up to which the keys of a keyspace have expired.
    #[inline]
    pub(crate) fn expiry_ms(&self, keyspace: KeyspaceId) -> u64 {
        self.environment.runtime.import_mode.expiry_time(keyspace, self.time_ms())
    }

    /// Whether a value has not expired.
    #[inline]
    pub(crate) fn is_live(
        &self,
        keyspace: KeyspaceId,
        header: &Header,
    ) -> Result<bool, CommandError> {
        let times = [self.time_ms(), self.wall_ms];
        is_live(header, keyspace, times, self.environment.runtime)
            .ok_or(CommandError::LogTimeBehind)
    }

    pub(crate) fn within(
        &mut self,
        keyspace: KeyspaceId,
        txn: &Txn,
        budget: &mut Budget<'a>,
    ) -> Result<Answer, CommandError> {
        let mut held = true;
        for compare in &txn.compare {
            held = held && self.holds(keyspace, compare, budget)?;
        }
        let steps = if held { &txn.then } else { &txn.otherwise };
        let savepoint = self.overlay.savepoint();
        let mut answer = Answer { held, steps: Vec::with_capacity(steps.len()) };
        for (index, step) in steps.iter().enumerate() {
            if index % PREFETCHED == 0 {
                prefetch_steps(keyspace, steps.split_at(index).1, self.store);
            }
            let done = self.step(
                keyspace,
                step,
                Position { next: steps.get(index + 1), atomic: txn.atomic },
                budget,
            )?;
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

    fn holds(
        &mut self,
        keyspace: KeyspaceId,
        compare: &Compare,
        budget: &mut Budget<'a>,
    ) -> Result<bool, CommandError> {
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
            Condition::Value(value) => {
                match found.filter(|it| !it.header.value_type.is_collection()) {
                    Some(found) => {
                        let key = full_key(keyspace, &compare.key);
                        visible_len(&key, &found)? == value.len()
                            && self.window(&key, &found, 0..value.len(), budget)?.bytes == *value
                    }
                    None => false,
                }
            }
            Condition::TagBelow(tag) => header.is_none_or(|h| h.tag < *tag),
        })
    }

    fn step(
        &mut self,
        keyspace: KeyspaceId,
        step: &Step,
        position: Position<'_>,
        budget: &mut Budget<'a>,
    ) -> Result<Done, CommandError> {
        let output = match &step.action {
            Action::Txn(inner) => Output::Txn(Box::new(self.within(keyspace, inner, budget)?)),
            Action::Command(command) => {
                return db::interpret(self, keyspace, &step.key, command, budget);
            }
            Action::Recall { metadata, source } => {
                let string = PagedString::decode(&full_key(keyspace, &step.key), metadata.clone())?;
                Output::Value(string.recall(*source, self, budget)?)
            }
            _ => return self.key_step(full_key(keyspace, &step.key), step, position, budget),
        };
        Ok(Done { existed: false, previous: None, version: None, output })
    }

    fn key_step(
        &mut self,
        key: FullKey,
        step: &Step,
        Position { next, atomic }: Position<'_>,
        budget: &mut Budget<'a>,
    ) -> Result<Done, CommandError> {
        let needed = step.previous || builds_on_value(&step.action);
        let stored = self.stored(&key, needed)?;
        if budget.written > UNMETERED_BYTES {
            budget.meter(self);
        }
        if let Some(meter) = &mut budget.meter {
            let stored_len = stored.as_ref().map_or(0, |value| value.bytes.len());
            meter.work(stored_len + step.action.weight() + 500)?;
            meter.check_effects(self.overlay.weight())?;
        }
        let old = stored.as_ref().map(|value| value.header);
        let mut before = stored.filter(|value| value.header.live_at(self.expiry_ms(key.0)));
        let existed = before.is_some();
        let mut version = before.as_ref().map(|value| value.header.version);
        if matches!(step.action, Action::Watch) {
            version.get_or_insert(self.version);
        }
        // A read takes its plain string along, because sharing the bytes would allocate.
        if step.previous
            && matches!(step.action, Action::Read)
            && let Some(value) = before.take_if(|it| it.header.value_type == ValueType::STRING)
        {
            let (previous, output) = match budget.charge(value.bytes.len(), self)? {
                Ok(()) => (Some(value.into_item(key.2)), Output::Done),
                Err(refusal) => (None, Output::Refused(refusal)),
            };
            return Ok(Done { existed, previous, version, output });
        }
        let (previous, admitted) = self.previous(&key, step, before.as_ref(), atomic, budget)?;
        let after = match (admitted, &step.action) {
            (Ok(()), Action::Copy { from }) => {
                self.copy(full_key(key.0, from), &key, next, budget)?
            }
            (Ok(()), action) => self.act(&key, action, before.as_ref(), budget)?,
            (Err(refusal), _) => Err(refusal),
        };
        let output = match after {
            Err(refusal) => Output::Refused(refusal),
            Ok(Effect { write: Write::Nothing, output }) => output,
            Ok(Effect { write: Write::Remove, output }) => {
                // What has expired is removed as well, so that it is no longer counted.
                if let Some(old) = old {
                    collection::delete(self.overlay, self.store, key, &old, self.version);
                }
                version = None;
                output
            }
            Ok(Effect { write: Write::Put(value), output }) => {
                budget.written += value.bytes.len();
                version = Some(self.version);
                let keeps_pages = existed && step.action.is_partial()
                    || matches!(step.action, Action::Expire { .. });
                if let Some(old) = old.filter(|_| !keeps_pages) {
                    collection::replace(self.overlay, self.store, &key, &old, self.version);
                }
                if self.overlay.notifies() {
                    self.notify(&key, &step.action, next, before.as_ref(), &value);
                }
                let intent = if old.is_some() { Intent::Value } else { Intent::NewKey };
                if budget.string_write == StringWrite::Intermediate {
                    self.overlay.put_deferred(key, value, intent, false);
                } else {
                    self.overlay.put(key, value, intent);
                }
                output
            }
        };
        Ok(Done { existed, previous, version, output })
    }

    /// The item that a step returns of the live value, and whether the step may go on.
    fn previous(
        &mut self,
        key: &FullKey,
        step: &Step,
        value: Option<&Value>,
        atomic: bool,
        budget: &mut Budget<'a>,
    ) -> Result<(Option<Item>, Result<(), Refusal>), CommandError> {
        let Some(value) = value else { return Ok((None, Ok(()))) };
        if value.header.value_type.is_collection() {
            let is_told = step.previous || step.action == Action::Read;
            let item = is_told.then(|| value.clone().into_item(key.2.clone()));
            let admitted =
                if needs_string(step, atomic) { Err(Refusal::WrongType) } else { Ok(()) };
            return Ok((item, admitted));
        }
        if !step.previous {
            return Ok((None, Ok(())));
        }
        let len = visible_len(key, value)?;
        let range = match step.action {
            Action::ReadRange { start, end } => selected(start, end, len),
            _ => 0..len,
        };
        if let Err(refusal) = budget.charge(range.len(), self)? {
            return Ok((None, Err(refusal)));
        }
        Ok((Some(self.window(key, value, range, budget)?.into_item(key.2.clone())), Ok(())))
    }

    /// Records the notifications of a step that stores a value.
    fn notify(
        &mut self,
        key: &FullKey,
        action: &Action,
        next: Option<&Step>,
        old: Option<&Value>,
        new: &Value,
    ) {
        // Redis deletes the target of a copy first.
        if old.is_none() || matches!(action, Action::Copy { .. }) {
            self.overlay.notify(key, NotifyEvent::New);
        }
        match action {
            Action::Copy { from } if deletes(next, from) && *from != key.2 => {
                self.overlay.notify(&full_key(key.0, from), NotifyEvent::RenameFrom);
                self.overlay.notify(key, NotifyEvent::RenameTo);
            }
            _ => {
                notify::of_step(action, old, new).for_each(|event| self.overlay.notify(key, event));
            }
        }
    }

    pub(crate) fn context(&self, keyspace: KeyspaceId) -> ActionContext {
        // The meter limits the sum of the values of a large request.
        let room = if allows_pages(keyspace) {
            self.environment.runtime.memory.max_value()
        } else {
            self.max_bytes
        };
        let time_ms = self.time_ms();
        let expiry_ms = self.expiry_ms(keyspace);
        ActionContext { version: self.version, time_ms, expiry_ms, budget: room }
    }

    /// The value that a copy gives to `to`. The `next` step tells whether it is a move.
    fn copy(
        &mut self,
        from: FullKey,
        to: &FullKey,
        next: Option<&Step>,
        budget: &mut Budget<'a>,
    ) -> Result<Result<Effect, Refusal>, CommandError> {
        let Some(Value { header, mut bytes }) = self.get(from.0, &from.2, true)? else {
            return Ok(Err(Refusal::NoSuchKey));
        };
        if let Some(meter) = &mut budget.meter {
            meter.work(bytes.len())?;
        }
        let context = self.context(to.0);
        if header.value_type.has_pages() {
            if deletes(next, &from.2) && from.1 == to.1 && from != *to {
                // The pages change hands, so the deletion must not find a collection.
                let empty = Value::new(self.version, ValueType::STRING, Bytes::new());
                self.overlay.put_deferred(from, empty, Intent::Value, false);
            } else {
                bytes = collection::copy(self, &from, &bytes, to.1, budget)?;
            }
        }
        if header.value_type == ValueType::HASH {
            Collection::decode(to.clone(), Value { header, bytes: bytes.clone() })?.set_timer(self);
        }
        let write = context.put_like(&header, bytes, header.expire_ms);
        Ok(Ok(Effect { write, output: Output::Done }))
    }

    /// The value of a key at the time of the command; its bytes only if they are needed.
    fn get(
        &mut self,
        keyspace: KeyspaceId,
        key: &Bytes,
        bytes: bool,
    ) -> Result<Option<Value>, CommandError> {
        let stored = self.stored(&full_key(keyspace, key), bytes)?;
        Ok(stored.filter(|value| value.header.live_at(self.expiry_ms(keyspace))))
    }

    /// As [`Self::get`], but including an expired value.
    pub(crate) fn stored(
        &mut self,
        key: &FullKey,
        bytes: bool,
    ) -> Result<Option<Value>, CommandError> {
        self.check_unlocked(key)?;
        let time_ms = self.expiry_ms(key.0);
        let stored = match bytes {
            true => self.overlay.value(self.store, key, time_ms)?,
            false => self
                .overlay
                .header(self.store, key)
                .map(|header| Value { header, bytes: Bytes::new() }),
        };
        if let Some(value) = &stored {
            self.is_live(key.0, &value.header)?;
        }
        Ok(stored)
    }
}

fn full_key(keyspace: KeyspaceId, key: &Bytes) -> FullKey {
    (keyspace, Slot::of(key), key.clone())
}

/// Whether a step does nothing but delete this key.
fn deletes(step: Option<&Step>, key: &Bytes) -> bool {
    step.is_some_and(|step| *step == Step::new(key.clone(), Action::Delete))
}

/// The place of a step in its transaction.
#[derive(Clone, Copy, Default)]
struct Position<'t> {
    next: Option<&'t Step>,
    atomic: bool,
}

/// Whether a step makes no sense on a collection.
const fn needs_string(step: &Step, atomic: bool) -> bool {
    match step.action {
        Action::Read | Action::ReadRange { .. } | Action::Watch => step.previous && atomic,
        Action::Expire { .. } => step.previous,
        _ => step.previous || builds_on_value(&step.action),
    }
}

/// What the steps of one operation share.
pub(crate) struct Budget<'a> {
    /// The value bytes that they have written.
    written: usize,
    /// The value bytes that they have returned.
    pub(crate) returned: usize,
    /// The bytes of the calls of scripts that were traced.
    pub(crate) traced: usize,
    /// See [`Txn::large_reply`].
    large_reply: bool,
    /// What an interpreted command knows about the step that it is running.
    pub(crate) string_write: StringWrite,
    /// Starts with a long transaction, or with the first command or copy of a collection.
    meter: Option<Meter<'a>>,
    /// The SHA-1 and source of the scripts that they have carried.
    pub(crate) scripts: Vec<(Bytes, Bytes)>,
    /// The first key of the running script and its slot, while a split would not change it.
    pub(crate) script_home: Cell<Option<(Bytes, Slot)>>,
    /// Counted only if the operation succeeds, because it may start again.
    pub(crate) stats: KeyStats,
}

impl<'a> Budget<'a> {
    pub(crate) fn meter(&mut self, evaluation: &Evaluation<'a>) -> &mut Meter<'a> {
        let start = || Meter::start(&evaluation.environment, evaluation.overlay.weight());
        self.meter.get_or_insert_with(start)
    }

    /// Counts a value towards the reply. Beyond the usual limit, from which the first value is exempt,
    /// it draws on the request memory or is refused.
    fn charge(
        &mut self,
        bytes: usize,
        evaluation: &Evaluation<'a>,
    ) -> Result<Result<(), Refusal>, CommandError> {
        let returned = self.returned + bytes;
        if self.returned > 0 && returned > limits::MAX_TXN_ANSWER {
            if !self.large_reply {
                return Ok(Err(Refusal::AnswerTooLong));
            }
            let was_metered = self.returned > limits::MAX_TXN_ANSWER;
            self.meter(evaluation).reply(if was_metered { bytes } else { returned })?;
        }
        self.returned = returned;
        Ok(Ok(()))
    }
}

/// The version of command number `ordinal` in the log entry with this timestamp.
#[must_use]
pub const fn command_version(stamp: Hlc, ordinal: u32) -> Version {
    Version { hlc: stamp, writer: Writer(ordinal) }
}
