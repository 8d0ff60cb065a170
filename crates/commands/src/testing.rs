//! A client for tests, on an in-memory store.

use bytes::Bytes;
use kvorum_core::format::HISTORY;
use kvorum_core::history::record_key;
use kvorum_core::memory_store::MemoryStore;
use kvorum_core::{
    Access, Action, Answer, Change, Error, FeedEntry, Frame, Hlc, KeyEvent, KeyspaceId,
    Notification, Op, Record, Reply, RequestMemory, SLOTS, Slot, Store, Txn, ValueType, WriteBatch,
    limits,
};

use crate::{
    CommandError, Deletions, Environment, ErrorReply, Evaluation, Invocation, Overlay, PageSizes,
    Runtime, collect_misses, command_version, find,
};

/// Runs commands as a leader does, each in an entry of its own unless `gathers`.
#[derive(Default)]
pub(crate) struct Client {
    pub(crate) now_ms: u64,
    /// Effects stay in the overlay until [`Client::apply`].
    pub(crate) gathers: bool,
    pub(crate) sharded: bool,
    pub(crate) access: Option<Access>,
    pub(crate) store: MemoryStore,
    pub(crate) overlay: Overlay,
    pub(crate) runtime: Runtime,
    /// The notifications of the last entry, each as `event key`.
    pub(crate) notified: Vec<String>,
    /// How often the last command started again after a miss.
    pub(crate) restarts: usize,
    /// The changes of keys so far, if there is a history.
    pub(crate) events: Option<Vec<KeyEvent>>,
    deletions: Option<Deletions>,
    stamp: Hlc,
    ordinal: u32,
}

impl Client {
    /// A client with a budget for large requests, and pages of these sizes.
    pub(crate) fn paging(sizes: PageSizes) -> Client {
        let mut client = Client::default();
        client.runtime.memory = RequestMemory::new(RequestMemory::DEFAULT_BYTES);
        client.runtime.page_sizes = sizes;
        client
    }

    /// Runs a line of words and returns the [`text`] of the reply.
    pub(crate) fn run(&mut self, line: &str) -> String {
        text(&self.call(line.split_whitespace()))
    }

    /// Runs each line and compares its reply.
    #[track_caller]
    pub(crate) fn check(&mut self, dialogue: &[(&str, &str)]) {
        for (line, expected) in dialogue {
            assert_eq!(self.run(line), *expected, "{line}");
        }
    }

    /// EVAL without declared keys.
    pub(crate) fn eval(&mut self, source: &str) -> String {
        text(&self.call(["eval", source, "0"]))
    }

