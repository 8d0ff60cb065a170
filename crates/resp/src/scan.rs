//! SCAN, KEYS and RANDOMKEY: walk the partitions of a keyspace in slot order.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::limits::MAX_KEY;
use kvorum_core::{
    Cursor, Error, Frame, Item, KeyspaceId, Layout, Mono, Op, Outcome, Reply, SLOTS, ScanLimit,
    Slot, ValueType, Want, glob,
};

use crate::arg::Arg;
use crate::call::{Call, Handled, Step};
use crate::cursors::{Resume, key_id};
use crate::encoder::Encoder;
use crate::error::{ErrorReply, layout_unknown, unexpected};
use crate::queue::{Calls, Collected, Finish, Job, Target};
use crate::server::Server;
use crate::slot_set::SlotSet;

/// Keys that are examined when no COUNT is given, as in redis-server.
const DEFAULT_COUNT: usize = 10;
/// The largest COUNT; larger ones are taken as this.
const MAX_COUNT: usize = 10_000;
/// Keys per page in the scan of one slot. The last page runs past its end.
const SLOT_PAGE: usize = 256;
/// Bytes of keys in one page of a partition.
const PAGE_BYTES: usize = 1 << 20;
/// A reply of SCAN ends once it holds this many bytes of keys.
const SCAN_BYTES: usize = 8 << 20;
/// A search that skips more keys than this raises COUNT to their number, so that searching does not
/// dominate the scan of a large slot.
const CHEAP_SEARCH: usize = 256;
/// The most partitions that are scanned at the same time.
const MAX_WINDOW: usize = 64;
/// After this time a scan answers with what it has; the client comes back with the cursor.
const TIMEOUT: Duration = Duration::from_millis(500);

/// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`
pub(crate) fn scan(call: &mut Call<'_, '_>) -> Handled {
    let resume = resume(call).ok_or_else(|| ErrorReply::err("invalid cursor"))?;
    let options = Options::read(call.args_from(2))?;
    if options.value_type == Some(None) {
        call.reply.array(2);
        call.reply.bulk(b"0");
        call.reply.array(0);
        return Ok(Step::Replied);
    }
    let resume = match resume {
        Resume::At(place, _)
            if place == Cursor::start_of(Slot::default()) || call.client.is_unassigned() =>
        {
            Resume::At(place, call.slots(true)?)
        }
        resume => resume,
    };
    begin(call, Purpose::Page, resume, options)
}

/// `KEYS pattern`
pub(crate) fn keys(call: &mut Call<'_, '_>) -> Handled {
    let pattern = Some(checked_pattern(call.args.get(1))?);
    let options = Options { pattern, count: MAX_COUNT, value_type: None };
    begin(
        call,
        Purpose::First(usize::MAX),
        Resume::At(Cursor::start_of(Slot::default()), call.slots(true)?),
        options,
    )
}

/// `RANDOMKEY`: a key from the first page behind a slot that nobody can guess, so that every key
/// has its turn; keys that share a slot are not equally likely.
pub(crate) fn randomkey(call: &mut Call<'_, '_>) -> Handled {
    let random = RandomState::new().hash_one(call.calls.now().mono.0);
    let slot = u16::try_from(random % u64::from(SLOTS)).ok().and_then(Slot::new);
    let options = Options { pattern: None, count: DEFAULT_COUNT, value_type: None };
    let slots = call.slots(true)?;
    let place = slots
        .seek(Cursor::start_of(slot.unwrap_or_default()))
        .unwrap_or(Cursor::start_of(Slot::default()));
    begin(call, Purpose::One { random, wrapped: false }, Resume::At(place, slots), options)
}

/// Lists up to `limit` keys of one of this node's slots, or counts them all.
pub(crate) fn one_slot(call: &mut Call<'_, '_>, slot: Slot, limit: Option<usize>) -> Handled {
    let mut slots = SlotSet::default();
    if call.slots(true)?.contains(slot) {
        slots.push(slot..=slot);
    }
    let options = Options { pattern: None, count: SLOT_PAGE, value_type: None };
    let purpose = limit.map_or(Purpose::Count, Purpose::First);
    begin(call, purpose, Resume::At(Cursor::start_of(slot), slots), options)
}

