//! Request statistics: rates, latencies, hot keys and slow requests.
//!
//! Everything here runs once per request on the shard thread, so it is a few additions and a copy of a
//! few bytes: no lock, no allocation, no reading of a clock. Only a request that is traced costs more.
//! Each operation of an ordered batch counts as a request.

mod big_keys;
mod hot_keys;
mod latencies;
mod meters;
mod request;
mod slow;
mod times;

use std::time::{Duration, SystemTime};

use kvorum_core::{Error, Mono, Now, Op, Outcome, Reply, Request};

use self::big_keys::BigKeys;
use self::hot_keys::HotKeys;
use self::latencies::Latencies;
use self::meters::{Ending, Meters};
pub(crate) use self::request::RequestSummary;
use self::request::{Batch, Kind, Traced, blocks, key_of};
use self::slow::SlowRequests;
use self::times::{Spent, Times};
use crate::activity::Activity;
use crate::traces::{Operation, Span, SpanContext, Tracer, Work};

/// Request rates per second, and latency percentiles.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rates {
    pub(crate) reads: u64,
    pub(crate) writes: u64,
    pub(crate) failures: u64,
    pub(crate) median_us: u64,
    pub(crate) p99_us: u64,
}

/// Collects request statistics.
pub(crate) struct Recorder {
    reads: u64,
    writes: u64,
    failures: u64,
    latencies: Latencies,
    meters: Meters,
    hot_keys: HotKeys,
    big_keys: BigKeys,
    slow: SlowRequests,
    tracer: Option<Tracer>,
    times: Times,
    longest_wait: Duration,
}

impl Recorder {
    pub(crate) fn new(seed: u64, tracer: Option<Tracer>) -> Recorder {
        Recorder {
            reads: 0,
            writes: 0,
            failures: 0,
            latencies: Latencies::new(),
            meters: Meters::new(),
            hot_keys: HotKeys::new(seed),
            big_keys: BigKeys::default(),
            slow: SlowRequests::default(),
            tracer,
            times: Times::default(),
            longest_wait: Duration::ZERO,
        }
    }

    /// A request is handed to the shard in the turn that began at `taken`; `span` is its own if it is
    /// traced.
    pub(crate) fn asked(
        &mut self,
        request: &Request,
        arrived: Mono,
        taken: Mono,
        span: Option<SpanContext>,
    ) -> RequestSummary {
        if let Op::Batch(_) = request.op {
            let consistency = request.consistency;
            let spent = self.times.spent(taken);
            let batch = Some(Box::new(Batch { op: request.op.clone(), consistency, spent, span }));
            return RequestSummary { batch, ..RequestSummary::new(request, arrived, taken) };
        }
        let key = key_of(&request.op);
        if !key.is_empty() {
            self.hot_keys.asked(request.keyspace, key);
        }
        self.meters.arrived(request.consistency);
        let traced = span.map(|span| self.trace(span, request, taken));
        let summary = RequestSummary { traced, ..RequestSummary::new(request, arrived, taken) };
        self.big_keys.moved(&summary, request.op.weight());
        summary
    }

    /// It is answered.
    pub(crate) fn answered(&mut self, asked: &RequestSummary, outcome: &Outcome<Reply>, now: Now) {
        if let Some(batch) = &asked.batch {
            return self.batch_answered(asked, batch, outcome, now);
        }
        let error = outcome.as_ref().err();
        let took = now.mono.since(asked.arrived);
        // Counting asks every partition, so a dashboard that polls would pass for load.
        let is_timed = !asked.blocks && asked.kind != Kind::Count;
        self.count(asked.kind, asked.is_write, error, is_timed.then_some(took));
        self.big_keys.moved(asked, outcome.as_ref().map_or(0, Reply::weight));
        if is_timed && self.slow.is_slow(took) {
            self.slow.add(asked, took, error.map(Error::code), now.wall_ms);
        }
        if let Some(traced) = &asked.traced {
            self.finish_span(asked, traced, took, error.map(Error::code), now.mono);
        }
    }

