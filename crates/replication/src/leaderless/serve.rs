//! Replica-side handlers for writes, reads and scans.

use bytes::Bytes;
use kvorum_core::{
    Change, ColdRead, Cursor, Hlc, Intent, KeyspaceId, LookupError, Lsn, NodeId, Page, Record,
    Refused, ScanLimit, Slot, Store, Stored, Want, limits, mutated,
};

use super::Options;
use super::horizon::Horizon;
use super::pressure::may_drop_value;
use super::quarantine::{self, Cause, Entry};
use crate::leaderless::Mutation;
use crate::{
    Context, Durability, Event, Found, Input, Message, OpId, PageItem, Report, ScannedPage, Status,
    WriteKind,
};

/// The most a page may hold, whatever a nearby peer asks for; the first item always fits.
pub const PAGE: ScanLimit = ScanLimit { items: 1024, bytes: 256 << 10 };
/// How many pages of dead records one scan request passes over.
const SKIPPED_PAGES: usize = 8;

/// A request for a page, as it came from a peer.
struct PageRequest<'a> {
    keyspace: KeyspaceId,
    from: &'a Cursor,
    prefix: &'a [u8],
    limit: ScanLimit,
    want: Want,
}

/// The replica's context for one coordinator message.
pub(super) struct Server<'a, 'c> {
    pub(super) options: &'a Options,
    /// The local data is incomplete: nothing may be concluded from it.
    pub(super) rebuilding: bool,
    /// It is not known yet what is settled: nothing may be stored.
    pub(super) blind: bool,
    pub(super) horizon: &'a Horizon,
    pub(super) ctx: &'a mut Context<'c>,
}

impl Server<'_, '_> {
    /// Stores a record unless a newer one is stored, and tells the coordinator.
    pub(super) fn write(&mut self, from: NodeId, op: OpId, record: Record, kind: WriteKind) {
        let (status, after) = self.apply(record, kind);
        let status = match status {
            Status::Applied { .. } | Status::Superseded(_)
                if self.rebuilding && !mutated!(self.options, Mutation::AckWhileRebuilding) =>
            {
                Status::Rebuilding
            }
            status => status,
        };
        if matches!(status, Status::Superseded(_)) {
            self.ctx.out.count(Event::Superseded);
        }
        if op != OpId::NONE {
            // Only the coordinator of a client's write looks whether an acknowledgement is proved.
            let is_counted = kind == WriteKind::Client;
            let until = if is_counted { Durability::Synced } else { Durability::Proved };
            self.answer_when(until, from, Message::Written { op, status }, after);
        }
    }

    /// What becomes of a record, and the LSN that must be durable before anybody is told.
    pub(super) fn apply(&mut self, record: Record, kind: WriteKind) -> (Status, Option<Lsn>) {
        if !self.options.holds(record.keyspace, record.slot) {
            return (Status::NotReplica, None);
        }
        if self.blind {
            return (Status::Rebuilding, None);
        }
        let stored = self.ctx.store.header(record.keyspace, record.slot, &record.key);
        // A catch-up or a repair may have brought this very write, which is no previous state.
        let previous = stored.filter(|stored| stored.header.version != record.version);
        let was_live = previous.is_some_and(|stored| stored.header.live_at(self.ctx.now.wall_ms));
        let tells_version = kind == WriteKind::Client;
        let previous = previous.filter(|_| tells_version).map(|stored| stored.header.version);
        if let Some(Stored { header, pending, corrupt }) = stored {
            // The newest version wins. The answer waits until the version that it names is durable.
            if header.version > record.version {
                return (Status::Superseded(header.version), pending);
            }
            if header.version == record.version {
                let fence = self.horizon.refused_to_clients();
                if kind == WriteKind::Client
                    && header.version.hlc <= fence
                    && !mutated!(self.options, Mutation::NoFenceRefusal)
                {
                    // A repair may have brought it after the write fence: acknowledged now, it
                    // would lie below the GC horizon without any comparison having seen it. A whole
                    // copy of one that is corrupted comes as a repair.
                    return (Status::Late(fence), pending);
                }
                if !corrupt {
                    return (Status::Applied { was_live, previous }, pending);
                }
            }
        }
        if let Some(late) = self.refuse_late(&record, kind, stored) {
            return (late, None);
        }
        let trusts = mutated!(self.options, Mutation::AcceptTheFuture);
        // A version from the future would supersede every write until its time has come.
        if kind == WriteKind::Client && !trusts && self.is_from_the_future(&record) {
            return (Status::ClockSkew, None);
        }
        let version = record.version;
        let written = match kind {
            WriteKind::Repair if self.ctx.store.is_under_pressure() => {
                self.repair_under_pressure(record)
            }
            _ => self.ctx.store.put(record),
        };
        match written {
            Ok(lsn) => {
                // Writes that this node stamps from now on are newer than the record.
                self.ctx.clock.observe(version.hlc);
                (Status::Applied { was_live, previous }, Some(lsn))
            }
            Err(Refused::DiskFull | Refused::TooLarge) => (Status::DiskFull, None),
            Err(Refused::IndexFull) => (Status::IndexFull, None),
            Err(Refused::FrameFull) => (Status::Overloaded, None),
        }
    }

