//! Reads waiting to get a read index, or for it to be applied.
//!
//! All reads of a turn share one heartbeat round or one request to the leader. A bounded-staleness
//! read reuses the last read index if that is recent enough.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use kvorum_core::{Consistency, Mono, NodeId, Now, Request};

use crate::Ticket;

/// A read that has no reply yet.
#[derive(Debug)]
pub(crate) struct PendingRead {
    pub(crate) ticket: Ticket,
    pub(crate) request: Request,
    /// The time of the clock when it arrived, in milliseconds since 1970. What expires later may
    /// still be answered, so a read waits at most once for the time of the log.
    pub(crate) arrived_ms: u64,
    /// See [`crate::Context::may_park`].
    pub(crate) may_park: bool,
}

impl PendingRead {
    /// Whether it must not be answered by lease.
    fn is_safe(&self) -> bool {
        self.request.consistency.is_some_and(is_safe)
    }

    /// How old its answer may be.
    fn max_staleness(&self) -> Option<Duration> {
        match self.request.consistency {
            Some(Consistency::Stale { max_ms }) => Some(Duration::from_millis(max_ms.into())),
            _ => None,
        }
    }
}

/// What is kept of a read that was parked after its read index had been applied.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ParkedRead {
    arrived_ms: u64,
    deadline: Mono,
}

/// Whether a level wants a read not to be answered by lease.
pub(crate) const fn is_safe(level: Consistency) -> bool {
    matches!(level, Consistency::Safe | Consistency::Quorum)
}

/// The newest request of each follower that waits for an index.
pub(crate) type FollowerRequests = BTreeMap<NodeId, u64>;

/// Pending reads by stage: arrived, in a round, or granted a read index.
#[derive(Debug)]
pub(crate) struct ReadQueue {
    /// Those of this turn, and those for which no round could begin yet.
    arrived: Vec<PendingRead>,
    /// The same of followers.
    requests: FollowerRequests,
    rounds: VecDeque<Round>,
    granted: Vec<Granted>,
    /// The reads that the shard holds while their values are read from the disk.
    parked: BTreeMap<Ticket, ParkedRead>,
    /// The number before that of the first round, and that of the last one.
    first: u64,
    begun: u64,
    known: Option<Known>,
    /// The last read index will soon be too old for bounded-staleness reads.
    ages: bool,
}

/// A round of heartbeats, or a request to the leader.
#[derive(Debug)]
struct Round {
    number: u64,
    begun: Now,
    reads: Vec<PendingRead>,
    requests: FollowerRequests,
}

/// Reads that are answered when the log is applied that far.
#[derive(Debug)]
struct Granted {
    index: u64,
    reads: Vec<PendingRead>,
    /// Bounded-staleness reads, which survive a change of leader.
    lasts: bool,
}

/// Everything that was acknowledged before `at` lies in the log up to `index`.
#[derive(Clone, Copy, Debug)]
struct Known {
    at: Now,
    index: u64,
}

impl Known {
    /// How old it is. A machine that stood still together with its monotonic clock finds its wall
    /// clock ahead when it goes on, so the larger of both counts.
    fn age(&self, now: Now) -> Duration {
        let by_wall = Duration::from_millis(now.wall_ms.saturating_sub(self.at.wall_ms));
        now.mono.since(self.at.mono).max(by_wall)
    }
}

impl ReadQueue {
    /// Rounds are numbered from `first`, which no earlier incarnation has used, so that an old
    /// response cannot match a new request.
    pub(crate) const fn new(first: u64) -> ReadQueue {
        ReadQueue {
            arrived: Vec::new(),
            requests: FollowerRequests::new(),
            rounds: VecDeque::new(),
            granted: Vec::new(),
            parked: BTreeMap::new(),
            first,
            begun: first,
            known: None,
            ages: false,
        }
    }

    /// Adds a read.
    pub(crate) fn push(&mut self, read: PendingRead) {
        self.arrived.push(read);
    }

    /// Adds a request of a follower. One that it asked before is answered with it.
    pub(crate) fn ask(&mut self, follower: NodeId, number: u64) {
        let newest = self.requests.entry(follower).or_default();
        *newest = number.max(*newest);
    }

    /// Grants the last read index to reads whose staleness bound allows it; `any_age` ignores the
    /// bound.
    pub(crate) fn grant_known(&mut self, now: Now, any_age: bool) {
        let Some(known) = self.known else { return };
        let age = known.age(now);
        let content =
            |read: &PendingRead| read.max_staleness().is_some_and(|max| any_age || age <= max);
        // Refresh early, so that a steady stream of such reads never waits.
        let ages = |read: &PendingRead| read.max_staleness().is_some_and(|max| age > max / 2);
        let reads: Vec<PendingRead> = self.arrived.extract_if(.., |read| content(read)).collect();
        self.ages |= reads.iter().any(ages);
        if !reads.is_empty() {
            self.granted.push(Granted { index: known.index, reads, lasts: true });
        }
    }

