//! The sequential specification of an object: one or two keys of one partition.

use bytes::Bytes;
use kvorum_core::{
    Action, Answer, Compare, Condition, Done, Expiry, Item, Op, Output, Reply, Step, Txn, Version,
    Want,
};
use kvorum_replication::linearizability::Act;

use super::collections::{Collections, Command};
use crate::history::{Seen, Written};
use crate::values;

/// How many keys an object has.
pub const KEYS: usize = 2;

/// The state of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    /// The value number of each key.
    values: [Option<u64>; KEYS],
    /// For each key, a bit set of the watches since which it has had no value.
    watches: [u64; KEYS],
    /// What the keys hold instead of values.
    collections: Collections,
}

/// A watch that found its key absent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Watch {
    /// The key.
    pub at: usize,
    /// Its number among the watches of the object, below 64.
    pub number: u32,
    /// The log position that it returned.
    pub since: Version,
}

/// A transaction on an object: comparisons select one of two lists of steps. A read, put or delete
/// is a transaction of one step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invocation {
    /// How it is asked.
    pub form: Form,
    /// The keys that are compared, each with what it must hold.
    pub compare: Vec<(usize, Option<Written>)>,
    /// A key that must have stayed absent. This comparison may fail spuriously.
    pub watch: Option<Watch>,
    /// What is done if they hold it.
    pub then: Vec<TxnStep>,
    /// What is done if one does not.
    pub otherwise: Vec<TxnStep>,
}

/// The form of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// An operation of its own for a put, a deletion or a read of one key; how much is wanted.
    Plain(Want),
    /// A transaction.
    Transaction,
}

/// A transaction step and its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TxnStep {
    /// Reads the value.
    Read(usize),
    /// Reads the value, and begins the watch of this number if there is none.
    Watch(usize, u32),
    /// Stores a value that no other step of the run stores.
    Put(usize, Written),
    /// Removes the value.
    Delete(usize),
    /// Adds one to a number.
    Add(usize),
    /// Gives a collection the time to live of a value, whose number names that expiry.
    Expire(usize, Written),
    /// Runs a command on the collections.
    Command(Command),
}

impl TxnStep {
    /// Whether it changes nothing, not even a watch.
    pub const fn only_reads(&self) -> bool {
        match self {
            TxnStep::Command(command) => !command.writes(),
            step => matches!(step, TxnStep::Read(_)),
        }
    }
}

/// The response that a client received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// Whether the comparisons held.
    pub held: bool,
    /// What each step found and did.
    pub steps: Vec<StepResult>,
}

/// The result of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StepResult {
    /// There was a value before.
    pub existed: bool,
    /// The number of that, if it was asked for.
    pub before: Option<Option<u64>>,
    /// The sum, or the digest of a command's reply, if one was told.
    pub sum: Option<u64>,
}

/// An event in the history of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObjectEvent {
    /// A client asks, and is told something or not.
    Invocation(Invocation, Option<Response>),
    /// A value has lived as long as it was to.
    Expires(usize, u64),
}

impl Invocation {
    /// An operation of its own.
    pub fn plain(doing: TxnStep, want: Want) -> Invocation {
        Invocation::transaction(Vec::new(), vec![doing], Vec::new()).asked_as(Form::Plain(want))
    }

    /// A transaction.
    pub const fn transaction(
        compare: Vec<(usize, Option<Written>)>,
        then: Vec<TxnStep>,
        otherwise: Vec<TxnStep>,
    ) -> Invocation {
        Invocation { form: Form::Transaction, compare, watch: None, then, otherwise }
    }

    /// A transaction without comparisons.
    pub fn always(steps: &[TxnStep]) -> Invocation {
        Invocation::transaction(Vec::new(), steps.to_vec(), Vec::new())
    }

    fn asked_as(self, form: Form) -> Invocation {
        Invocation { form, ..self }
    }

    /// All its steps.
    pub fn steps(&self) -> impl Iterator<Item = &TxnStep> {
        self.then.iter().chain(&self.otherwise)
    }

    /// Its command, if it has no other step.
    pub fn command(&self) -> Option<Command> {
        if let [TxnStep::Command(command)] = *self.then { Some(command) } else { None }
    }

    /// The values and expiries it may store.
    pub fn values(&self) -> impl Iterator<Item = (usize, Written)> {
        self.steps().filter_map(|doing| match doing {
            TxnStep::Put(at, written) | TxnStep::Expire(at, written) => Some((*at, *written)),
            _ => None,
        })
    }

    /// Whether it may change anything.
    pub fn is_write(&self) -> bool {
        self.steps().any(|doing| !doing.only_reads() && !matches!(doing, TxnStep::Watch(..)))
    }

