//! One watch: its initial state, catching up with the hub, and live changes.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures::Stream;
use kvorum_commands::ValueCache;
use kvorum_core::{
    Cursor, Error, EventKind, FeedCursor, Hlc, Item, KeyEvent, Outcome, Slot, ValueType, Version,
    Want, divide_slots,
};
use kvorum_node::STOPPING;
use metrics::Counter;
use tokio::time::{Instant, sleep, timeout_at};

use super::access::Access;
use super::cursor::{PartialEntry, WatchCursor};
use super::expiring::Expiring;
use super::hub::Subscription;
use super::index::Target;
use super::slots::{Slots, clip};
use super::source::{RETRY_INTERVAL, Source};
use super::subscribers::{Change, Delivery};

/// The longest silence of a watch. It is below the idle timeout of the HTTP port.
const KEEPALIVE: Duration = Duration::from_secs(20);
/// How often an idle watch of a busy keyspace gets a cursor, so that the history does not pass it.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// Many watches get one less often, so that these responses cost writers little.
const PROGRESS_INTERVAL_PER_WATCH: Duration = Duration::from_millis(2);
/// A response ends before its paged strings exceed this, like a queue of the hub.
const RESPONSE_BYTES: usize = 2 << 20;
/// Within a transaction it ends only before they exceed this.
const TRANSACTION_BYTES: usize = 16 << 20;

static EVENTS: LazyLock<Counter> = LazyLock::new(|| metrics::counter!("kvorum_watch_events_total"));

/// Where a watch begins.
#[derive(Debug)]
pub enum Start {
    Now,
    InitialState,
    After(Version),
    Cursor(WatchCursor),
}

/// One response. It has only a part of a transaction if that is very large.
#[derive(Debug)]
pub struct Changes {
    pub events: Vec<KeyEvent>,
    /// Resumes after these events; `None` until the initial state is complete.
    pub cursor: Option<String>,
}

/// An open watch. It does nothing unless it is polled.
#[derive(Debug)]
pub struct Watcher {
    source: Source,
    access: Access,
    target: Target,
    subscription: Subscription,
    cursor: WatchCursor,
    phase: Phase,
    /// `None` unless the watcher is behind.
    value_cache: Option<Expiring<ValueCache>>,
    /// False until the initial state is complete.
    is_resumable: bool,
    /// The positions in the last response, if it had a cursor.
    sent: Option<FeedCursor>,
    sent_at: Instant,
    has_sent_last: bool,
}

#[derive(Debug)]
enum Phase {
    /// Lists the keys that have not changed since the watcher's cursor.
    Scan(Option<Cursor>),
    /// Asks for the current positions, to catch up with them.
    Heads,
    /// Reads the feed itself, at least up to here.
    CatchUp(FeedCursor),
    /// Takes from the hub at once.
    Take,
    /// Takes from the hub when that has something.
    Wait,
}

