//! The sequential specification of an object whose first key is a list and whose second is a hash.
//!
//! Elements, fields and counts are numbers here, and a reply is the [`digest`] of those in it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use kvorum_core::{Action, Frame, Step, Verbs, Wait};

use super::object::KEYS;
use crate::history::Seen;
use crate::values;

/// The list among the keys of an object.
pub const LIST: usize = 0;
/// The hash.
pub const HASH: usize = 1;
/// The field that holds a count. Those of elements have higher numbers.
pub const COUNTER: u64 = 1;

/// Moves the head of the list to a field of the hash, which it does not declare, and increments the
/// counter by reading and writing it.
const SCRIPT: &str = "
    local hash = KEYS[1]:sub(1, -2) .. '1'
    local count = tonumber(redis.call('HGET', hash, '1') or 0) + 1
    local element = redis.call('LPOP', KEYS[1])
    if element then redis.call('HSET', hash, ARGV[1], element) end
    redis.call('HSET', hash, '1', count)
    return {count, element}";

/// A Redis command on the list or the hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// RPUSH.
    Push(Elements),
    /// LPUSH.
    Prepend(Elements),
    /// LPOP with a count.
    Pop(usize),
    /// One round of BRPOP.
    BlockingPop {
        /// Its waiter and duration.
        wait: Wait,
        /// A timeout shows that the list was empty. That of a later or an unblocked round does not.
        conclusive: bool,
    },
    /// LRANGE of all elements.
    Range,
    /// HSET of consecutive fields, from this one on.
    Set(u64, Elements),
    /// HDEL of so many consecutive fields, from this one on.
    Remove(u64, u64),
    /// HINCRBY of the counter.
    Increment,
    /// HGET.
    Get(u64),
    /// HGETALL.
    GetAll,
    /// EVAL of [`SCRIPT`] for a field.
    Script(u64),
}

/// Elements with consecutive numbers, which no other command stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Elements {
    /// The number of the first.
    pub first: u64,
    /// How many there are.
    pub count: u64,
    /// The length of each in bytes.
    pub len: u32,
}

/// The state of the list and the hash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Collections {
    list: VecDeque<u64>,
    hash: BTreeMap<u64, u64>,
    /// For each key, the number of the step that has set its expiry.
    expiries: [Option<u64>; KEYS],
}

impl Command {
    /// Whether it may change anything.
    pub const fn writes(self) -> bool {
        !matches!(self, Command::Range | Command::Get(_) | Command::GetAll)
    }

    /// Its step, for an object with these keys.
    pub fn step(self, key: impl Fn(usize) -> Bytes) -> Step {
        let word = |number: u64| Bytes::from(number.to_string());
        let (name, at, rest): (_, _, Vec<Bytes>) = match self {
            Command::Push(elements) => ("rpush", LIST, elements.values().collect()),
            Command::Prepend(elements) => ("lpush", LIST, elements.values().collect()),
            Command::Pop(count) => ("lpop", LIST, vec![word(count as u64)]),
            Command::BlockingPop { .. } => ("brpop", LIST, vec![word(0)]),
            Command::Range => ("lrange", LIST, vec![word(0), "-1".into()]),
            Command::Set(from, elements) => {
                let pairs = (from..).map(word).zip(elements.values());
                ("hset", HASH, pairs.flat_map(<[Bytes; 2]>::from).collect())
            }
            Command::Remove(from, count) => {
                ("hdel", HASH, (from..from + count).map(word).collect())
            }
            Command::Increment => ("hincrby", HASH, vec![word(COUNTER), word(1)]),
            Command::Get(field) => ("hget", HASH, vec![word(field)]),
            Command::GetAll => ("hgetall", HASH, Vec::new()),
            Command::Script(field) => ("eval", LIST, vec![word(field)]),
        };
        let mut args = vec![Bytes::from(name)];
        if let Command::Script(_) = self {
            args.extend([SCRIPT.into(), word(1)]);
        }
        args.extend([key(at)].into_iter().chain(rest));
        let keys = vec![(key(at), Verbs::READ)];
        let writes = self.writes();
        let wait = self.wait();
        let command = kvorum_core::Command { args, keys, writes, wait, ..Default::default() };
        Step::new(key(at), Action::Command(command.into()))
    }

    /// Its round, if it may block.
    pub const fn wait(self) -> Option<Wait> {
        if let Command::BlockingPop { wait, .. } = self { Some(wait) } else { None }
    }