    /// The request, of an object with these keys.
    pub fn op(&self, key: impl Fn(usize) -> Bytes) -> Op {
        if let (Form::Plain(want), [doing]) = (self.form, self.then.as_slice()) {
            match *doing {
                TxnStep::Read(at) => return Op::Get { key: key(at), want },
                TxnStep::Put(at, written) => return values::put(key(at), written),
                TxnStep::Delete(at) => return Op::Delete { key: key(at) },
                _ => {}
            }
        }
        let condition = |held: &Option<Written>| match held {
            Some(written) => Condition::Value(values::whole(*written)),
            None => Condition::Absent,
        };
        let compare = self.compare.iter();
        let compare =
            compare.map(|(at, held)| Compare { key: key(*at), condition: condition(held) });
        let steps = |doings: &[TxnStep]| doings.iter().map(|doing| step(*doing, &key)).collect();
        let watch = self.watch.map(|watch| Compare {
            key: key(watch.at),
            condition: Condition::AbsentSince(watch.since),
        });
        Op::Txn(Txn {
            compare: compare.chain(watch).collect(),
            then: steps(&self.then),
            otherwise: steps(&self.otherwise),
            atomic: false,
            large_reply: false,
        })
    }

    /// The watch that a reply begins, if any.
    pub fn watched(&self, reply: &Reply) -> Option<Watch> {
        let (&[TxnStep::Watch(at, number)], Reply::Txn(answer)) = (self.then.as_slice(), reply)
        else {
            return None;
        };
        let since = answer.steps.first().filter(|done| !done.existed)?.version?;
        Some(Watch { at, number, since })
    }

    /// What an answer tells; nothing if it makes no sense.
    pub fn told(&self, reply: &Reply) -> Option<Response> {
        let one = |saw| Some(Response { held: true, steps: vec![saw] });
        match (self.form, self.then.as_slice(), reply) {
            (Form::Plain(want), [TxnStep::Read(_)], Reply::Found(item)) => {
                one(StepResult { existed: true, before: number(item, want).map(Some), sum: None })
            }
            (Form::Plain(_), [TxnStep::Read(_)], Reply::Missing(_)) => {
                one(StepResult { existed: false, before: Some(None), sum: None })
            }
            (
                Form::Plain(_),
                [TxnStep::Put(..) | TxnStep::Delete(_)],
                Reply::Written { was_live, .. },
            ) => one(StepResult { existed: *was_live, before: None, sum: None }),
            (Form::Transaction, _, Reply::Txn(Answer { held, steps })) => {
                let asked = if *held { &self.then } else { &self.otherwise };
                if asked.len() != steps.len() {
                    return None;
                }
                let told = asked.iter().zip(steps).map(|(doing, done)| saw(*doing, done));
                Some(Response { held: *held, steps: told.collect::<Option<_>>()? })
            }
            _ => None,
        }
    }
}

fn step(doing: TxnStep, key: impl Fn(usize) -> Bytes) -> Step {
    let (at, previous, action) = match doing {
        TxnStep::Read(at) => (at, true, Action::Read),
        TxnStep::Watch(at, _) => (at, true, Action::Watch),
        TxnStep::Delete(at) => (at, true, Action::Delete),
        TxnStep::Add(at) => (at, false, Action::Add(1)),
        TxnStep::Expire(at, written) => {
            (at, false, Action::Expire { expiry: values::expiry(written), only: Vec::new() })
        }
        TxnStep::Command(command) => return command.step(key),
        TxnStep::Put(at, written) => {
            let Written { number, .. } = written;
            let value = values::whole(written);
            let tag = values::tag(number);
            let expiry: Option<Expiry> = Some(values::expiry(written));
            (at, false, Action::Put { value, expiry, tag })
        }
    };
    Step { key: key(at), action, previous }
}

/// The number of a value: that of the write it is from, or the one that a counter stands at, which
/// is text. (No value of a write begins with eight digits.) Nothing if only the header was wanted.
fn number(item: &Item, want: Want) -> Option<u64> {
    let text = std::str::from_utf8(&item.value).ok();
    let count = text.and_then(|text| text.parse().ok());
    count.or_else(|| values::seen(item, want).number)
}

/// What a step's answer says; nothing if it makes no sense.
fn saw(doing: TxnStep, done: &Done) -> Option<StepResult> {
    let shown = done.previous.as_ref().map(|item| number(item, Want::Value));
    let saw = StepResult { existed: done.existed, before: None, sum: None };
    match (doing, &done.output) {
        (TxnStep::Read(_) | TxnStep::Watch(..) | TxnStep::Delete(_), Output::Done) => {
            Some(StepResult { before: Some(shown.flatten()), ..saw })
        }
        (TxnStep::Put(..), Output::Done) | (TxnStep::Expire(..), Output::Integer(_)) => Some(saw),
        (TxnStep::Command(command), Output::Command(reply)) => {
            Some(StepResult { sum: Some(command.told(&reply.frame)?), ..saw })
        }
        (TxnStep::Add(_), Output::Integer(sum)) => {
            Some(StepResult { sum: Some(u64::try_from(*sum).unwrap_or(Seen::GARBLED)), ..saw })
        }
        _ => None,
    }
}

impl Act for ObjectEvent {
    type State = State;

