//! Commands on several keys: MGET, MSET, DEL, EXISTS.
//!
//! A command is one transaction if its keyspace allows one over its keys. Otherwise, or if the
//! transaction is refused after a split, each key is a separate operation.

use std::vec;

use bytes::Bytes;
use kvorum_core::{
    Action, Answer, Error, Executed, Expiry, Frame, Item, Op, Outcome, Reply, Slot,
    Step as TxnStep, Txn, Want, limits, mutated,
};

use crate::arg::take_all;
use crate::call::{Call, Handled, Step};
use crate::error::{ErrorReply, unexpected};
use crate::mutation::Mutation;
use crate::plan;
use crate::queue::{Calls, Collected, Finish, Job, Target};

/// Operations of one command that run at the same time.
pub(crate) const WINDOW: usize = 512;

/// `MGET key [key …]`
pub(crate) fn mget(call: &mut Call<'_, '_>) -> Handled {
    start(call, Kind::Get, 1)
}

/// `MSET key value [key value …]`
pub(crate) fn mset(call: &mut Call<'_, '_>) -> Handled {
    if call.args.len().is_multiple_of(2) {
        return Err(ErrorReply::arity("mset"));
    }
    for value in call.args_from(1).iter().skip(1).step_by(2) {
        limits::check_value(value.len(), call.max_value)?;
    }
    start(call, Kind::Set, 2)
}

/// `DEL key [key …]`, `UNLINK key [key …]`
pub(crate) fn del(call: &mut Call<'_, '_>) -> Handled {
    start(call, Kind::Delete, 1)
}

/// `EXISTS key [key …]`
pub(crate) fn exists(call: &mut Call<'_, '_>) -> Handled {
    start(call, Kind::Exists, 1)
}

/// `TOUCH key [key …]`: only leaders note uses.
pub(crate) fn touch(call: &mut Call<'_, '_>) -> Handled {
    let kind = if call.is_strong() { Kind::Touch } else { Kind::Exists };
    start(call, kind, 1)
}

/// Whether the command has several keys, and one transaction may span them.
fn can_be_atomic(call: &Call<'_, '_>, step: usize) -> bool {
    let mut slots = call.args_from(1).iter().step_by(step).map(|key| Slot::of(key.as_slice()));
    slots.len() > 1
        && call.is_strong()
        && (!call.is_sharded() || slots.next().is_some_and(|first| slots.all(|slot| slot == first)))
}

fn start(call: &mut Call<'_, '_>, kind: Kind, step: usize) -> Handled {
    for key in call.args_from(1).iter().step_by(step) {
        limits::check_key_len(key.as_slice())?;
    }
    let atomic = can_be_atomic(call, step);
    let mut args = Vec::new();
    take_all(call.args.get_mut(1..).unwrap_or_default(), &mut args);
    let keys = args.len() / step;
    let mut many = MultiKey {
        kind,
        atomic,
        aim: call.client.aim(call.calls.node()),
        keys,
        args: args.into_iter(),
        submitted: 0,
        open: 0,
        succeeded: 0,
        live: 0,
        acked: usize::MAX,
        values: if kind == Kind::Get { vec![None; keys] } else { Vec::new() },
        collected: Collected::default(),
        failure: None,
    };
    let barrier = if atomic {
        let txn = Txn { large_reply: true, ..many.transaction(step) };
        call.calls.submit(many.aim, Op::Txn(txn), 0);
        // It may have to be repeated key by key. The scheduler keeps that in order for reads.
        many.is_long_delete()
    } else {
        many.submit(&mut call.calls);
        false
    };
    let is_long = keys > WINDOW && !mutated!(call.server, Mutation::OvertakeLongCommands);
    Ok(if barrier || is_long { Step::Barrier(Box::new(many)) } else { Step::Job(Box::new(many)) })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Get,
    Set,
    Delete,
    Exists,
    Touch,
}