    /// The digest of its reply; `None` for an error.
    pub fn told(self, frame: &Frame) -> Option<u64> {
        match (self, frame) {
            (Command::BlockingPop { .. }, Frame::Array(key_and_element)) => {
                numbers(key_and_element.get(1)?)
            }
            _ => numbers(frame),
        }
        .map(digest)
    }

    /// Whether a reply says nothing about the state.
    pub fn is_inconclusive(self, told: Option<u64>) -> bool {
        matches!(self, Command::BlockingPop { conclusive: false, .. }) && told == Some(digest([]))
    }
}

impl Elements {
    const fn numbers(self) -> Range<u64> {
        self.first..self.first + self.count
    }

    fn values(self) -> impl Iterator<Item = Bytes> {
        self.numbers().map(move |number| values::generate(number, self.len as usize).into())
    }
}

impl Collections {
    /// Executes a command, and returns the digest of its reply.
    pub fn execute(&mut self, command: Command) -> u64 {
        let Collections { list, hash, .. } = self;
        let told = match command {
            Command::Push(elements) => {
                list.extend(elements.numbers());
                list.len() as u64
            }
            Command::Prepend(elements) => {
                elements.numbers().for_each(|number| list.push_front(number));
                list.len() as u64
            }
            Command::Pop(count) => digest(list.drain(..count.min(list.len()))),
            Command::BlockingPop { .. } => digest(list.pop_back()),
            Command::Range => digest(list.iter().copied()),
            Command::Set(from, elements) => {
                let before = hash.len();
                hash.extend((from..).zip(elements.numbers()));
                (hash.len() - before) as u64
            }
            Command::Remove(from, count) => {
                (from..from + count).filter_map(|field| hash.remove(&field)).count() as u64
            }
            Command::Increment => increment(hash),
            Command::Get(field) => digest(hash.get(&field).copied()),
            Command::GetAll => digest(hash.iter().flat_map(|(field, value)| [*field, *value])),
            Command::Script(field) => {
                let element = list.pop_front();
                hash.extend(element.map(|element| (field, element)));
                digest([increment(hash)].into_iter().chain(element))
            }
        };
        for at in [LIST, HASH] {
            if !self.exists(at) {
                self.delete(at);
            }
        }
        told
    }

    /// Whether a key holds a collection.
    pub fn exists(&self, at: usize) -> bool {
        if at == LIST { !self.list.is_empty() } else { !self.hash.is_empty() }
    }

    /// Deletes a key.
    pub fn delete(&mut self, at: usize) {
        if at == LIST {
            self.list.clear();
        } else {
            self.hash.clear();
        }
        if let Some(expiry) = self.expiries.get_mut(at) {
            *expiry = None;
        }
    }

    /// Gives a key the expiry of this number, if it exists.
    pub fn set_expiry(&mut self, at: usize, number: u64) {
        let exists = self.exists(at);
        if let Some(expiry) = self.expiries.get_mut(at) {
            *expiry = exists.then_some(number);
        }
    }

    /// Deletes a key if it still has the expiry of this number.
    pub fn expire(&mut self, at: usize, number: u64) {
        if self.expiries.get(at) == Some(&Some(number)) {
            self.delete(at);
        }
    }
}

/// Condenses positive numbers in their order. That of none is zero, and that of one is itself.
pub fn digest(numbers: impl IntoIterator<Item = u64>) -> u64 {
    let fold =
        |digest: u64, number| digest.wrapping_mul(0xd134_2543_de82_ef95).wrapping_add(number);
    numbers.into_iter().fold(0, fold)
}

fn increment(hash: &mut BTreeMap<u64, u64>) -> u64 {
    *hash.entry(COUNTER).and_modify(|count| *count += 1).or_insert(1)
}

/// The numbers in a reply, with the fields of a map in order.
fn numbers(frame: &Frame) -> Option<Vec<u64>> {
    match frame {
        Frame::Null | Frame::NullArray => Some(Vec::new()),
        Frame::Integer(number) => Some(vec![u64::try_from(*number).ok()?]),
        Frame::Bulk(bytes) => {
            let decimal = std::str::from_utf8(bytes).ok().and_then(|text| text.parse().ok());
            Some(vec![decimal.or_else(|| values::number(bytes)).unwrap_or(Seen::GARBLED)])
        }
        Frame::Array(items) => {
            Some(items.iter().map(numbers).collect::<Option<Vec<_>>>()?.concat())
        }
        Frame::Map(pairs) => {
            let pair = |(field, value): &(_, _)| Some([numbers(field)?, numbers(value)?].concat());
            let mut pairs = pairs.iter().map(pair).collect::<Option<Vec<_>>>()?;
            pairs.sort();
            Some(pairs.concat())
        }
        _ => None,
    }
}
