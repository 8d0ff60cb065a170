//! A client that caches values under `CLIENT TRACKING`, while it and another client overwrite them.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use kvorum_core::Outcome;
use kvorum_replication::Ticket;

use super::STRONG;
use super::connection::View;
use super::link::Link;
use super::reply::Reply;
use crate::checkers::Property;
use crate::coverage::Coverage;
use crate::node::Caller;
use crate::rng::Rng;
use crate::world::{Event, World};

const KEYS: usize = 4;
/// The time between steps, in microseconds.
const STEP: u64 = 200_000;
/// A read of the feed fails after three seconds, which invalidates everything.
const MAX_STALE_STEPS: u32 = 25;

pub(crate) struct TrackingClient {
    rng: Rng,
    reader: Option<Client>,
    /// Whether the reader tracks with `NOLOOP`.
    is_noloop: bool,
    writer: Option<Client>,
    cache: BTreeMap<String, Cached>,
    /// The number of writes so far. They follow each other, and each writes its number.
    writes: u64,
    acknowledged: BTreeMap<String, BTreeSet<u64>>,
    last_ticket: u64,
    invalidations: usize,
}

struct Client {
    link: Link,
    pending: VecDeque<Pending>,
}

enum Pending {
    Setup,
    Get(String),
    /// Under `NOLOOP` the reader must drop its own copy, whatever the outcome.
    Set {
        key: String,
        number: u64,
        drops_copy: bool,
    },
}

struct Cached {
    value: Option<u64>,
    /// The number of writes that had begun when the value arrived.
    writes: u64,
    stale_steps: u32,
}

impl Client {
    fn get(&mut self, key: &str) {
        self.send(&format!("GET {key}"), Pending::Get(key.to_owned()));
    }

    fn set(&mut self, key: &str, number: u64, drops_copy: bool) {
        self.send(
            &format!("SET {key} {number}"),
            Pending::Set { key: key.to_owned(), number, drops_copy },
        );
    }

    fn send(&mut self, command: &str, pending: Pending) {
        self.link.send(command);
        self.pending.push_back(pending);
    }
}

impl TrackingClient {
    pub(crate) const fn new(rng: Rng) -> TrackingClient {
        TrackingClient {
            rng,
            reader: None,
            is_noloop: false,
            writer: None,
            cache: BTreeMap::new(),
            writes: 0,
            acknowledged: BTreeMap::new(),
            last_ticket: super::TICKETS + (1 << 40),
            invalidations: 0,
        }
    }

    pub(crate) fn coverage(&self) -> Coverage {
        [("cached keys invalidated", self.invalidations)].into()
    }

    /// The reader's host, while it has cached a value.
    pub(crate) fn caching_host(&self) -> Option<usize> {
        self.reader.as_ref().filter(|_| !self.cache.is_empty()).map(|reader| reader.link.host)
    }

    pub(crate) fn disconnect_from(&mut self, host: usize) {
        self.writer.take_if(|writer| writer.link.host == host);
        if self.reader.take_if(|reader| reader.link.host == host).is_some() {
            self.cache.clear();
        }
    }

    fn clients(&mut self) -> impl Iterator<Item = &mut Client> {
        self.reader.iter_mut().chain(&mut self.writer)
    }

    fn connect(&mut self, hosts: &[usize], mutation: Option<kvorum_resp::Mutation>) {
        self.writer.take_if(|writer| writer.pending.is_empty() && self.rng.permille(200));
        let mode = if self.rng.permille(300) { "ON BCAST PREFIX cached:" } else { "ON" };
        if self.reader.is_none() {
            self.is_noloop = self.rng.permille(400);
        }
        let mode = format!("{mode}{}", if self.is_noloop { " NOLOOP" } else { "" });
        for (client, mode) in [(&mut self.reader, mode.as_str()), (&mut self.writer, "OFF")] {
            let (None, Some(&host)) = (&client, self.rng.pick(hosts)) else { continue };
            let client = client
                .insert(Client { link: Link::open(host, mutation), pending: VecDeque::new() });
            for command in
                ["HELLO 3", &format!("SELECT {STRONG}"), &format!("CLIENT TRACKING {mode}")]
            {
                client.send(command, Pending::Setup);
            }
        }
    }

    /// Reads keys that are not cached in a pipeline. Either client may write one at the same time.
    fn send_commands(&mut self) {
        let key = format!("cached:{}", self.rng.index(KEYS));
        // The invalidation of a second write would hide that the first had none.
        let is_stale = self.cache.get(&key).is_some_and(|cached| cached.stale_steps > 0);
        let is_writing = self.clients().any(|client| {
            client.pending.iter().any(|pending| matches!(pending, Pending::Set { .. }))
        });
        let wants_write = !is_stale && !is_writing && self.rng.permille(500);
        if let Some(reader) = &mut self.reader
            && reader.pending.is_empty()
        {
            for other in (0..KEYS).map(|number| format!("cached:{number}")) {
                if !self.cache.contains_key(&other) && (other == key || self.rng.permille(250)) {
                    reader.get(&other);
                }
            }
            if wants_write && self.rng.permille(250) {
                self.writes += 1;
                reader.set(&key, self.writes, self.is_noloop);
                if self.rng.permille(500) {
                    reader.get(&key);
                }
                return;
            }
        }
        if let Some(writer) = &mut self.writer
            && writer.pending.is_empty()
            && wants_write
        {
            self.writes += 1;
            writer.set(&key, self.writes, false);
        }
    }