fn begin(call: &mut Call<'_, '_>, purpose: Purpose, resume: Resume, options: Options) -> Handled {
    let layout = call.calls.node().layout().ok_or_else(layout_unknown)?;
    let (place, slots, search) = match resume {
        Resume::At(place, slots) => (place, slots, None),
        Resume::Search(slot, id) => {
            (Cursor::start_of(slot), call.slots(false)?, Some(Search { id, skipped: 0 }))
        }
    };
    let mut scan = Scan {
        aim: call.client.aim(call.calls.node()),
        purpose,
        layout,
        options,
        began: call.calls.now().mono,
        window: 1,
        first_slot: place.slot,
        place: slots.seek(place),
        slots,
        search,
        last: None,
        collected: Collected::default(),
        round: Vec::new(),
        open: 0,
        keys: Vec::new(),
        examined: 0,
        failure: None,
    };
    scan.submit(&mut call.calls);
    if scan.open == 0 {
        scan.render(call.server, call.reply)?;
        return Ok(Step::Replied);
    }
    Ok(Step::Barrier(Box::new(scan)))
}

/// The place that the cursor at index 1 stands for.
fn resume(call: &Call<'_, '_>) -> Option<Resume> {
    let number = std::str::from_utf8(call.arg(1)).ok()?;
    let digits = number.bytes().all(|byte| byte.is_ascii_digit());
    let number = number.parse().ok().filter(|_| digits)?;
    call.server.cursors().resume(call.client.keyspace, number)
}

/// The node's layout, if the keyspace has been split since `layout`.
pub(crate) fn after_split(
    layout: &Layout,
    keyspace: KeyspaceId,
    calls: &Calls<'_, '_>,
) -> Option<Arc<Layout>> {
    let current = calls.node().layout()?;
    (current.keyspace(keyspace)?.placement != layout.keyspace(keyspace)?.placement)
        .then_some(current)
}

/// The place where the slots behind those of a partition begin.
pub(crate) fn behind(layout: &Layout, keyspace: KeyspaceId, slot: Slot) -> Option<Cursor> {
    let last = *layout.slots(layout.partition_of(keyspace, slot)?)?.end();
    Slot::new(last.get() + 1).map(Cursor::start_of)
}

fn checked_pattern(pattern: Option<&Arg>) -> Result<Bytes, ErrorReply> {
    let len = pattern.map_or(0, Arg::len);
    if len > MAX_KEY {
        let text = format!("pattern is {len} bytes long; the limit is {MAX_KEY}");
        return Err(ErrorReply::from(Error::invalid(text)));
    }
    Ok(pattern.cloned().map(|mut pattern| pattern.take()).unwrap_or_default())
}

/// The command that a scan serves.
enum Purpose {
    /// Some of the keys, and a cursor for the others.
    Page,
    /// All keys up to a limit, or an error.
    First(usize),
    /// The number of keys.
    Count,
    /// One key, chosen by a random number; whether the walk has begun again at the first slot.
    One { random: u64, wrapped: bool },
}

struct Options {
    pattern: Option<Bytes>,
    count: usize,
    /// The TYPE option; `Some(None)` for an unknown type, which no key has.
    #[allow(clippy::option_option)]
    value_type: Option<Option<ValueType>>,
}

impl Options {
    fn read(words: &[Arg]) -> Result<Options, ErrorReply> {
        let mut options = Options { pattern: None, count: DEFAULT_COUNT, value_type: None };
        for pair in words.chunks(2) {
            let [word, value] = pair else { return Err(ErrorReply::syntax()) };
            if word.is("COUNT") {
                let count = value.integer().ok_or_else(ErrorReply::not_an_integer)?;
                let count = usize::try_from(count).ok().filter(|&count| count > 0);
                options.count = count.ok_or_else(ErrorReply::syntax)?.min(MAX_COUNT);
            } else if word.is("MATCH") {
                options.pattern = Some(checked_pattern(Some(value))?);
            } else if word.is("TYPE") {
                options.value_type = Some(ValueType::named(value.as_slice()));
            } else {
                return Err(ErrorReply::syntax());
            }
        }
        Ok(options)
    }

    fn matches(&self, item: &Item) -> bool {
        self.value_type.is_none_or(|wanted| wanted == Some(item.header.value_type))
            && self.pattern.as_ref().is_none_or(|pattern| glob::matches(pattern, &item.key))
    }

    fn prefix(&self) -> Bytes {
        let prefix = self.pattern.as_ref().map(|pattern| {
            let len = glob::literal_prefix(pattern).len();
            pattern.slice(..len)
        });
        prefix.unwrap_or_default()
    }
}