    /// The rates during the last `span`, which ends now.
    pub(crate) fn take(&mut self, span: Duration) -> Rates {
        let seconds = span.as_secs_f64().max(0.001);
        let rate = |count: &mut u64| (std::mem::take(count) as f64 / seconds).round() as u64;
        self.latencies.second();
        self.meters.second();
        self.hot_keys.second(seconds);
        self.big_keys.age(seconds);
        self.slow.second();
        Rates {
            reads: rate(&mut self.reads),
            writes: rate(&mut self.writes),
            failures: rate(&mut self.failures),
            median_us: self.latencies.at_most(50),
            p99_us: self.latencies.at_most(99),
        }
    }

    /// The hot and big keys, and the slow requests.
    pub(crate) fn activity(&self) -> Activity {
        Activity {
            hot_keys: self.hot_keys.list().into(),
            big_keys: self.big_keys.list().collect(),
            slow: self.slow.list(),
        }
    }

    /// The time that the shard thread spends in turns and syncs.
    pub(crate) const fn times(&mut self) -> &mut Times {
        &mut self.times
    }

    /// Records the queue delay of a turn.
    pub(crate) fn waited(&mut self, waited: Duration) {
        self.longest_wait = self.longest_wait.max(waited);
    }

    /// The longest queue delay since the last call.
    pub(crate) fn take_longest_wait(&mut self) -> Duration {
        std::mem::take(&mut self.longest_wait)
    }

    /// Records the operations that the outcome covers. The others are sent again, and count then.
    fn batch_answered(
        &mut self,
        asked: &RequestSummary,
        batch: &Batch,
        outcome: &Outcome<Reply>,
        now: Now,
    ) {
        let covered = match outcome {
            Ok(Reply::Batch(replies)) => replies.len(),
            // gRPC and REST send them again after any error.
            Err(error) if error.is_specific_to_op() || !asked.from_session => 0,
            _ => usize::MAX,
        };
        let error = outcome.as_ref().err();
        let took = now.mono.since(asked.arrived);
        let replies = outcome.as_ref().ok().and_then(|reply| match reply {
            Reply::Batch(replies) => Some(replies),
            _ => None,
        });
        for (at, op) in batch.op.parts().iter().enumerate().take(covered) {
            let key = key_of(op);
            let is_write = op.is_write();
            if !key.is_empty() {
                self.hot_keys.asked(asked.keyspace, key);
            }
            let consistency = batch.consistency.filter(|level| !(is_write && level.is_of_reads()));
            self.meters.arrived(consistency);
            let latency = (!blocks(op)).then_some(took);
            self.count(Kind::of(op), is_write, error, latency);
            let summary = || RequestSummary::of(asked.keyspace, op, asked.arrived, asked.taken);
            let reply = replies.and_then(|replies| replies.get(at));
            let bytes = op.weight().max(reply.map_or(0, Reply::weight));
            if bytes >= BigKeys::BIG {
                self.big_keys.moved(&summary(), bytes);
            }
            if latency.is_some() && self.slow.is_slow(took) {
                let slow = RequestSummary {
                    from_session: asked.from_session,
                    client: asked.client,
                    ..summary()
                };
                self.slow.add(&slow, took, error.map(Error::code), now.wall_ms);
            }
            if let Some(context) = self.span_in(asked, batch) {
                let traced = Traced { context, consistency, spent: batch.spent };
                self.finish_span(&summary(), &traced, took, error.map(Error::code), now.mono);
            }
        }
    }

    /// The span of an operation in a batch, if it is traced.
    fn span_in(&self, asked: &RequestSummary, batch: &Batch) -> Option<SpanContext> {
        let tracer = self.tracer.as_ref()?;
        if asked.from_session {
            return tracer.sample_session();
        }
        let SpanContext { trace, parent, front_end, .. } = batch.span?;
        Some(tracer.within(trace, parent?, front_end))
    }

    fn count(&mut self, kind: Kind, is_write: bool, error: Option<&Error>, took: Option<Duration>) {
        self.writes += u64::from(is_write);
        self.reads += u64::from(!is_write && !matches!(kind, Kind::Feed | Kind::Count));
        let ending = match error {
            None => Ending::Answered,
            Some(error) if is_ours(error) => Ending::Failed,
            Some(_) => Ending::Refused,
        };
        self.failures += u64::from(ending == Ending::Failed);
        self.meters.count(kind, ending, took);
        if let Some(took) = took {
            self.latencies.add(took);
        }
    }