impl Kind {
    const fn writes(self) -> bool {
        matches!(self, Kind::Set | Kind::Delete)
    }
}

/// A command on several keys while it runs.
struct MultiKey {
    kind: Kind,
    /// It runs as one transaction.
    atomic: bool,
    aim: Target,
    keys: usize,
    args: vec::IntoIter<Bytes>,
    submitted: u32,
    open: usize,
    succeeded: usize,
    /// Keys that exist, or existed before.
    live: u64,
    /// The fewest acknowledgements of any write.
    acked: usize,
    values: Vec<Option<Bytes>>,
    collected: Collected,
    failure: Option<Failure>,
}

enum Failure {
    /// An operation failed; one whose outcome is unknown comes before others.
    Operation(Error),
    /// The values are too large together.
    Reply(Error),
    /// The node answered another question.
    Unexpected(ErrorReply),
}

impl MultiKey {
    /// A full store may refuse so long a delete, and still have room for single ones, which free more.
    fn is_long_delete(&self) -> bool {
        self.kind == Kind::Delete && self.keys > limits::MAX_TXN_OPS
    }

    fn transaction(&self, step: usize) -> Txn {
        let mut then = Vec::with_capacity(self.keys);
        then.extend(self.args.as_slice().chunks(step).filter_map(|args| {
            let key = args.first()?.clone();
            Some(match self.kind {
                Kind::Get => TxnStep::read(key),
                Kind::Exists => TxnStep::new(key, Action::Read),
                Kind::Touch => TxnStep::new(key, Action::TOUCH),
                Kind::Delete => TxnStep::new(key, Action::Delete),
                Kind::Set => {
                    let value = args.get(1)?.clone();
                    let expiry = Some(Expiry::Never);
                    TxnStep::new(key, Action::Put { value, expiry, tag: 0 })
                }
            })
        }));
        // `atomic` rolls writes back, and would refuse to read a collection.
        Txn { then, atomic: self.kind.writes(), ..Txn::default() }
    }

    /// Takes the outcome of the transaction. Returns false if it must be repeated key by key.
    fn complete(&mut self, outcome: Outcome<Reply>) -> bool {
        match outcome {
            Ok(Reply::Txn(answer)) if answer.first_refusal().is_some() => return false,
            Ok(Reply::Txn(Answer { steps, .. })) if steps.len() == self.keys => {
                self.live = steps.iter().filter(|done| done.existed).count() as u64;
                for (value, done) in self.values.iter_mut().zip(steps) {
                    *value = done.previous.and_then(string);
                }
            }
            Ok(other) => self.failure = Some(Failure::Unexpected(unexpected(&other))),
            Err(Error::CrossSlot) => return false,
            Err(
                Error::DiskFull { executed: Executed::No }
                | Error::IndexFull { executed: Executed::No },
            ) if self.is_long_delete() => return false,
            Err(error) => self.fail(error),
        }
        true
    }

    fn next(&mut self) -> Option<Op> {
        let key = self.args.next()?;
        Some(match self.kind {
            Kind::Get => Op::Get { key, want: Want::Value },
            Kind::Exists => Op::Get { key, want: Want::Header },
            Kind::Touch => Op::Txn(Txn::always(TxnStep::new(key, Action::TOUCH))),
            Kind::Delete => Op::Delete { key },
            Kind::Set => {
                let value = self.args.next()?;
                Op::Put { key, value, expiry: Expiry::Never, tag: 0 }
            }
        })
    }

    /// Submits what the window allows. After a failure nothing more is begun.
    fn submit(&mut self, calls: &mut Calls<'_, '_>) {
        while self.open < WINDOW && self.failure.is_none() {
            let Some(op) = self.next() else { break };
            calls.submit(self.aim, op, self.submitted);
            self.submitted += 1;
            self.open += 1;
        }
    }