impl Watcher {
    pub(super) async fn start(
        source: Source,
        access: Access,
        target: Target,
        subscription: Subscription,
        start: Start,
    ) -> Outcome<Watcher> {
        let slots = target.slots();
        let origin = source.origin();
        let version = if let Start::After(version) = start { Some(version) } else { None };
        let may_be_lost = match version {
            // A write that a recovery lost can have any time, also one in the future.
            Some(version) if source.may_be_lost(&slots, version).await? => true,
            Some(version) => {
                source.check_version(&slots, version).await?;
                false
            }
            None => false,
        };
        let is_resumable = !matches!(start, Start::InitialState);
        let is_in_the_past = matches!(start, Start::After(_) | Start::Cursor(_));
        let mut cursor = match start {
            Start::Now | Start::InitialState => {
                WatchCursor::new(origin, source.heads(&slots).await?)
            }
            Start::After(version) => {
                let feed = FeedCursor::new(&slots, Hlc(version.hlc.0.saturating_sub(1)));
                WatchCursor { after: Some(version), ..WatchCursor::new(origin, feed) }
            }
            Start::Cursor(cursor) => cursor,
        };
        source.check_origin(cursor.origin).await?;
        cursor.origin = origin;
        if cursor.feed.slots() != slots {
            return Err(Error::invalid("the cursor belongs to a watch of other keys"));
        }
        // Before the stream starts: only an HTTP status stops a browser from reconnecting.
        if may_be_lost || (is_in_the_past && source.has_compacted(&cursor.feed).await) {
            // A key that still has the version has missed nothing.
            let (Target::Key(_), Some(version)) = (&target, version) else {
                return Err(Error::Compacted);
            };
            cursor = WatchCursor::new(origin, source.heads(&slots).await?);
            let current = source.current(access.identity(), &target, Want::Header, None).await?;
            if current.items.first().is_none_or(|item| item.header.version != version) {
                return Err(Error::Compacted);
            }
        }
        let phase = match cursor.after {
            _ if !is_resumable => Phase::Scan(None),
            Some(_) => Phase::Heads,
            None if !cursor.partial.is_empty() => Phase::Heads,
            None => Phase::Take,
        };
        Ok(Watcher {
            value_cache: None,
            source,
            access,
            target,
            subscription,
            cursor,
            phase,
            is_resumable,
            sent: None,
            sent_at: Instant::now(),
            has_sent_last: false,
        })
    }

    /// Its responses. The first has no events, and the last is an error.
    pub fn into_stream(mut self) -> impl Stream<Item = Outcome<Changes>> + Send {
        let first = futures::stream::iter([Ok(self.respond(Vec::new()))]);
        let rest = futures::stream::unfold(Some(Box::new(self)), |watcher| async move {
            let mut watcher = watcher?;
            let changes = watcher.next().await;
            let watcher = changes.is_ok().then_some(watcher);
            Some((changes, watcher))
        });
        futures::StreamExt::chain(first, rest)
    }

    async fn next(&mut self) -> Outcome<Changes> {
        while !self.has_sent_last {
            if matches!(self.phase, Phase::Wait) && !self.source.is_stopping() {
                self.value_cache = None;
                let until =
                    (Instant::now() + self.progress_interval()).min(self.sent_at + KEEPALIVE);
                let _ = timeout_at(until, self.subscription.changed()).await;
            }
            self.source.await_room().await?;
            self.has_sent_last = self.source.is_stopping();
            let is_history = matches!(self.phase, Phase::CatchUp(_));
            let mut events = match self.phase {
                Phase::Take | Phase::Wait => self.take()?,
                // Boxed, so that an idle watch stays small.
                _ => Box::pin(self.read()).await?,
            };
            self.source.check()?;
            self.access.renew(self.source.name(), &self.target).await?;
            self.access.filter(self.source.name(), &self.target, &mut events);
            if is_history && !events.is_empty() {
                let now_ms = self.source.wall_ms();
                self.access.check_history(self.source.name(), &self.target, &events, now_ms)?;
            }
            if self.access.want() == Want::Value
                && events.iter().any(|one| paged_len(one).is_some())
            {
                Box::pin(self.recall(&mut events)).await?;
            }
            if !events.is_empty() || self.has_sent_last || self.is_progress_due() {
                return Ok(self.respond(events));
            }
        }
        Err(STOPPING)
    }

    async fn recall(&mut self, events: &mut [KeyEvent]) -> Outcome<()> {
        let kept = self.value_cache.take().and_then(Expiring::take);
        let mut cache = kept.unwrap_or_else(|| self.source.value_cache());
        self.source.recall(events, &mut cache).await?;
        self.value_cache = (!cache.is_empty()).then(|| Expiring::new(cache));
        Ok(())
    }

    fn progress_interval(&self) -> Duration {
        let watches = u32::try_from(self.subscription.count()).unwrap_or(u32::MAX);
        (PROGRESS_INTERVAL_PER_WATCH * watches).max(PROGRESS_INTERVAL)
    }

    fn is_progress_due(&self) -> bool {
        let silence = self.sent_at.elapsed();
        silence >= KEEPALIVE
            || self.sent.as_ref().map_or(self.is_resumable, |sent| {
                silence >= self.progress_interval() && *sent != self.cursor.feed
            })
    }