/// The search for the key of a cursor that this node has not cached.
struct Search {
    id: u64,
    skipped: usize,
}

/// A scan while it runs. It goes in rounds: each scans the next few partitions at once, twice as
/// many as the round before, so that empty partitions cost little and full ones are not read in
/// vain.
struct Scan {
    aim: Target,
    purpose: Purpose,
    layout: Arc<Layout>,
    slots: SlotSet,
    options: Options,
    began: Mono,
    window: usize,
    /// Where to go on; nothing at the end.
    place: Option<Cursor>,
    first_slot: Slot,
    search: Option<Search>,
    /// The last key examined.
    last: Option<Bytes>,
    /// The answers of this round, in the order of the partitions.
    round: Vec<Option<Outcome<Reply>>>,
    open: usize,
    keys: Vec<Bytes>,
    /// Bytes of the keys.
    collected: Collected,
    examined: usize,
    failure: Option<ErrorReply>,
}

impl Scan {
    /// Begins a round.
    fn submit(&mut self, calls: &mut Calls<'_, '_>) {
        let items = match (&self.search, &self.purpose) {
            (Some(search), _) => search.skipped.max(DEFAULT_COUNT),
            (None, Purpose::Page) => self.options.count.saturating_sub(self.examined).max(1),
            (None, _) => self.options.count,
        };
        let prefix = self.options.prefix();
        let mut next = self.place.clone();
        let mut part = 0;
        while let Some(from) = next.take().filter(|_| self.open < self.window) {
            let slot = from.slot;
            let Some(partition) = self.layout.partition_of(self.aim.keyspace, slot) else { break };
            let limit = ScanLimit { items: items.min(MAX_COUNT), bytes: PAGE_BYTES };
            let prefix = prefix.clone();
            let op = Op::Scan { partition, from, prefix, limit, want: Want::Header };
            calls.submit(self.aim, op, part);
            part += 1;
            self.open += 1;
            next = behind(&self.layout, self.aim.keyspace, slot)
                .and_then(|next| self.slots.seek(next));
        }
        self.round.clear();
        self.round.resize_with(self.open, || None);
    }

    /// Looks for the cursor's key in a page. If the key was deleted, the slot is scanned again from
    /// its start: Redis allows a key to be returned twice, but not to be missed.
    fn search(&mut self, items: &[Item], next: Option<Cursor>) {
        let (Some(search), slot) = (&mut self.search, self.first_slot) else { return };
        self.window = 1;
        let keys = items.iter().map(|item| &item.key).take_while(|key| Slot::of(key) == slot);
        let found = keys.inspect(|_| search.skipped += 1).find(|key| key_id(key) == search.id);
        if found.is_none() && next.as_ref().is_some_and(|next| next.slot == slot) {
            self.place = next;
            return;
        }
        if found.is_none() || search.skipped > CHEAP_SEARCH {
            self.options.count = self.options.count.max(search.skipped);
        }
        self.place = Some(found.map_or(Cursor::start_of(slot), |key| Cursor::after(slot, key)));
        self.search = None;
    }

    /// Whether a cursor issued now would lie beyond the one that the client sent.
    fn has_advanced(&self) -> bool {
        self.last.is_some() || self.place.as_ref().is_none_or(|place| place.slot != self.first_slot)
    }

    fn page_is_full(&self) -> bool {
        matches!(self.purpose, Purpose::Page) && self.collected.bytes() >= SCAN_BYTES
    }

