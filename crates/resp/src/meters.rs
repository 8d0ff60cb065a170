//! The counters of a port, for INFO and for metrics. CONFIG RESETSTAT resets only the former.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use kvorum_core::{Answer, KeyStats, Output, Reply};
use metrics::{Counter, Gauge, Histogram};

use crate::clients::lock;
use crate::error::CODES;
use crate::introspection::every_command;
use crate::table::{COMMANDS, Command};

const MAX_OTHER_CODES: usize = 128;
const MAX_CODE_BYTES: usize = 32;
/// A latency histogram divides each power of two into 2^this buckets, up to about an hour.
const PRECISION_BITS: u32 = 3;
const BUCKETS: usize = 30 << PRECISION_BITS;

#[derive(Default)]
pub(crate) struct Count(AtomicU64);

impl Count {
    pub(crate) fn add(&self, count: u64) {
        if count > 0 {
            self.0.fetch_add(count, Ordering::Relaxed);
        }
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    fn reset(&self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

/// How many reads have found their key, and how many have not.
#[derive(Clone, Copy, Default)]
pub(crate) struct Lookups {
    hits: u32,
    misses: u32,
}

impl Lookups {
    /// Counts the reply to a command that only reads.
    pub(crate) fn count(&mut self, reply: &Reply) {
        match reply {
            Reply::Found(_) => self.hits += 1,
            Reply::Missing(_) => self.misses += 1,
            Reply::Txn(answer) => self.count_steps(answer),
            _ => {}
        }
    }

    pub(crate) fn count_steps(&mut self, answer: &Answer) {
        for done in &answer.steps {
            // A command that reads returns the version of its key.
            let is_hit =
                done.existed || matches!(done.output, Output::Command(_)) && done.version.is_some();
            self.hits += u32::from(is_hit);
            self.misses += u32::from(!is_hit);
        }
    }
}

/// The statistics of one command or subcommand.
#[derive(Default)]
pub(crate) struct CommandStats {
    pub(crate) micros: Count,
    /// Calls that were refused before they ran.
    pub(crate) rejected: Count,
    pub(crate) failed: Count,
    /// Allocated by the first call.
    latencies: OnceLock<Vec<Count>>,
}

impl CommandStats {
    /// Counts calls that have each taken so long.
    pub(crate) fn record(&self, calls: u64, micros: u64) {
        let shift = (micros >> PRECISION_BITS).checked_ilog2().unwrap_or(0);
        let bucket = (shift << PRECISION_BITS) as usize + (micros >> shift) as usize;
        let latencies =
            self.latencies.get_or_init(|| (0..BUCKETS).map(|_| Count::default()).collect());
        if let Some(count) = latencies.get(bucket).or(latencies.last()) {
            count.add(calls);
        }
        self.micros.add(calls * micros);
    }

    pub(crate) fn calls(&self) -> u64 {
        self.latencies.get().into_iter().flatten().map(Count::get).sum()
    }

    /// For each bucket with calls, its greatest latency in microseconds and the calls up to that.
    pub(crate) fn distribution(&self) -> Vec<(u64, u64)> {
        let mut total = 0;
        let buckets = (0_u64..).zip(self.latencies.get().into_iter().flatten().map(Count::get));
        let cumulative = buckets.filter(|(_, calls)| *calls > 0).map(|(bucket, calls)| {
            let shift = (bucket >> PRECISION_BITS).saturating_sub(1);
            total += calls;
            (((bucket - (shift << PRECISION_BITS) + 1) << shift) - 1, total)
        });
        cumulative.collect()
    }
}

/// The counters. The handles of the metrics are made once.
pub(crate) struct Meters {
    /// By [`Command::id`].
    stats: Vec<CommandStats>,
    /// By the index in the table, and then for unknown commands.
    received: Vec<Counter>,
    errors: Vec<(&'static str, Count, Counter)>,
    /// The codes that scripts have made up. The metric counts them as ERR.
    other_errors: Mutex<BTreeMap<String, u64>>,
    pub(crate) hits: Count,
    pub(crate) misses: Count,
    pub(crate) input_bytes: Count,
    pub(crate) output_bytes: Count,
    /// The connections that the listener has refused at a limit.
    pub(crate) refusal_count: Arc<AtomicU64>,
    /// The node's counters at the last reset.
    key_stats_at_reset: Mutex<KeyStats>,
    pipeline: Histogram,
    connections: Gauge,
    connections_total: Counter,
    slow_subscribers: Counter,
}

impl Meters {
    pub(crate) fn new() -> Meters {
        let received = |name| metrics::counter!("kvorum_resp_commands_total", "command" => name);
        let errors = |code| metrics::counter!("kvorum_resp_errors_total", "code" => code);
        Meters {
            stats: every_command().map(|_| CommandStats::default()).collect(),
            received: COMMANDS
                .iter()
                .map(|row| row.name)
                .chain(["unknown"])
                .map(received)
                .collect(),
            errors: CODES.into_iter().map(|code| (code, Count::default(), errors(code))).collect(),
            other_errors: Mutex::default(),
            hits: Count::default(),
            misses: Count::default(),
            input_bytes: Count::default(),
            output_bytes: Count::default(),
            refusal_count: Arc::default(),
            key_stats_at_reset: Mutex::default(),
            pipeline: metrics::histogram!("kvorum_resp_pipeline_seconds"),
            connections: metrics::gauge!("kvorum_resp_connections"),
            connections_total: metrics::counter!("kvorum_resp_connections_total"),
            slow_subscribers: metrics::counter!("kvorum_pubsub_slow_subscribers_total"),
        }
    }

    /// Counts the arrival of a command by its index in the table; `None` for an unknown one.
    pub(crate) fn received(&self, index: Option<usize>, count: u64) {
        if let Some(counter) = self.received.get(index.unwrap_or(COMMANDS.len())) {
            counter.increment(count);
        }
    }

    /// Counts calls that have ended.
    pub(crate) fn executed(&self, command: &Command, calls: u64, micros: u64, has_failed: bool) {
        if let Some(stats) = self.stats.get(command.id) {
            stats.record(calls, micros);
            stats.failed.add(has_failed.into());
        }
    }

    pub(crate) fn rejected(&self, command: &Command) {
        if let Some(stats) = self.stats.get(command.id) {
            stats.rejected.add(1);
        }
    }

    pub(crate) fn looked_up(&self, lookups: Lookups) {
        self.hits.add(lookups.hits.into());
        self.misses.add(lookups.misses.into());
    }

    /// Counts an error reply.
    pub(crate) fn error(&self, code: &str) {
        let find = |code| self.errors.iter().find(|(own, ..)| *own == code);
        let Some((known, count, metric)) = find(code).or_else(|| find("ERR")) else { return };
        metric.increment(1);
        if *known == code || !self.count_other_error(code) {
            count.add(1);
        }
    }

    /// Returns false if INFO cannot list the code.
    fn count_other_error(&self, code: &str) -> bool {
        let mut others = lock(&self.other_errors);
        let is_code = (1..=MAX_CODE_BYTES).contains(&code.len())
            && code.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_');
        let is_listed = is_code && (others.len() < MAX_OTHER_CODES || others.contains_key(code));
        if is_listed {
            *others.entry(code.to_owned()).or_default() += 1;
        }
        is_listed
    }

    /// Notes the time from the arrival of commands that came together to the last of their replies.
    pub(crate) fn pipeline(&self, took: Duration) {
        self.pipeline.record(took.as_secs_f64());
    }

    pub(crate) fn connected(&self) {
        self.connections.increment(1.0);
        self.connections_total.increment(1);
    }

    pub(crate) fn disconnected(&self) {
        self.connections.decrement(1.0);
    }

    /// Counts a subscriber that is disconnected for reading too slowly.
    pub(crate) fn slow_subscriber(&self) {
        self.slow_subscribers.increment(1);
    }

    pub(crate) fn commands(&self) -> impl Iterator<Item = (&'static str, &CommandStats)> {
        every_command().map(|command| command.name).zip(&self.stats)
    }

    pub(crate) fn errors(&self) -> impl Iterator<Item = (String, u64)> {
        let known = self.errors.iter().map(|(code, count, _)| ((*code).to_owned(), count.get()));
        known.chain(lock(&self.other_errors).clone())
    }

    /// One of the node's counters since the last reset.
    pub(crate) fn since_reset(&self, now: &KeyStats, counter: fn(&KeyStats) -> u64) -> u64 {
        counter(now).saturating_sub(counter(&lock(&self.key_stats_at_reset)))
    }

    pub(crate) fn reset(&self, key_stats: KeyStats) {
        lock(&self.other_errors).clear();
        self.refusal_count.store(0, Ordering::Relaxed);
        for stats in &self.stats {
            let latencies = stats.latencies.get().into_iter().flatten();
            latencies.chain([&stats.micros, &stats.rejected, &stats.failed]).for_each(Count::reset);
        }
        let errors = self.errors.iter().map(|(_, count, _)| count);
        errors
            .chain([&self.hits, &self.misses, &self.input_bytes, &self.output_bytes])
            .for_each(Count::reset);
        *lock(&self.key_stats_at_reset) = key_stats;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_latency_is_rounded_up_by_at_most_an_eighth(bits in any::<u32>(), shift in 0..32) {
            let micros = u64::from(bits >> shift);
            let stats = CommandStats::default();
            stats.record(3, micros);
            let (bound, calls) = stats.distribution()[0];
            prop_assert_eq!(calls, 3);
            prop_assert!((micros..=micros + micros / 8).contains(&bound));
        }
    }
}