    fn respond(&mut self, events: Vec<KeyEvent>) -> Changes {
        EVENTS.increment(events.len() as u64);
        self.sent = self.is_resumable.then(|| self.cursor.feed.clone());
        self.sent_at = Instant::now();
        Changes { events, cursor: self.is_resumable.then(|| self.cursor.to_string()) }
    }

    fn take(&mut self) -> Outcome<Vec<KeyEvent>> {
        match self.subscription.take()? {
            Delivery::Attached(position) => {
                self.phase = Phase::CatchUp(position);
                Ok(Vec::new())
            }
            Delivery::Changes(changes, position) => {
                let events = unseen(&self.cursor.feed, &changes);
                let mut size = ResponseSize::new(self.access.want());
                if !events.iter().all(|event| size.add(event)) {
                    // Only the feed tells where in an entry a response ends.
                    self.phase = Phase::CatchUp(position);
                    return Ok(Vec::new());
                }
                self.cursor.feed.merge(&position);
                self.phase = Phase::Wait;
                Ok(events)
            }
        }
    }

    /// One step of the phases that do not use the hub.
    async fn read(&mut self) -> Outcome<Vec<KeyEvent>> {
        match &self.phase {
            Phase::Scan(from) => return self.scan(from.clone()).await,
            Phase::Heads => {
                self.phase = Phase::CatchUp(self.source.heads(&self.target.slots()).await?);
            }
            Phase::CatchUp(goal) => {
                if let Some((slots, position)) = behind(&self.cursor.feed, goal) {
                    return self.catch_up(&slots, position).await;
                }
                (self.phase, self.is_resumable, self.cursor.after) = (Phase::Take, true, None);
            }
            Phase::Take | Phase::Wait => {}
        }
        Ok(Vec::new())
    }

    async fn scan(&mut self, from: Option<Cursor>) -> Outcome<Vec<KeyEvent>> {
        let identity = self.access.identity();
        let want = self.access.want();
        let page = self.source.current(identity, &self.target, want, from).await?;
        self.phase = if page.next.is_some() { Phase::Scan(page.next) } else { Phase::Heads };
        let put = |Item { key, header, value }| KeyEvent {
            slot: Slot::of(&key),
            key,
            version: header.version,
            kind: EventKind::Put { header, value },
        };
        // The feed has the newer ones.
        let is_old = |put: &KeyEvent| Some(put.version.hlc) <= self.cursor.feed.position(put.slot);
        Ok(page.items.into_iter().map(put).filter(is_old).collect())
    }

    async fn catch_up(&mut self, slots: &Slots, position: Hlc) -> Outcome<Vec<KeyEvent>> {
        let page = self.source.read_after(slots, position).await?;
        let (slots, rest) = divide_slots(slots, &page.slots);
        if page.through == position && rest.is_none() {
            // A deposed leader may be behind the goal.
            sleep(RETRY_INTERVAL).await;
        }
        let mut matching = Vec::new();
        let mut size = ResponseSize::new(self.access.want());
        for entry in &page.entries {
            let events = entry.events();
            let after = self.cursor.after.filter(|version| version.hlc == entry.stamp);
            // The version does not tell how many parts of a large write the client has received.
            if after.is_some() && entry.is_part() {
                return Err(Error::Compacted);
            }
            let seen = after.map_or(0, |version| KeyEvent::count_through(&events, version));
            for (index, event) in events.into_iter().enumerate().skip(seen) {
                let event = Some(event).filter(|event| self.target.matches(event));
                let event = event.and_then(|event| clip(event, &slots));
                let is_new =
                    |event: &KeyEvent| !self.cursor.has_seen(entry.stamp, index, event.slot);
                let Some(event) = event.filter(is_new) else { continue };
                if !size.add(&event) {
                    let partial =
                        PartialEntry { slots: slots.clone(), stamp: entry.stamp, seen: index };
                    self.cursor.advance(&slots, Hlc(entry.stamp.0 - 1), Some(partial));
                    return Ok(matching);
                }
                matching.push(event);
            }
        }
        self.cursor.advance(&slots, page.through, None);
        Ok(matching)
    }
}