    fn succeed(&mut self, part: u32, reply: Reply, calls: &Calls<'_, '_>) {
        self.succeeded += 1;
        match (self.kind, reply) {
            (Kind::Get, Reply::Found(item)) => {
                if let Err(error) = self.collected.add(item.value.len(), calls.node()) {
                    self.failure = Some(Failure::Reply(error));
                    self.values = Vec::new();
                }
                let place = usize::try_from(part).ok().and_then(|at| self.values.get_mut(at));
                if let Some(place) = place {
                    *place = string(item);
                }
            }
            (Kind::Exists, Reply::Found(_)) => self.live += 1,
            (Kind::Touch, Reply::Txn(answer)) => {
                self.live += u64::from(answer.steps.iter().any(|done| done.existed));
            }
            (Kind::Get | Kind::Exists, Reply::Missing(_)) => {}
            (Kind::Set | Kind::Delete, Reply::Written { acked, was_live, .. }) => {
                self.live += u64::from(was_live);
                self.acked = self.acked.min(acked);
            }
            (_, other) => self.failure = Some(Failure::Unexpected(unexpected(&other))),
        }
    }

    fn fail(&mut self, error: Error) {
        let unknown = error.executed() == Executed::Unknown;
        match &self.failure {
            None => self.failure = Some(Failure::Operation(error)),
            Some(Failure::Operation(first)) if unknown && first.executed() == Executed::No => {
                self.failure = Some(Failure::Operation(error));
            }
            Some(_) => {}
        }
    }

    /// The error of the whole command. Unless it is atomic, it names how much was done.
    fn error(&self, failure: &Failure) -> ErrorReply {
        let done = self.succeeded;
        let keys = self.keys;
        match failure {
            Failure::Unexpected(reply) => reply.clone(),
            Failure::Reply(error) => ErrorReply::from(error),
            Failure::Operation(error) => {
                let mut reply = ErrorReply::from(error);
                if keys > 1 && !self.atomic {
                    let verb = match self.kind {
                        Kind::Get | Kind::Exists | Kind::Touch => "read",
                        Kind::Set => "written",
                        Kind::Delete => "deleted",
                    };
                    let text = &reply.text;
                    reply.text =
                        format!("{done} of {keys} keys were {verb}; one of the others: {text}")
                            .into();
                }
                reply
            }
        }
    }
}

/// MGET takes a collection for an absent key.
fn string(item: Item) -> Option<Bytes> {
    (!item.header.value_type.is_collection()).then_some(item.value)
}

impl Job for MultiKey {
    fn answer(&mut self, part: u32, outcome: Outcome<Reply>, calls: &mut Calls<'_, '_>) -> bool {
        if self.atomic {
            if self.complete(outcome) {
                return true;
            }
            self.atomic = false;
        } else {
            self.open -= 1;
            match outcome {
                Ok(reply) => self.succeed(part, reply, calls),
                Err(error) => self.fail(error),
            }
        }
        self.submit(calls);
        self.open == 0
    }

    fn reply(self: Box<Self>, finish: &mut Finish<'_>) -> Result<(), ErrorReply> {
        if let Some(failure) = &self.failure {
            return Err(self.error(failure));
        }
        if self.kind.writes() && self.atomic {
            plan::note_write(self.args.as_slice().first().map(|key| Slot::of(key)), finish);
        } else if self.kind.writes() {
            finish.client.last_acked = self.acked;
        }
        match self.kind {
            Kind::Set => finish.out.simple("OK"),
            Kind::Delete | Kind::Exists | Kind::Touch => finish.out.count(self.live),
            Kind::Get if finish.is_large => {
                let values =
                    self.values.into_iter().map(|value| value.map_or(Frame::Null, Frame::Bulk));
                finish.frame(Frame::Array(values.collect()));
            }
            Kind::Get => {
                finish.out.array(self.values.len());
                for value in &self.values {
                    match value {
                        Some(value) => finish.out.bulk(value),
                        None => finish.out.null(),
                    }
                }
            }
        }
        Ok(())
    }
}