    /// Grants `index` to the reads that accept a lease. Returns the followers' requests.
    pub(crate) fn grant(&mut self, index: u64, now: Now) -> FollowerRequests {
        self.known = Some(Known { at: now, index });
        let reads: Vec<PendingRead> = self.arrived.extract_if(.., |read| !read.is_safe()).collect();
        if !reads.is_empty() {
            self.granted.push(Granted { index, reads, lasts: false });
        }
        std::mem::take(&mut self.requests)
    }

    /// Begins a round for what has arrived; `None` if nothing has.
    pub(crate) fn begin_round(&mut self, now: Now) -> Option<u64> {
        let ages = std::mem::take(&mut self.ages) && self.rounds.is_empty();
        if self.arrived.is_empty() && self.requests.is_empty() && !ages {
            return None;
        }
        self.begun += 1;
        self.rounds.push_back(Round {
            number: self.begun,
            begun: now,
            reads: std::mem::take(&mut self.arrived),
            requests: std::mem::take(&mut self.requests),
        });
        Some(self.begun)
    }

    /// A round has succeeded, and with it those before. Returns what followers have asked.
    pub(crate) fn confirmed(&mut self, number: u64, index: u64) -> FollowerRequests {
        let mut requests = FollowerRequests::new();
        while let Some(round) = self.rounds.pop_front_if(|round| round.number <= number) {
            self.known = Some(Known { at: round.begun, index });
            requests.extend(round.requests);
            self.granted.push(Granted { index, reads: round.reads, lasts: false });
        }
        requests
    }

    /// Takes the reads that can be answered when the log is applied up to `applied`.
    pub(crate) fn take_ready(&mut self, applied: u64) -> Vec<PendingRead> {
        let ready = self.granted.extract_if(.., |granted| granted.index <= applied);
        ready.flat_map(|granted| granted.reads).collect()
    }

    /// Takes back ready reads that could not be served yet. They stay first in line.
    pub(crate) fn put_back(&mut self, reads: Vec<PendingRead>) {
        self.granted.insert(0, Granted { index: 0, reads, lasts: false });
    }

    /// Remembers that a ready read waits for the disk.
    pub(crate) fn park(&mut self, read: &PendingRead) {
        let parked = ParkedRead { arrived_ms: read.arrived_ms, deadline: read.request.deadline };
        self.parked.insert(read.ticket, parked);
    }

    /// Forgets a parked read. `None` if it is none, or the leader has changed since.
    pub(crate) fn unpark(&mut self, ticket: Ticket) -> Option<ParkedRead> {
        self.parked.remove(&ticket)
    }

    /// Adds a read that was parked, and is therefore ready.
    pub(crate) fn resume(&mut self, mut read: PendingRead, parked: ParkedRead) {
        read.arrived_ms = parked.arrived_ms;
        let lasts = read.max_staleness().is_some();
        self.granted.push(Granted { index: 0, reads: vec![read], lasts });
    }

    /// Whether nobody waits for anything.
    pub(crate) fn is_empty(&self) -> bool {
        let nothing = self.arrived.is_empty() && self.requests.is_empty();
        nothing && self.rounds.is_empty() && self.granted.is_empty() && !self.ages
    }

    /// Whether anything waits for the leader.
    pub(crate) fn wants_leader(&self) -> bool {
        !self.arrived.is_empty() || self.ages
    }

    /// Takes the reads and requests that a change of leader invalidates.
    pub(crate) fn take_dependent(&mut self) -> (Vec<PendingRead>, FollowerRequests) {
        self.parked.clear();
        let mut requests = std::mem::take(&mut self.requests);
        let mut reads = std::mem::take(&mut self.arrived);
        for round in self.rounds.drain(..) {
            reads.extend(round.reads);
            requests.extend(round.requests);
        }
        let granted = self.granted.extract_if(.., |granted| !granted.lasts);
        reads.extend(granted.flat_map(|granted| granted.reads));
        (reads, requests)
    }

    /// Takes all.
    pub(crate) fn take_all(&mut self) -> (Vec<PendingRead>, FollowerRequests) {
        let (mut reads, requests) = self.take_dependent();
        reads.extend(self.granted.drain(..).flat_map(|granted| granted.reads));
        (reads, requests)
    }

    /// Whether a request with this number has no answer yet.
    pub(crate) fn waits_for(&self, number: u64) -> bool {
        self.rounds.iter().any(|round| round.number == number)
    }

    /// Whether there has been a request with this number.
    pub(crate) fn has_asked(&self, number: u64) -> bool {
        self.first < number && number <= self.begun
    }

    /// Takes the reads whose callers have stopped waiting.
    pub(crate) fn take_overdue(&mut self, now: Mono) -> Vec<PendingRead> {
        let overdue = |read: &mut PendingRead| read.request.deadline <= now;
        let mut taken: Vec<PendingRead> = self.arrived.extract_if(.., overdue).collect();
        for round in &mut self.rounds {
            taken.extend(round.reads.extract_if(.., overdue));
        }
        for granted in &mut self.granted {
            taken.extend(granted.reads.extract_if(.., overdue));
        }
        self.parked.retain(|_, parked| now < parked.deadline);
        self.granted.retain(|granted| !granted.reads.is_empty());
        self.rounds.retain(|round| !round.reads.is_empty() || !round.requests.is_empty());
        taken
    }
}