    pub(crate) fn call(&mut self, words: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Frame {
        let args = words.into_iter().map(|word| Bytes::copy_from_slice(word.as_ref())).collect();
        let reply = self.evaluate(args).unwrap_or_else(Frame::from);
        if !self.gathers {
            self.apply();
        }
        reply
    }

    /// Ends the entry, and returns its bytes.
    pub(crate) fn apply(&mut self) -> usize {
        let weight = self.overlay.weight();
        let mut effects = Vec::new();
        self.overlay.take_effects(&mut effects);
        let batch = WriteBatch::decode(effects.into()).unwrap();
        assert!(batch.weight() <= weight, "the overlay's weight is an upper bound");
        let bytes = batch.bytes().len();
        let show = |one: Notification| format!("{} {}", one.event.name(), one.key.escape_ascii());
        let notifications = Notification::of(KeyspaceId::DEFAULT, &batch).unwrap();
        self.notified = notifications.into_iter().map(show).collect();
        if let Some(events) = self.events.as_mut().filter(|_| self.ordinal > 0) {
            events
                .extend(FeedEntry { stamp: self.stamp, time_ms: 0, batch: batch.clone() }.events());
            let record = Record {
                keyspace: KeyspaceId::DEFAULT.history(),
                slot: Slot::default(),
                key: record_key(self.stamp),
                version: command_version(self.stamp, 0),
                value_type: ValueType::STRING,
                tag: 0,
                expire_ms: 0,
                value: Some([&[HISTORY.current], &batch.bytes()[..]].concat().into()),
            };
            self.store.commit(&[Change::Put(record)]).unwrap();
        }
        self.deletions.get_or_insert_with(no_deletions).record(&batch);
        self.store.commit(&[Change::apply(batch)]).unwrap();
        self.store.sync();
        self.overlay.release(self.stamp);
        self.ordinal = 0;
        bytes
    }

    fn evaluate(&mut self, args: Vec<Bytes>) -> Result<Frame, ErrorReply> {
        let spec = find(&args).unwrap();
        if !spec.takes(args.len()) {
            return Err(ErrorReply::arity(spec.name));
        }
        let now_ms = self.now_ms;
        let max_value = self.runtime.memory.max_value();
        let mut plan = spec.plan(Invocation { args, now_ms, max_value, reads_ranges: true })?;
        for step in &mut plan.txn.then {
            if let Action::Command(command) = &mut step.action {
                std::sync::Arc::make_mut(command).access = self.access.clone().map(Into::into);
            }
        }
        (plan.render)(self.transact(plan.txn).map_err(|error| ErrorReply::invalid(&error))?, now_ms)
    }

    /// Adds a transaction to the entry.
    pub(crate) fn transact(&mut self, txn: Txn) -> Result<Answer, Error> {
        if self.ordinal == 0 {
            self.stamp = self.stamp.next().max(Hlc::from_wall_ms(self.now_ms));
        }
        self.ordinal += 1;
        let op = Op::Txn(txn);
        self.restarts = 0;
        loop {
            self.runtime.begin_request(self.stamp.0 ^ u64::from(self.ordinal) << 48);
            self.store.defer_misses();
            let reply = Evaluation {
                store: &mut self.store,
                overlay: &mut self.overlay,
                deletions: self.deletions.get_or_insert_with(no_deletions),
                slots: &(Slot::default()..=Slot::new(SLOTS - 1 - u16::from(self.sharded)).unwrap()),
                version: command_version(self.stamp, self.ordinal),
                max_bytes: limits::MAX_STRONG_WRITE,
                majority: 1,
                wall_ms: 0,
                environment: Environment::new(&mut self.runtime),
            }
            .run(KeyspaceId::DEFAULT, &op);
            if self.store.has_missed() {
                collect_misses(KeyspaceId::DEFAULT, &op, &mut self.store);
            }
            match (self.store.read_misses(), reply) {
                (Some(_), Err(CommandError::Cold)) => {
                    self.restarts += self.store.finish_reads().len();
                }
                (None, Ok(Reply::Txn(answer))) => break Ok(answer),
                (None, Err(error)) => break Err(error.into()),
                other => panic!("{other:?}"),
            }
        }
    }
}

fn no_deletions() -> Deletions {
    Deletions::new(Hlc(0), 1024, 0)
}

/// A reply as in RESP2, compactly: `[a 1 nil [b]]`. An error begins with a minus.
pub(crate) fn text(frame: &Frame) -> String {
    let list = |items: Vec<String>| format!("[{}]", items.join(" "));
    match frame {
        Frame::Null | Frame::NullArray => "nil".to_owned(),
        Frame::Integer(number) => number.to_string(),
        Frame::Boolean(flag) => u8::from(*flag).to_string(),
        Frame::Error(bytes) => format!("-{}", String::from_utf8_lossy(bytes)),
        Frame::Simple(bytes)
        | Frame::Bulk(bytes)
        | Frame::Double(bytes)
        | Frame::BigNumber(bytes)
        | Frame::Verbatim(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Frame::Array(items) | Frame::Set(items) => list(items.iter().map(text).collect()),
        Frame::Map(pairs) | Frame::Pairs(pairs) => {
            list(pairs.iter().flat_map(|(a, b)| [text(a), text(b)]).collect())
        }
        Frame::Keyed(pairs) => {
            list(pairs.iter().map(|(a, b)| list(vec![text(a), text(b)])).collect())
        }
    }
}
