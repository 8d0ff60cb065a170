//! Generates the random operations of strong clients.

use std::collections::BTreeMap;

use kvorum_core::{Consistency, Reply, Want};

use super::Kind;
use super::collections::{COUNTER, Command, Elements, LIST};
use super::object::{self, Invocation, Response, TxnStep, Watch};
use crate::history::Written;
use crate::rng::Rng;
use crate::settings::Settings;
use crate::values;

/// Tickets and values of strong clients are numbered from here on: nobody else's are.
pub(super) const NUMBERS: u64 = 1 << 40;

/// The fields of a hash that hold elements: enough that it outgrows its metadata record.
const FIELDS: u64 = 64;
/// A longer element has a page of its own.
const INLINE_BYTES: u64 = 128;

/// The generator. It follows the replies, so that comparisons often hold.
#[derive(Debug)]
pub(super) struct Workload {
    rng: Rng,
    /// What the keys of an object were last known to hold.
    known: BTreeMap<(usize, usize), Option<Written>>,
    /// The values that were written, by their numbers.
    written: BTreeMap<u64, Written>,
    /// The oldest unused watch of each object.
    watches: BTreeMap<usize, Watch>,
    next_watch: u32,
    next_element: u64,
    max_value: usize,
    expiring: u64,
}

impl Workload {
    pub(super) const fn new(settings: &Settings, rng: Rng) -> Workload {
        Workload {
            rng,
            known: BTreeMap::new(),
            written: BTreeMap::new(),
            watches: BTreeMap::new(),
            next_watch: 0,
            next_element: 2 * NUMBERS,
            max_value: settings.shard.raft.max_write_bytes / 3,
            expiring: settings.strong.expiring_permille,
        }
    }

    /// How a read is made: in all ways there are.
    pub(super) fn level(&mut self) -> Consistency {
        match self.rng.between(0, 9) {
            0..5 => Consistency::Lease,
            5..7 => Consistency::Safe,
            7..9 => Consistency::Follower,
            _ => Consistency::Stale { max_ms: *self.rng.pick(&[0, 100, 1_000]).unwrap_or(&0) },
        }
    }

    /// What a client asks of an object.
    pub(super) fn question(&mut self, object: usize, kind: Kind) -> Invocation {
        if kind == Kind::Collections {
            return self.on_collections();
        }
        if kind == Kind::Counter {
            return match self.rng.between(0, 9) {
                0..3 => Invocation::plain(TxnStep::Read(0), Want::Value),
                _ => Invocation::transaction(Vec::new(), vec![TxnStep::Add(0)], Vec::new()),
            };
        }
        let at = self.rng.index(object::KEYS);
        let other = 1 - at;
        if self.rng.permille(120)
            && let Some(watch) = self.watches.remove(&object)
        {
            let put = TxnStep::Put(at, self.value(false));
            return Invocation { watch: Some(watch), ..Invocation::always(&[put]) };
        }
        match self.rng.between(0, 99) {
            0..15 if self.held(object, at).is_none() => {
                self.next_watch = (self.next_watch + 1) % u64::BITS;
                Invocation::always(&[TxnStep::Watch(at, self.next_watch)])
            }
            0..25 => Invocation::plain(TxnStep::Read(at), Want::Value),
            25..30 => Invocation::plain(TxnStep::Read(at), Want::Header),
            30..36 => {
                let both = vec![TxnStep::Read(at), TxnStep::Read(other)];
                Invocation::transaction(Vec::new(), both, Vec::new())
            }
            36..54 => Invocation::plain(TxnStep::Put(at, self.value(true)), Want::Value),
            54..58 => Invocation::always(&[TxnStep::Delete(at)]),
            58..65 => Invocation::plain(TxnStep::Delete(at), Want::Value),
            65..83 => {
                let compare = vec![(at, self.held(object, at))];
                let then = vec![TxnStep::Put(at, self.value(true))];
                Invocation::transaction(compare, then, vec![TxnStep::Read(at)])
            }
            83..92 => {
                let compare = vec![(at, self.held(object, at)), (other, self.held(object, other))];
                let then = vec![TxnStep::Put(other, self.value(false)), TxnStep::Delete(at)];
                Invocation::transaction(compare, then, vec![TxnStep::Put(at, self.value(false))])
            }
            _ => {
                let both = vec![
                    TxnStep::Put(at, self.value(true)),
                    TxnStep::Put(other, self.value(false)),
                ];
                Invocation::transaction(Vec::new(), both, Vec::new())
            }
        }
    }