    /// Takes over the pages of a round, up to the first partition that is not finished or failed.
    fn gather(&mut self, calls: &Calls<'_, '_>) {
        for outcome in std::mem::take(&mut self.round) {
            let Some(from) = &self.place else { return };
            match outcome {
                Some(Ok(Reply::Page(items, next))) if self.search.is_some() => {
                    return self.search(&items, next);
                }
                Some(Ok(Reply::Page(mut items, next))) => {
                    items.truncate(
                        items.partition_point(|item| self.slots.contains(Slot::of(&item.key))),
                    );
                    self.last = items.last().map(|item| item.key.clone()).or(self.last.take());
                    self.examined += items.len();
                    // Expired keys leave a page empty, and there may be many more of them.
                    if items.is_empty()
                        && next.is_some()
                        && matches!(self.purpose, Purpose::One { .. })
                    {
                        self.options.count = (4 * self.options.count).min(MAX_COUNT);
                    }
                    let finished = next.is_none();
                    let behind = || behind(&self.layout, self.aim.keyspace, from.slot);
                    self.place = next.or_else(behind).and_then(|next| self.slots.seek(next));
                    if matches!(self.purpose, Purpose::Count) {
                        items.clear();
                    }
                    items.retain(|item| self.options.matches(item));
                    let before = self.keys.len();
                    self.keys.extend(items.into_iter().map(|item| item.key));
                    let new = self.keys.iter().skip(before);
                    let bytes = new.map(|key| key.len() + size_of::<Bytes>()).sum();
                    if let Err(error) = self.collected.add(bytes, calls.node()) {
                        self.failure = Some(ErrorReply::from(error));
                        return;
                    }
                    if !finished || self.page_is_full() {
                        return;
                    }
                }
                Some(Ok(other)) => {
                    self.failure = Some(unexpected(&other));
                    return;
                }
                Some(Err(error)) => {
                    if let Some(layout) = after_split(&self.layout, self.aim.keyspace, calls) {
                        self.layout = layout;
                        return;
                    }
                    // What was found is worth more than the error, which comes back with the
                    // cursor if it lasts.
                    if self.examined == 0 || !matches!(self.purpose, Purpose::Page) {
                        self.failure = Some(ErrorReply::from(error));
                    }
                    self.window = 0;
                    return;
                }
                None => return,
            }
        }
    }

    fn render(mut self, server: &Server, out: &mut Encoder) -> Result<(), ErrorReply> {
        if let Some(failure) = self.failure {
            return Err(failure);
        }
        match self.purpose {
            Purpose::Page => {
                let mut cursors = server.cursors();
                let number = self.place.map_or(0, |Cursor { slot, .. }| {
                    let after = self.last.as_deref().filter(|key| Slot::of(key) == slot);
                    cursors.issue(self.aim.keyspace, slot, after, &self.slots)
                });
                out.array(2);
                out.bulk(number.to_string().as_bytes());
            }
            Purpose::First(limit) => self.keys.truncate(limit),
            Purpose::Count => {
                out.count(self.examined as u64);
                return Ok(());
            }
            Purpose::One { random, .. } => {
                let at = random.checked_rem(self.keys.len() as u64);
                let at = at.and_then(|at| usize::try_from(at).ok());
                match at.and_then(|at| self.keys.get(at)) {
                    Some(key) => out.bulk(key),
                    None => out.null(),
                }
                return Ok(());
            }
        }
        out.array(self.keys.len());
        for key in &self.keys {
            out.bulk(key);
        }
        Ok(())
    }
}

impl Job for Scan {
    fn answer(&mut self, part: u32, outcome: Outcome<Reply>, calls: &mut Calls<'_, '_>) -> bool {
        if let Some(place) = usize::try_from(part).ok().and_then(|at| self.round.get_mut(at)) {
            *place = Some(outcome);
            self.open -= 1;
        }
        if self.open > 0 {
            return false;
        }
        self.window = (2 * self.window).min(MAX_WINDOW);
        if self.search.is_some() {
            self.began = calls.now().mono;
        }
        self.gather(calls);
        let timed_out = calls.now().mono.since(self.began) > TIMEOUT && self.has_advanced();
        let full = self.page_is_full();
        let enough = match &mut self.purpose {
            Purpose::Page => self.examined >= self.options.count || timed_out || full,
            Purpose::First(limit) => self.keys.len() >= *limit,
            Purpose::Count => false,
            Purpose::One { wrapped, .. } => {
                if self.place.is_none() && !std::mem::replace(wrapped, true) {
                    self.place = self.slots.seek(Cursor::start_of(Slot::default()));
                }
                !self.keys.is_empty()
            }
        };
        if enough || self.window == 0 || self.place.is_none() || self.failure.is_some() {
            return true;
        }
        self.submit(calls);
        self.open == 0
    }

    fn key_bytes(&self) -> usize {
        self.collected.bytes()
    }

    fn reply(self: Box<Self>, finish: &mut Finish<'_>) -> Result<(), ErrorReply> {
        if finish.is_large
            && self.failure.is_none()
            && matches!(self.purpose, Purpose::First(usize::MAX))
        {
            finish.frame(Frame::Array(self.keys.into_iter().map(Frame::Bulk).collect()));
            return Ok(());
        }
        self.render(finish.server, finish.out)
    }
}