    /// Space comes back only when an early round completes, so the repairs that it waits for may
    /// exceed the store's limits.
    fn repair_under_pressure(&mut self, mut record: Record) -> Result<Lsn, Refused> {
        if may_drop_value(self.options, self.ctx, &record.header()) {
            record.value = None;
        }
        match self.ctx.store.put(record.clone()) {
            Err(Refused::DiskFull | Refused::IndexFull) if self.overdraws(&record) => {
                self.ctx.store.commit(&[Change::Put(record)])
            }
            written => written,
        }
    }

    /// The overdraft is the headroom of replicated writes, and in the index also as many keys as the
    /// round will purge.
    fn overdraws(&mut self, record: &Record) -> bool {
        let fence = self.horizon.expedited();
        let Options { partition, slots, keyspaces, .. } = self.options;
        if record.version.hlc > fence {
            return false;
        }
        let store = &*self.ctx.store;
        let overdraft = &mut self.ctx.pace.overdraft;
        let is_live = !record.header().may_be_purged(fence);
        let tombstones =
            keyspaces.iter().map(|&(id, ..)| store.tombstones(id, *slots.start(), *slots.end()));
        let fits = match store.room_for(Intent::Append, 1, record.weight()) {
            Ok(()) => true,
            Err(Refused::IndexFull) => {
                store.room_for(Intent::Delete, 1, record.weight()).is_ok()
                    && (!is_live || overdraft.live(*partition) < tombstones.sum::<u64>())
            }
            Err(_) => false,
        };
        fits && overdraft.draw(*partition, self.options.partitions(), is_live, self.ctx.now.mono)
    }

    /// Rejects a write that would change data at or below the GC horizon or write fence. An intact
    /// copy of a corrupt record is not a change.
    fn refuse_late(
        &mut self,
        record: &Record,
        kind: WriteKind,
        stored: Option<Stored>,
    ) -> Option<Status> {
        let hlc = record.version.hlc;
        let horizon = match mutated!(self.options, Mutation::NoHorizonRefusal) {
            true => Hlc::default(),
            false => self.horizon.refused(),
        };
        let limit = match kind {
            WriteKind::Client if !mutated!(self.options, Mutation::NoFenceRefusal) => {
                horizon.max(self.horizon.refused_to_clients())
            }
            _ => horizon,
        };
        if hlc > limit || stored.is_some_and(|stored| stored.header.version == record.version) {
            return None;
        }
        // What deletes nothing here would be removed at once.
        if hlc <= horizon && (stored.is_some() || !record.header().may_be_purged(horizon)) {
            self.set_aside(record, kind);
        }
        Some(Status::Late(limit))
    }

    /// Keeps what was refused although somebody may have meant it.
    fn set_aside(&mut self, record: &Record, kind: WriteKind) {
        let Record { keyspace, slot, version, .. } = *record;
        let cause = match kind {
            WriteKind::Client => Cause::Client,
            WriteKind::Repair => Cause::Repair,
        };
        let key = record.key.clone();
        self.ctx.out.report(Report::LateRefused { keyspace, slot, key, version, kind });
        let since_ms = self.ctx.now.wall_ms;
        let header = record.header();
        let key = record.key.clone();
        let value = record.value.clone();
        let entry = Entry { cause, since_ms, keyspace, slot, key, header, value };
        let most = self.options.limits.quarantine_bytes;
        if quarantine::keep(self.ctx, most, entry, Vec::new()).is_err() {
            self.ctx.out.count(Event::QuarantineDropped);
        }
    }

