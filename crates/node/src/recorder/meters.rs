//! Prometheus request metrics, accumulated locally and flushed once a second.

use std::time::Duration;

use metrics::{Counter, Gauge, counter, describe_counter, gauge};

use kvorum_core::Consistency;

use super::request::Kind;

/// How requests end: answered, refused for a fault of the client's, failed.
const RESULTS: [&str; 3] = ["ok", "refused", "failed"];
/// The consistency that requests name; the first is that of their keyspace.
const LEVELS: [&str; 10] = [
    "default",
    "one",
    "quorum",
    "all",
    "lease",
    "safe",
    "follower",
    "stale",
    "local_one",
    "local_quorum",
];
/// Latency buckets are powers of two microseconds, from 32 µs to 33 s.
const MAGNITUDES: std::ops::RangeInclusive<u32> = 5..=25;

/// The result label of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Answered,
    Refused,
    Failed,
}

/// Counts requests.
pub(super) struct Meters {
    requests: [[Tally; RESULTS.len()]; Kind::ALL.len()],
    levels: [Tally; LEVELS.len()],
    /// Requests that took at most so long, in the form of a histogram of Prometheus. It is made of
    /// counters because a histogram of the library keeps every single value until it is read.
    /// The server exports them and their sum as one histogram family.
    took: Vec<(Duration, Tally)>,
    all: Tally,
    micros: u64,
    seconds: Gauge,
}

/// A counter and its unflushed increments.
struct Tally {
    fresh: u64,
    counter: Counter,
}

impl Tally {
    const fn new(counter: Counter) -> Tally {
        Tally { fresh: 0, counter }
    }

    fn flush(&mut self) {
        self.counter.increment(std::mem::take(&mut self.fresh));
    }
}

impl Meters {
    pub(super) fn new() -> Meters {
        describe_counter!("kvorum_requests_total", "Requests by kind and result");
        describe_counter!("kvorum_consistency_total", "Requests by consistency level");
        let level = |name| Tally::new(counter!("kvorum_consistency_total", "consistency" => name));
        let of = |kind: Kind| {
            let with = |result| {
                Tally::new(
                    counter!("kvorum_requests_total", "kind" => kind.name(), "result" => result),
                )
            };
            RESULTS.map(with)
        };
        let bucket = |le: String| Tally::new(counter!("kvorum_request_seconds_bucket", "le" => le));
        let took = MAGNITUDES.map(|magnitude| {
            let limit = Duration::from_micros(1 << magnitude);
            (limit, bucket(limit.as_secs_f64().to_string()))
        });
        Meters {
            requests: Kind::ALL.map(of),
            levels: LEVELS.map(level),
            took: took.collect(),
            all: bucket("+Inf".to_owned()),
            micros: 0,
            seconds: gauge!("kvorum_request_seconds_sum"),
        }
    }

    /// A request has arrived.
    pub(super) fn arrived(&mut self, consistency: Option<Consistency>) {
        let level = match consistency {
            None => 0,
            Some(Consistency::One) => 1,
            Some(Consistency::Quorum) => 2,
            Some(Consistency::All) => 3,
            Some(Consistency::Lease) => 4,
            Some(Consistency::Safe) => 5,
            Some(Consistency::Follower) => 6,
            Some(Consistency::Stale { .. }) => 7,
            Some(Consistency::LocalOne) => 8,
            Some(Consistency::LocalQuorum) => 9,
        };
        if let Some(tally) = self.levels.get_mut(level) {
            tally.fresh += 1;
        }
    }

    /// A request is answered.
    pub(super) fn count(&mut self, kind: Kind, ending: Ending, took: Option<Duration>) {
        let tally = self.requests.get_mut(kind as usize).and_then(|of| of.get_mut(ending as usize));
        if let Some(tally) = tally {
            tally.fresh += 1;
        }
        let Some(took) = took else { return };
        self.all.fresh += 1;
        self.micros += u64::try_from(took.as_micros()).unwrap_or_default();
        let first = self.took.partition_point(|(limit, _)| *limit < took);
        if let Some((_, tally)) = self.took.get_mut(first) {
            tally.fresh += 1;
        }
    }

    /// A second is over.
    pub(super) fn second(&mut self) {
        self.requests.iter_mut().flatten().chain(&mut self.levels).for_each(Tally::flush);
        self.all.flush();
        self.seconds.increment(std::mem::take(&mut self.micros) as f64 / 1e6);
        // Each counts those below it as well.
        let mut below = 0;
        for (_, tally) in &mut self.took {
            below += std::mem::take(&mut tally.fresh);
            tally.counter.increment(below);
        }
    }
}