    fn on_collections(&mut self) -> Invocation {
        let at = self.rng.index(object::KEYS);
        let field = COUNTER + self.rng.between(1, FIELDS);
        let command = match self.rng.between(0, 99) {
            0..16 => Command::Push(self.elements()),
            16..22 => Command::Prepend(self.elements()),
            22..34 => Command::Pop(*self.rng.pick(&[1, 3, 20, 200]).unwrap_or(&1)),
            34..42 => Command::Range,
            42..58 => Command::Set(field, self.elements()),
            58..62 => Command::Remove(field, self.rng.between(1, FIELDS)),
            62..68 => Command::Increment,
            68..72 => Command::Get(field),
            72..78 => Command::GetAll,
            78..90 => Command::Script(field),
            90..94 => return Invocation::plain(TxnStep::Delete(at), Want::Value),
            94..98 if self.expiring > 0 => {
                let ttl = Written { ttl_ms: self.rng.between(50, 5_000), ..self.value(false) };
                return Invocation::always(&[TxnStep::Expire(at, ttl)]);
            }
            _ => return Invocation::plain(TxnStep::Read(at), Want::Header),
        };
        Invocation::always(&[TxnStep::Command(command)])
    }

    /// A small element, a large one, or enough of them to fill pages.
    pub(super) fn elements(&mut self) -> Elements {
        let most = self.max_value as u64;
        let (count, len) = match self.rng.between(0, 9) {
            0..3 => (1, self.rng.between(values::SHORTEST, INLINE_BYTES)),
            3..5 => (1, self.rng.between(INLINE_BYTES, most.max(INLINE_BYTES))),
            _ => {
                (self.rng.between(2, (most / INLINE_BYTES).clamp(2, 40)), self.rng.between(90, 140))
            }
        };
        let first = self.next_element;
        self.next_element += count;
        Elements { first, count, len: u32::try_from(len).unwrap_or(u32::MAX) }
    }

    pub(super) fn held(&self, object: usize, at: usize) -> Option<Written> {
        self.known.get(&(object, at)).copied().flatten()
    }

    /// Mostly small values, sometimes large ones; some expire.
    pub(super) fn value(&mut self, may_expire: bool) -> Written {
        let most = self.max_value as u64;
        let padding = match self.rng.between(0, 99) {
            0..90 => self.rng.between(0, 120),
            90..98 => self.rng.between(0, most / 4),
            _ => self.rng.between(most / 4, most - values::SHORTEST),
        };
        let expires = may_expire && self.rng.permille(self.expiring);
        let ttl_ms = if expires { self.rng.between(50, 5_000) } else { 0 };
        let len = u32::try_from(values::SHORTEST + padding).unwrap_or(u32::MAX);
        let number = NUMBERS + self.written.len() as u64;
        let written = Written { number, len, ttl_ms };
        self.written.insert(number, written);
        written
    }

    /// Notes what a reply shows of an object.
    pub(super) fn learn(
        &mut self,
        object: usize,
        asked: &Invocation,
        told: &Response,
        reply: &Reply,
    ) {
        if let Some(watch) = asked.watched(reply) {
            self.watches.entry(object).or_insert(watch);
        }
        let steps = if told.held { &asked.then } else { &asked.otherwise };
        for (doing, saw) in steps.iter().zip(&told.steps) {
            match doing {
                TxnStep::Put(at, written) => self.known.insert((object, *at), Some(*written)),
                TxnStep::Delete(at) => self.known.insert((object, *at), None),
                TxnStep::Read(at) | TxnStep::Watch(at, _) => {
                    let Some(before) = saw.before else { continue };
                    let held = before.and_then(|number| self.written.get(&number)).copied();
                    self.known.insert((object, *at), held)
                }
                // Bit rot aims at it, and must hit no other element.
                TxnStep::Command(Command::Push(Elements { first, len, .. }))
                    if u64::from(*len) > INLINE_BYTES =>
                {
                    let element = Written { number: *first, len: *len, ttl_ms: 0 };
                    self.known.insert((object, LIST), Some(element))
                }
                TxnStep::Add(_) | TxnStep::Expire(..) | TxnStep::Command(_) => None,
            };
        }
    }
}
