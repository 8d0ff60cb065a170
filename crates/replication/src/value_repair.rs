//! Repair of corrupt values, in both replication modes.
//!
//! A corrupt record keeps its header, and key and version identify a value on every replica. So the
//! value is fetched from any peer and written back under the same version. This changes no
//! replicated state and needs neither a quorum nor a leader.
//!
//! **Invariant:** a corrupt value is replaced only by the same version of the same key.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use kvorum_commands::FullKey;
use kvorum_core::{
    Change, Cursor, Header, Intent, KeyspaceId, Mono, NodeId, Record, ScanLimit, Slot, Store, Want,
    digest,
};

use crate::{Context, Event, Found, Message, OpId};

/// The first interval for asking peers again. It doubles each time.
const RESEND: Duration = Duration::from_millis(25);
/// The lifetime of a fetch.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The pause before the slots of failed fetches are searched again.
const RETRY: Duration = Duration::from_secs(3);
/// The search pauses while this many fetches or bytes of values are in flight.
const IN_FLIGHT: ScanLimit = ScanLimit { items: 64, bytes: 4 << 20 };
/// The search reads one such page of the index per step.
const PAGE: ScanLimit = ScanLimit { items: 1024, bytes: 256 << 10 };
const STEP: Duration = Duration::from_millis(1);

/// Finds a replica's corrupt values and fetches them from its peers.
#[derive(Debug)]
pub(crate) struct ValueRepair {
    members: Vec<NodeId>,
    /// Slots to search for corrupt records.
    suspect: BTreeSet<(KeyspaceId, Slot)>,
    search: Option<(KeyspaceId, Cursor)>,
    /// Slots to search again at `retry`.
    postponed: BTreeSet<(KeyspaceId, Slot)>,
    retry: Option<Mono>,
    fetches: BTreeMap<OpId, Fetch>,
    wake: Option<Mono>,
    /// A mutation: any version replaces a corrupt value.
    ignores_version: bool,
}

/// The result of a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fetched {
    /// The value was repaired, overwritten or deleted.
    Resolved,
    /// No replica has an intact copy.
    Lost,
    /// The peers that may have one are down, slow or at another version.
    Unreachable,
}

#[derive(Debug)]
struct Fetch {
    key: FullKey,
    header: Header,
    /// The peers that may have an intact copy.
    candidates: Vec<NodeId>,
    started: Mono,
    resend: Mono,
}

impl ValueRepair {
    pub(crate) fn new(members: &[NodeId], ignores_version: bool) -> ValueRepair {
        ValueRepair {
            members: members.to_vec(),
            suspect: BTreeSet::new(),
            search: None,
            postponed: BTreeSet::new(),
            retry: None,
            fetches: BTreeMap::new(),
            wake: None,
            ignores_version,
        }
    }

    pub(crate) fn set_members(&mut self, members: Vec<NodeId>) {
        self.members = members;
    }

    /// The time at which [`ValueRepair::advance`] has work.
    pub(crate) const fn wake(&self) -> Option<Mono> {
        self.wake
    }

    /// Schedules the repair of a slot's corrupt records.
    pub(crate) fn suspect(&mut self, keyspace: KeyspaceId, slot: Slot, now: Mono) {
        self.suspect.insert((keyspace, slot));
        self.wake = Some(now);
    }

    /// Starts or joins the fetch of a value. `None` if the key is absent.
    pub(crate) fn fetch(&mut self, ctx: &mut Context<'_>, key: FullKey) -> Option<OpId> {
        let header = ctx.store.header(key.0, key.1, &key.2)?.header;
        // A response does not repeat the key, so its id must identify it, even across restarts.
        let seed = ctx.store.digest_seed();
        let op = OpId(digest::item_hash(seed, key.0, digest::key_hash(seed, &key.2), &header));
        let now = ctx.now.mono;
        self.fetches.entry(op).or_insert_with(|| {
            let candidates = self.members.iter().copied().filter(|node| *node != ctx.me).collect();
            Fetch { key, header, candidates, started: now, resend: now }
        });
        self.wake = Some(now);
        Some(op)
    }

    /// Whether a response belongs to a fetch.
    pub(crate) fn awaits(&self, op: OpId) -> bool {
        self.fetches.contains_key(&op)
    }

    /// Takes a peer's response.
    pub(crate) fn on_held(&mut self, ctx: &mut Context<'_>, from: NodeId, op: OpId, found: Found) {
        let Some(fetch) = self.fetches.get_mut(&op) else { return };
        let version = fetch.header.version;
        match found {
            Found::Record(header, value) if header.version == version || self.ignores_version => {
                fetch.restore(ctx, value);
            }
            Found::Corrupt(header) if header.version != version => return,
            Found::Corrupt(_) | Found::Rebuilding | Found::NotReplica => {
                fetch.candidates.retain(|node| *node != from);
            }
            // One of the two replicas lags and may catch up.
            Found::Record(..) | Found::Header(_) | Found::Absent { .. } => return,
        }
        self.wake = Some(ctx.now.mono);
    }