    /// Nothing far ahead of time is ever stored: it would win over everything written until then.
    fn is_from_the_future(&self, record: &Record) -> bool {
        let own = self.ctx.now.wall_ms.max(self.ctx.clock.latest().wall_ms());
        record.version.hlc.wall_ms() > own.saturating_add(limits::MAX_SKEW_MS)
    }

    /// Starts the read of the leaf that storing a record needs, if an on-disk index has to wait for it.
    pub(super) fn read_leaf(&mut self, record: &Record) -> Option<ColdRead> {
        if !self.ctx.may_park || !self.ctx.store.has_index_on_disk() {
            return None;
        }
        self.ctx.store.defer_misses();
        self.ctx.store.locate(record.keyspace, record.slot, &record.key, Want::Header);
        self.ctx.store.read_misses()
    }

    /// Answers a read or a scan, or parks it if it needs values that are only on disk.
    pub(super) fn read_or_park(&mut self, from: NodeId, message: Message) {
        if self.ctx.may_park {
            self.ctx.store.defer_misses();
        }
        match message {
            Message::Read { op, keyspace, slot, ref key, want, .. } => {
                self.read(from, op, keyspace, slot, key, want);
            }
            Message::Scan {
                op,
                keyspace,
                from: ref start,
                ref prefix,
                limit,
                want,
                skip_dead_at_ms,
                ..
            } => {
                let request = PageRequest { keyspace, from: start, prefix, limit, want };
                self.page(from, op, &request, skip_dead_at_ms);
            }
            _ => {}
        }
        if let Some(read) = self.ctx.store.read_misses() {
            self.ctx.out.park(read, Input::Message { from, message });
        }
    }

    /// Tells a coordinator what is stored for a key, unless that is a miss.
    fn read(
        &mut self,
        from: NodeId,
        op: OpId,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &[u8],
        want: Want,
    ) {
        let (found, after) = if !self.options.holds(keyspace, slot) {
            (Found::NotReplica, None)
        } else if self.rebuilding {
            (Found::Rebuilding, None)
        } else {
            match want {
                Want::Header if !self.ctx.store.locate(keyspace, slot, key, want) => return,
                Want::Header => self.header(keyspace, slot, key),
                Want::Value => match self.value(keyspace, slot, key) {
                    Some(found) => found,
                    None => return,
                },
            }
        };
        self.answer(from, Message::Held { op, found }, after);
    }

    fn header(&self, keyspace: KeyspaceId, slot: Slot, key: &[u8]) -> (Found, Option<Lsn>) {
        match self.ctx.store.header(keyspace, slot, key) {
            None => (self.absent(), None),
            Some(stored) if stored.corrupt => (Found::Corrupt(stored.header), stored.pending),
            Some(stored) => (Found::Header(stored.header), stored.pending),
        }
    }

    fn value(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &[u8],
    ) -> Option<(Found, Option<Lsn>)> {
        match self.ctx.store.cached_value(keyspace, slot, key) {
            Ok(None) => Some((self.absent(), None)),
            Ok(Some((stored, value))) => {
                Some((Found::Record(stored.header, value), stored.pending))
            }
            Err(LookupError::Cold) => None,
            Err(LookupError::Corrupt(header)) => {
                self.ctx.out.count(Event::Corrupt);
                Some((Found::Corrupt(header), None))
            }
        }
    }

    /// Nothing is stored, and the GC horizon tells since when that is settled.
    const fn absent(&self) -> Found {
        Found::Absent { horizon: self.horizon.horizon() }
    }