    fn act(&self, before: &State) -> Option<State> {
        let mut state = before.clone();
        match self {
            ObjectEvent::Expires(at, number) => {
                if let Some(value) = state.values.get_mut(*at) {
                    value.take_if(|value| value == number);
                }
                state.collections.expire(*at, *number);
            }
            ObjectEvent::Invocation(asked, told) => {
                let holds = |(at, held): &(usize, Option<Written>)| {
                    value(&state, *at) == held.map(|written| written.number)
                };
                let untouched = |watch: Watch| {
                    state.watches.get(watch.at).is_some_and(|set| set >> watch.number & 1 == 1)
                        && told.as_ref().is_none_or(|told| told.held)
                };
                let held = asked.compare.iter().all(holds) && asked.watch.is_none_or(untouched);
                let steps = if held { &asked.then } else { &asked.otherwise };
                if told.as_ref().is_some_and(|told| told.held != held) {
                    return None;
                }
                for (number, doing) in steps.iter().enumerate() {
                    let told = told.as_ref().and_then(|told| told.steps.get(number));
                    if let (TxnStep::Command(command), Some(told)) = (doing, told)
                        && command.is_inconclusive(told.sum)
                    {
                        continue;
                    }
                    let saw = done(&mut state, *doing);
                    if told.is_some_and(|told| !saw.explains(told)) {
                        return None;
                    }
                }
            }
        }
        Some(state)
    }

    fn only_reads(&self) -> bool {
        matches!(self, ObjectEvent::Invocation(asked, _) if asked.steps().all(TxnStep::only_reads))
    }
}

fn value(state: &State, at: usize) -> Option<u64> {
    state.values.get(at).copied().flatten()
}

/// Does a step. Tells everything that it could have been asked to tell.
fn done(state: &mut State, doing: TxnStep) -> StepResult {
    let at = match doing {
        TxnStep::Command(command) => {
            let sum = Some(state.collections.execute(command));
            return StepResult { existed: false, before: None, sum };
        }
        TxnStep::Read(at)
        | TxnStep::Watch(at, _)
        | TxnStep::Put(at, _)
        | TxnStep::Delete(at)
        | TxnStep::Add(at)
        | TxnStep::Expire(at, _) => at,
    };
    let before = value(state, at);
    let existed = before.is_some() || state.collections.exists(at);
    let sum = before.unwrap_or(0).saturating_add(1);
    let after = match doing {
        TxnStep::Read(_) | TxnStep::Watch(..) | TxnStep::Command(_) => before,
        TxnStep::Expire(_, written) => {
            state.collections.set_expiry(at, written.number);
            before
        }
        TxnStep::Put(_, written) => Some(written.number),
        TxnStep::Delete(_) => {
            state.collections.delete(at);
            None
        }
        TxnStep::Add(_) => Some(sum),
    };
    if let Some(value) = state.values.get_mut(at) {
        *value = after;
    }
    match (state.watches.get_mut(at), doing) {
        (Some(set), _) if after.is_some() => *set = 0,
        (Some(set), TxnStep::Watch(_, number)) => *set |= 1 << number,
        _ => {}
    }
    StepResult { existed, before: Some(before), sum: Some(sum) }
}

impl StepResult {
    /// Whether what was told is a part of this.
    fn explains(&self, told: &StepResult) -> bool {
        let same = |told: Option<u64>| told.is_none() || told == self.sum;
        told.existed == self.existed
            && (told.before.is_none() || told.before == self.before)
            && same(told.sum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn written(number: u64) -> Written {
        Written { number, len: 20, ttl_ms: 0 }
    }

    fn state(values: [Option<u64>; KEYS]) -> State {
        State { values, ..State::default() }
    }

    #[test]
    fn transaction_model_rejects_inconsistent_responses() {
        let swap = Invocation::transaction(
            vec![(0, Some(written(7)))],
            vec![TxnStep::Put(0, written(8)), TxnStep::Delete(1)],
            vec![TxnStep::Read(1)],
        );
        let swapped = ObjectEvent::Invocation(swap.clone(), None);
        assert_eq!(swapped.act(&state([Some(7), Some(1)])), Some(state([Some(8), None])));
        assert_eq!(swapped.act(&state([None, Some(1)])), Some(state([None, Some(1)])));
        let told = |held, existed| {
            let saw = StepResult { existed, before: None, sum: None };
            let steps = vec![saw; if held { 2 } else { 1 }];
            ObjectEvent::Invocation(swap.clone(), Some(Response { held, steps }))
        };
        assert_eq!(told(true, true).act(&state([Some(7), Some(1)])), Some(state([Some(8), None])));
        assert_eq!(told(true, true).act(&state([Some(7), None])), None);
        assert_eq!(told(false, true).act(&state([Some(7), Some(1)])), None);
    }

    #[test]
    fn only_the_value_that_is_over_expires() {
        assert_eq!(
            ObjectEvent::Expires(1, 7).act(&state([Some(7), Some(7)])),
            Some(state([Some(7), None]))
        );
        assert_eq!(
            ObjectEvent::Expires(1, 7).act(&state([Some(7), Some(8)])),
            Some(state([Some(7), Some(8)]))
        );
    }
}