    fn take_replies(&mut self) -> Result<(), String> {
        let mut replies = Vec::new();
        for client in self.clients() {
            while let Some(reply) = client.link.receive()? {
                let pending = client.pending.pop_front_if(|_| !matches!(reply, Reply::Push(_)));
                replies.push((client.link.host, pending, reply));
            }
        }
        let mut failed = Vec::new();
        for (host, pending, reply) in replies {
            if let Some(Pending::Set { key, drops_copy: true, .. }) = &pending {
                self.cache.remove(key);
            }
            match (pending, reply) {
                (None, Reply::Push(items)) => self.invalidate(&items),
                (None, reply) => return Err(format!("{reply:?} answers no command")),
                (Some(Pending::Setup), Reply::Error(_)) => failed.push(host),
                (Some(Pending::Setup), _) | (_, Reply::Error(_)) => {}
                (Some(Pending::Set { key, number, .. }), _) => {
                    self.acknowledged.entry(key).or_default().insert(number);
                }
                (Some(Pending::Get(key)), reply) => {
                    let value =
                        if let Reply::Bulk(text) = reply { text.parse().ok() } else { None };
                    self.cache.insert(key, Cached { value, writes: self.writes, stale_steps: 0 });
                }
            }
        }
        for host in failed {
            self.disconnect_from(host);
        }
        Ok(())
    }

    fn invalidate(&mut self, push: &[Reply]) {
        let [_, Reply::Array(keys)] = push else { return self.cache.clear() };
        self.invalidations +=
            self.cache.extract_if(.., |key, _| keys.contains(&Reply::Bulk(key.clone()))).count();
    }

    /// Ages the values that have been overwritten. A recovery may bring an older one back.
    fn check(&mut self, has_recovered: bool) -> Result<(), String> {
        for (key, cached) in &mut self.cache {
            let Some(acknowledged) = self.acknowledged.get(key) else { continue };
            // A write of unknown outcome may take effect after later ones.
            let known = cached.value.filter(|value| acknowledged.contains(value) && !has_recovered);
            let Some(newer) = acknowledged.range(known.unwrap_or(cached.writes) + 1..).next()
            else {
                continue;
            };
            cached.stale_steps += 1;
            if cached.stale_steps > MAX_STALE_STEPS {
                return Err(format!(
                    "{key} is still cached as {:?} after it was set to {newer}",
                    cached.value
                ));
            }
        }
        Ok(())
    }
}

impl World {
    pub(crate) fn step_tracking(&mut self) {
        let reader = self.tracking.reader.as_ref().and_then(|one| self.hosts.get(one.link.host));
        if reader.is_some_and(|host| !host.paused)
            && let Err(details) = self.tracking.check(!self.operator.recoveries().is_empty())
        {
            self.violated(Property::CachesAreInvalidated, details);
        }
        if !self.nemesis.is_stopped() {
            let hosts = self.member_indexes();
            self.tracking.connect(&hosts, self.settings.resp_mutation);
            self.tracking.send_commands();
        } else if self.tracking.cache.values().all(|cached| cached.stale_steps == 0) {
            self.tracking.reader = None;
            self.tracking.writer = None;
            return;
        }
        self.run_links(None);
        self.after(STEP, Event::Track);
    }

    pub(crate) fn answer_tracking(
        &mut self,
        ticket: Ticket,
        outcome: &Outcome<kvorum_core::Reply>,
    ) {
        if self.tracking.clients().any(|client| client.link.awaits(ticket)) {
            self.run_links(Some((ticket, outcome)));
        }
    }

    fn run_links(&mut self, answer: Option<(Ticket, &Outcome<kvorum_core::Reply>)>) {
        let TrackingClient { reader, writer, last_ticket, .. } = &mut self.tracking;
        let mut requests = Vec::new();
        for Client { link, .. } in reader.iter_mut().chain(writer) {
            let Some(host) = self.hosts.get(link.host) else { continue };
            if answer.map_or(!host.paused, |(ticket, _)| link.awaits(ticket)) {
                let view = View {
                    host,
                    mono: self.now,
                    max_value: self.settings.shard.max_value,
                    waiters: &Cell::new(0),
                };
                requests.extend(
                    link.run(&view, answer, last_ticket).into_iter().map(|call| (link.host, call)),
                );
            }
        }
        for (host, (ticket, request)) in requests {
            self.request_from(host, Caller { ticket, connection: None }, request);
        }
        if let Err(details) = self.tracking.take_replies() {
            self.violated(Property::RespRepliesMatch, details);
        }
    }
}