    fn trace(&self, context: SpanContext, request: &Request, taken: Mono) -> Box<Traced> {
        let consistency = request.consistency;
        let spent = self.times.spent(taken);
        Box::new(Traced { context, consistency, spent })
    }

    /// Queues the span of a request that is answered `now`.
    fn finish_span(
        &self,
        asked: &RequestSummary,
        traced: &Traced,
        took: Duration,
        error: Option<&'static str>,
        now: Mono,
    ) {
        let Some(tracer) = &self.tracer else { return };
        let Spent { turns, syncs } = self.times.spent(now).since(traced.spent);
        let operation = Operation {
            kind: asked.kind.name(),
            keyspace: asked.keyspace,
            consistency: traced.consistency,
            waited: asked.taken.since(asked.arrived),
            turns,
            syncs,
            error,
        };
        let work = Work::Operation(operation);
        tracer.push(Span { context: traced.context, ended: SystemTime::now(), took, work });
    }
}

/// Whether an error is no fault of the client's.
const fn is_ours(error: &Error) -> bool {
    !matches!(
        error,
        Error::Invalid(_)
            | Error::ScriptAborted(_)
            | Error::NoKeyspace(_)
            | Error::NotStrong(_)
            | Error::CrossSlot
            | Error::KeyReused
            | Error::Compacted
    )
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kvorum_core::{Executed, Expiry, Identity, KeyspaceId, Want};

    use super::*;

    fn request(op: Op) -> Request {
        Request {
            identity: Identity::ANONYMOUS,
            keyspace: KeyspaceId::DEFAULT,
            op,
            consistency: None,
            min_version: None,
            key: None,
            deadline: Mono(0),
            layout_version: Request::CURRENT_LAYOUT,
        }
    }

    #[test]
    fn reads_writes_and_failures_are_told_per_second() {
        let mut recorder = Recorder::new(1, None);
        let now = Now { mono: Mono(12_000), wall_ms: 5 };
        let key = Bytes::from_static(b"k");
        let put = Op::Put { key: key.clone(), value: key.clone(), expiry: Expiry::Never, tag: 0 };
        let put = RequestSummary::new(&request(put), Mono(1_000), Mono(3_000));
        let delete = RequestSummary::new(&request(Op::Delete { key }), Mono(11_000), Mono(11_000));
        let lost = Err(Error::CoordinatorLost { executed: Executed::Unknown });
        for _ in 0..10 {
            recorder.answered(&put, &lost, now);
            recorder.answered(&delete, &Err(Error::CrossSlot), now);
        }
        let rates = recorder.take(Duration::from_secs(2));
        assert_eq!((rates.reads, rates.writes, rates.failures), (0, 10, 5));
        assert!((900..=1100).contains(&rates.median_us), "{rates:?}");
        assert!((9_900..=12_100).contains(&rates.p99_us), "{rates:?}");
        assert_eq!(recorder.take(Duration::from_secs(2)).writes, 0);
        let slow = recorder.activity().slow;
        let first = slow.first().unwrap();
        assert_eq!((first.kind, first.key_start.as_ref(), first.key_len), ("put", &b"k"[..], 1));
        assert_eq!(
            (first.took, first.waited),
            (Duration::from_millis(11), Duration::from_millis(2))
        );
        assert_eq!(first.error, Some("COORDINATORLOST"));
    }

    #[test]
    fn big_keys_are_listed_by_size_for_ten_minutes() {
        let mut recorder = Recorder::new(1, None);
        for (key, len) in [("a", 70_000), ("b", 90_000), ("a", 80_000), ("a", 75_000), ("c", 9)] {
            let value = vec![0; len].into();
            let put = Op::Put { key: key.into(), value, expiry: Expiry::Never, tag: 0 };
            recorder.asked(&request(put), Mono(0), Mono(0), None);
        }
        let step =
            |key: &'static str| kvorum_core::Step::new(key.into(), kvorum_core::Action::Watch);
        let mut several = kvorum_core::Txn::always(step("d"));
        several.then.push(step("e"));
        let several = recorder.asked(&request(Op::Txn(several)), Mono(0), Mono(0), None);
        recorder.big_keys.moved(&several, 1 << 20);
        let big = recorder.activity().big_keys;
        let listed = Vec::from_iter(big.iter().map(|one| (&one.key[..], one.bytes)));
        assert_eq!(listed, [(&b"b"[..], 90_001), (b"a", 80_001)]);
        recorder.take(Duration::from_secs(601));
        assert!(recorder.activity().big_keys.is_empty());
    }

    #[test]
    fn counting_keys_is_neither_load_nor_slow() {
        let mut recorder = Recorder::new(1, None);
        let partition = kvorum_core::PartitionId { placement: 0, number: 0 };
        let count = recorder.asked(&request(Op::Count { partition }), Mono(0), Mono(0), None);
        recorder.answered(&count, &Ok(Reply::Count(1)), Now { mono: Mono(50_000), wall_ms: 5 });
        assert_eq!(recorder.take(Duration::from_secs(1)), Rates::default());
        assert!(recorder.activity().slow.is_empty());
    }

    #[test]
    fn executed_batch_operations_are_recorded_individually() {
        let (tracer, mut spans) = Tracer::new(1.0, "resp").unwrap();
        let mut recorder = Recorder::new(1, Some(tracer));
        let get = |key: &'static str| Op::Get { key: key.into(), want: Want::Value };
        let batch = request(Op::Batch([Op::Delete { key: "a".into() }, get("b"), get("c")].into()));
        for outcome in [Err(Error::CrossSlot), Ok(Reply::Batch(vec![Reply::Missing(None); 2]))] {
            let mut asked = recorder.asked(&batch, Mono(0), Mono(0), None);
            asked.from_session = true;
            recorder.answered(&asked, &outcome, Now { mono: Mono(12_000), wall_ms: 5 });
        }
        let rates = recorder.take(Duration::from_secs(1));
        assert_eq!((rates.reads, rates.writes, rates.failures), (1, 1, 0));
        let slow = recorder.activity().slow;
        let slow: Vec<_> = slow.iter().map(|slow| (slow.kind, &*slow.key_start)).collect();
        assert_eq!(slow, [("get", &b"b"[..]), ("delete", b"a")]);
        let mut traced = Vec::new();
        spans.take_ready(&mut traced, 10);
        assert_eq!(traced.len(), 2);
    }

    #[test]
    fn joined_gets_have_spans_in_their_callers_trace_and_count_once() {
        let (tracer, mut spans) = Tracer::new(1.0, "resp").unwrap();
        let span = tracer.within(7, 8, "grpc");
        let mut recorder = Recorder::new(1, Some(tracer));
        let get = |key: &'static str| Op::Get { key: key.into(), want: Want::Value };
        let batch = request(Op::Batch([get("a"), get("b")].into()));
        let found = Ok(Reply::Batch(vec![Reply::Missing(None); 2]));
        let failed = Err(Error::NotLeader { leader: None });
        for (span, outcome) in [(Some(span), &failed), (Some(span), &found), (None, &found)] {
            let asked = recorder.asked(&batch, Mono(0), Mono(0), span);
            recorder.answered(&asked, outcome, Now { mono: Mono(12), wall_ms: 5 });
        }
        let rates = recorder.take(Duration::from_secs(1));
        assert_eq!((rates.reads, rates.failures), (4, 0));
        let mut traced = Vec::new();
        spans.take_ready(&mut traced, 10);
        let parents = traced.iter().map(|span| (span.context.trace, span.context.parent));
        assert_eq!(Vec::from_iter(parents), [(7, Some(8)); 2]);
    }

    #[test]
    fn slow_requests_keep_the_start_of_a_key_and_big_keys_all_of_it() {
        let mut recorder = Recorder::new(1, None);
        let keys = [1, 2].map(|last| Bytes::from(format!("{last:04096}")));
        for key in keys.clone() {
            let put = Op::Put { key, value: vec![0; 70_000].into(), expiry: Expiry::Never, tag: 0 };
            let asked = recorder.asked(&request(put), Mono(0), Mono(0), None);
            let now = Now { mono: Mono(1_000_000), wall_ms: 0 };
            recorder.answered(&asked, &Ok(Reply::Count(0)), now);
        }
        recorder.take(Duration::from_secs(1));
        let Activity { big_keys, slow, .. } = recorder.activity();
        assert_eq!(Vec::from_iter(big_keys.iter().map(|one| one.key.clone())), keys);
        assert_eq!((slow[0].key_start.len(), slow[0].key_len), (32, 4096));
    }
}