    /// Searches for corrupt records that are `replicated` and sends requests. Returns the fetches
    /// that have ended.
    pub(crate) fn advance(
        &mut self,
        ctx: &mut Context<'_>,
        replicated: impl Fn(&Record) -> bool,
    ) -> BTreeMap<OpId, Fetched> {
        let now = ctx.now.mono;
        let mut ended = BTreeMap::new();
        if self.wake.is_none_or(|at| at > now) {
            return ended;
        }
        if self.retry.take_if(|at| *at <= now).is_some() {
            self.suspect.append(&mut self.postponed);
        }
        self.search(ctx, replicated);
        self.fetches.retain(|op, fetch| {
            let Some(result) = fetch.advance(ctx, *op) else { return true };
            if result != Fetched::Resolved && self.members.len() > 1 {
                self.postponed.insert((fetch.key.0, fetch.key.1));
            }
            ended.insert(*op, result);
            false
        });
        let searching = self.search.is_some() || !self.suspect.is_empty();
        if !searching && !self.postponed.is_empty() {
            self.retry.get_or_insert(now + RETRY);
        }
        let step = (searching && !self.is_saturated()).then_some(now + STEP);
        let resends = self.fetches.values().map(|fetch| fetch.resend);
        self.wake = resends.chain(self.retry).chain(step).min();
        ended
    }

    fn search(&mut self, ctx: &mut Context<'_>, replicated: impl Fn(&Record) -> bool) {
        let start = |(keyspace, slot)| (keyspace, Cursor::start_of(slot));
        let next = self.search.take().or_else(|| self.suspect.pop_first().map(start));
        let Some((keyspace, from)) = next else { return };
        let slot = from.slot;
        let page = ctx.store.page(keyspace, &from, slot, b"", PAGE, Want::Header);
        self.search = page.next.map(|next| (keyspace, next));
        for (record, stored) in page.items {
            if !stored.corrupt || !replicated(&record) {
                continue;
            }
            if self.is_saturated() {
                self.search = Some((keyspace, Cursor { slot, key: record.key }));
                return;
            }
            self.fetch(ctx, (keyspace, slot, record.key));
        }
    }

    fn is_saturated(&self) -> bool {
        let bytes = self.fetches.values().map(|fetch| fetch.header.value_len as usize);
        self.fetches.len() >= IN_FLIGHT.items || bytes.sum::<usize>() >= IN_FLIGHT.bytes
    }
}

impl Fetch {
    fn advance(&mut self, ctx: &mut Context<'_>, op: OpId) -> Option<Fetched> {
        let now = ctx.now.mono;
        if self.header.tombstone {
            self.restore(ctx, Bytes::new());
        }
        if !self.is_needed(ctx.store) {
            return Some(Fetched::Resolved);
        }
        if self.candidates.is_empty() {
            return Some(Fetched::Lost);
        }
        if now >= self.started + TIMEOUT {
            return Some(Fetched::Unreachable);
        }
        if self.resend <= now {
            self.resend = (now + RESEND.max(now.since(self.started))).min(self.started + TIMEOUT);
            for &node in self.candidates.iter().filter(|node| ctx.peers.is_up(**node)) {
                let (keyspace, slot, key) = self.key.clone();
                let want = Want::Value;
                ctx.out.send(
                    node,
                    Message::Read {
                        op,
                        epoch: Message::ANY_EPOCH,
                        keyspace,
                        slot,
                        key,
                        want,
                        timeout: TIMEOUT,
                    },
                );
            }
        }
        None
    }

    fn is_needed(&self, store: &dyn Store) -> bool {
        let stored = store.header(self.key.0, self.key.1, &self.key.2);
        stored.is_some_and(|stored| stored.corrupt && stored.header.version == self.header.version)
    }

    /// Stores the value. If the store has no room for it now, it is requested again.
    fn restore(&self, ctx: &mut Context<'_>, value: Bytes) {
        let (keyspace, slot, key) = self.key.clone();
        let change = Change::Put(Record::with_header(keyspace, slot, key, &self.header, value));
        if self.is_needed(ctx.store)
            && ctx.store.room_for(Intent::Append, 1, change.weight()).is_ok()
            && ctx.store.commit(&[change]).is_ok()
        {
            ctx.out.count(Event::Repaired);
        }
    }
}