    /// Sends a coordinator one page of what is stored, unless that has a miss.
    fn page(
        &mut self,
        from: NodeId,
        op: OpId,
        request: &PageRequest<'_>,
        skip_dead_at_ms: Option<u64>,
    ) {
        let held = self.options.holds(request.keyspace, request.from.slot);
        if !held || self.rebuilding {
            self.answer(from, Message::Scanned { op, page: None }, None);
            return;
        }
        let most = self.ctx.pace.step(from, PAGE);
        let limit = ScanLimit {
            items: request.limit.items.clamp(1, most.items),
            bytes: request.limit.bytes.min(most.bytes),
        };
        let last = *self.options.slots.end();
        let PageRequest { keyspace, from: start, prefix, want, .. } = request;
        let store = &mut *self.ctx.store;
        let skipped = skip_dead_at_ms.and_then(|time_ms| skip_dead(store, request, last, time_ms));
        let page = match &skipped {
            None => store.page(*keyspace, start, last, prefix, limit, *want),
            Some((Skipped::ToLive(first), _)) => {
                store.page(*keyspace, first, last, prefix, limit, *want)
            }
            Some((Skipped::Until(next), _)) => Page { items: Vec::new(), next: next.clone() },
        };
        if store.has_missed() {
            return;
        }
        let pending = page.items.iter().filter_map(|(_, stored)| stored.pending);
        let after = pending.chain(skipped.map(|(_, newest)| newest)).max();
        let corrupted = page.items.iter().filter(|(_, stored)| stored.corrupt).count();
        for _ in 0..corrupted {
            self.ctx.out.count(Event::Corrupt);
        }
        let items = page.items.into_iter().map(|(record, stored)| page_item(record, stored, *want));
        let horizon = self.horizon.horizon();
        let fence = self.horizon.fence();
        let page = Some(ScannedPage { items: items.collect(), next: page.next, horizon, fence });
        self.answer(from, Message::Scanned { op, page }, after);
    }

    fn answer(&mut self, to: NodeId, message: Message, after: Option<Lsn>) {
        self.answer_when(Durability::Proved, to, message, after);
    }

    fn answer_when(&mut self, until: Durability, to: NodeId, message: Message, after: Option<Lsn>) {
        let after = after.filter(|_| !mutated!(self.options, Mutation::RevealBeforeDurable));
        self.ctx.out.send_when(until, after, to, message);
    }
}

/// How far the dead records at the start of a page reach.
enum Skipped {
    /// To this live one.
    ToLive(Cursor),
    /// At least up to here; `None` for the end of the partition.
    Until(Option<Cursor>),
}

/// Passes over the leading records that are not live, and whole slots without a value unread. Also returns
/// an LSN that covers them. `None` if the page must begin as asked.
fn skip_dead(
    store: &mut dyn Store,
    request: &PageRequest<'_>,
    last: Slot,
    time_ms: u64,
) -> Option<(Skipped, Lsn)> {
    let PageRequest { keyspace, from, prefix, .. } = *request;
    let first =
        store.page(keyspace, from, last, prefix, ScanLimit { items: 1, ..PAGE }, Want::Header);
    if first.items.first().is_none_or(|(_, stored)| stored.header.live_at(time_ms)) {
        return None;
    }
    let newest = store.commit_unawaited(&[]).ok()?;
    let mut next = Some(from.clone());
    for _ in 0..SKIPPED_PAGES {
        let Some(from) = next.take() else { break };
        let mut slots = (from.slot.get()..=last.get()).filter_map(Slot::new);
        let Some(slot) = slots.find(|slot| store.live(keyspace, *slot, *slot) > 0) else { break };
        let from = from.max(Cursor::start_of(slot));
        let page = store.page(keyspace, &from, last, prefix, PAGE, Want::Header);
        let mut items = page.items.into_iter();
        if let Some((live, _)) = items.find(|(_, stored)| stored.header.live_at(time_ms)) {
            return Some((Skipped::ToLive(Cursor { slot: live.slot, key: live.key }), newest));
        }
        next = page.next;
    }
    Some((Skipped::Until(next), newest))
}

fn page_item(record: Record, stored: Stored, want: Want) -> PageItem {
    let value = match want {
        Want::Value if stored.header.tombstone => Some(Bytes::new()),
        Want::Value if !stored.corrupt => Some(record.value.unwrap_or_default()),
        _ => None,
    };
    PageItem { slot: record.slot, key: record.key, header: stored.header, value }
}