/// The bytes of the paged strings in a response. The feed does not count them, since it has only their
/// metadata.
struct ResponseSize {
    want: Want,
    bytes: usize,
    last: Option<Version>,
}

impl ResponseSize {
    const fn new(want: Want) -> ResponseSize {
        ResponseSize { want, bytes: 0, last: None }
    }

    /// Counts an event, and returns whether it still belongs into the response.
    fn add(&mut self, event: &KeyEvent) -> bool {
        let len = paged_len(event).filter(|_| self.want == Want::Value).unwrap_or(0);
        let continues = self.last.replace(event.version) == Some(event.version);
        let limit = if continues { TRANSACTION_BYTES } else { RESPONSE_BYTES };
        let fits = self.bytes == 0 || self.bytes + len <= limit || continues && len == 0;
        self.bytes += len;
        fits
    }
}

/// The length of the paged string that an event puts.
fn paged_len(event: &KeyEvent) -> Option<usize> {
    let EventKind::Put { header, value } = &event.kind else { return None };
    (header.value_type == ValueType::PAGED_STRING)
        .then(|| kvorum_commands::paged_len(value).unwrap_or(0) as usize)
}

/// The first range of a cursor that has a slot before its goal.
fn behind(cursor: &FeedCursor, goal: &FeedCursor) -> Option<(Slots, Hlc)> {
    let mut reached = cursor.clone();
    reached.merge(goal);
    let mut ranges = reached.ranges();
    let (first, _) = ranges.find(|(slots, at)| cursor.position(*slots.start()) < Some(*at))?;
    cursor.ranges().find(|(slots, _)| slots.contains(first.start()))
}

/// The queued changes that lie after a cursor, which may be ahead of the hub.
fn unseen(cursor: &FeedCursor, changes: &[Arc<Change>]) -> Vec<KeyEvent> {
    let mut events = Vec::with_capacity(changes.len());
    for (stamp, event) in changes.iter().map(Arc::as_ref) {
        if matches!(event.kind, EventKind::Flush { .. }) {
            let before = cursor.ranges().filter(|(_, position)| position < stamp);
            events.extend(before.filter_map(|(slots, _)| clip(event.clone(), &slots)));
        } else if cursor.position(event.slot).is_some_and(|position| position < *stamp) {
            events.push(event.clone());
        }
    }
    events
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slots(first: u16, last: u16) -> Slots {
        Slot::new(first).unwrap()..=Slot::new(last).unwrap()
    }

    fn event(slots: &Slots, is_flush: bool) -> KeyEvent {
        let flush = EventKind::Flush { last: *slots.end() };
        let kind = if is_flush { flush } else { EventKind::Delete };
        KeyEvent { slot: *slots.start(), key: "k".into(), version: Version::default(), kind }
    }

    #[test]
    fn changes_covered_by_cursor_are_dropped_per_slot() {
        let mut cursor = FeedCursor::new(&slots(0, 9), Hlc(3));
        cursor.advance(&slots(5, 9), Hlc(7));
        let queued = [(3, 1, 1), (4, 2, 2), (5, 0, 9), (7, 6, 6), (8, 7, 7)];
        let queued = queued
            .map(|(at, first, last)| Arc::new((Hlc(at), event(&slots(first, last), first < last))));
        let expected =
            [event(&slots(2, 2), false), event(&slots(0, 4), true), event(&slots(7, 7), false)];
        assert_eq!(unseen(&cursor, &queued), expected);
    }

    #[test]
    fn pre_split_range_is_read_whole() {
        let mut goal = FeedCursor::new(&slots(0, 9), Hlc(0));
        goal.advance(&slots(5, 9), Hlc(7));
        let mut cursor = FeedCursor::new(&slots(0, 9), Hlc(3));
        assert_eq!(behind(&cursor, &goal), Some((slots(0, 9), Hlc(3))));
        cursor.advance(&slots(5, 9), Hlc(8));
        assert_eq!(behind(&cursor, &goal), None);
    }
}
