//! Request tracing: sampling and the span queue.
//!
//! Traces and spans follow W3C Trace Context and OpenTelemetry. Spans are queued until the server
//! exports them.
//!
//! **Invariant:** a span cannot hold keys or values, and queueing one never blocks.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use kvorum_core::{Consistency, KeyspaceId};
use metrics::{Counter, counter, describe_counter};
use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{RngCore, SeedableRng};
use tokio::sync::mpsc;

/// How many bytes of spans may wait to be sent on.
const QUEUED_BYTES: usize = 4 << 20;

tokio::task_local! {
    /// The span to which belongs what this task asks of a node.
    static CURRENT: SpanContext;
}

/// The ids that place a span in its trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpanContext {
    /// The trace it belongs to.
    pub trace: u128,
    /// Its own id.
    pub span: u64,
    /// The span it is a part of; nothing for the first one of a trace.
    pub parent: Option<u64>,
    /// The front end that took the request.
    pub front_end: &'static str,
}

impl SpanContext {
    /// Runs a future whose requests to a node are parts of this span.
    pub async fn scope<F: Future>(self, future: F) -> F::Output {
        CURRENT.scope(self, future).await
    }

    /// Lets a future that goes on in a task of its own be part of the present span.
    pub fn carry<F: Future>(future: F) -> impl Future<Output = F::Output> {
        let current = SpanContext::current();
        async move {
            match current {
                Some(context) => context.scope(future).await,
                None => future.await,
            }
        }
    }

    /// The span within which the present task runs.
    #[must_use]
    pub fn current() -> Option<SpanContext> {
        CURRENT.try_get().ok()
    }
}

/// A finished span.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    /// Where it stands.
    pub context: SpanContext,
    /// When it ended.
    pub ended: SystemTime,
    /// How long it took.
    pub took: Duration,
    /// Its subject.
    pub work: Work,
}

/// The subject of a span.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Work {
    /// A call of gRPC or HTTP, with all that its front end did for it.
    Call {
        /// Its method or route, never its path: paths hold keys.
        name: Box<str>,
        /// The status it was answered with, by the numbers of its protocol.
        status: u16,
        /// Whether that means a fault of ours.
        failed: bool,
    },
    /// An operation on a keyspace.
    Operation(Operation),
}

/// An operation on a keyspace, from its arrival at the node to its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    /// `get`, `put`, `delete`, `txn`, `scan` or `count`.
    pub kind: &'static str,
    /// In which keyspace.
    pub keyspace: KeyspaceId,
    /// The requested consistency level; the keyspace's default when absent.
    pub consistency: Option<Consistency>,
    /// How long it waited for its turn.
    pub waited: Duration,
    /// How long turns ran after that, with whatever else they did.
    pub turns: Duration,
    /// How long the log of this node was synced after that.
    pub syncs: Duration,
    /// The code of the error, if it failed.
    pub error: Option<&'static str>,
}

/// Decides which requests are traced, and takes their spans. Clones share it.
#[derive(Clone)]
pub struct Tracer(Arc<Inner>);

struct Inner {
    /// Of 2^64 requests that come without a trace so many are traced, and one more.
    share: Option<u64>,
    /// The front end whose sessions run on the shard thread.
    sessions: &'static str,
    ids: AtomicU64,
    spans: mpsc::UnboundedSender<Span>,
    bytes: Arc<AtomicUsize>,
    dropped: Counter,
}

/// The spans that wait for export.
#[derive(Debug)]
pub struct Spans {
    spans: mpsc::UnboundedReceiver<Span>,
    bytes: Arc<AtomicUsize>,
}

impl Tracer {
    /// Traces the `ratio` of the requests that come without a trace; what comes with one has been
    /// decided upon by its client. `sessions` names the front end whose sessions run inside the node.
    ///
    /// # Errors
    /// The operating system gives no random number.
    pub fn new(ratio: f64, sessions: &'static str) -> Result<(Tracer, Spans), String> {
        describe_counter!(
            "kvorum_spans_total",
            "Trace spans: sent, refused by the collector, dropped from a full queue, or lost \
             because the collector did not answer"
        );
        let (sender, spans) = mpsc::unbounded_channel();
        let bytes = Arc::new(AtomicUsize::new(0));
        let inner = Inner {
            share: (ratio > 0.0).then_some((ratio * u64::MAX as f64) as u64),
            sessions,
            ids: AtomicU64::new(crate::random::random()?),
            spans: sender,
            bytes: Arc::clone(&bytes),
            dropped: counter!("kvorum_spans_total", "result" => "dropped"),
        };
        Ok((Tracer(Arc::new(inner)), Spans { spans, bytes }))
    }

    /// The first span of a new trace, if chance wants one.
    #[must_use]
    pub fn sample(&self, front_end: &'static str) -> Option<SpanContext> {
        let share = self.0.share?;
        (self.draw() <= share).then(|| SpanContext {
            trace: (u128::from(self.draw()) << 64) | u128::from(self.draw()),
            span: self.draw(),
            parent: None,
            front_end,
        })
    }

    /// The same for a request of a session.
    pub(crate) fn sample_session(&self) -> Option<SpanContext> {
        self.sample(self.0.sessions)
    }

    /// A span that is part of another one.
    #[must_use]
    pub fn within(&self, trace: u128, parent: u64, front_end: &'static str) -> SpanContext {
        SpanContext { trace, span: self.draw(), parent: Some(parent), front_end }
    }

    /// Takes a span; drops it if too many wait already.
    pub fn push(&self, span: Span) {
        let weight = span.weight();
        let Inner { bytes, spans, dropped, .. } = &*self.0;
        let full = bytes.fetch_add(weight, Ordering::Relaxed) + weight > QUEUED_BYTES;
        // Nobody fetches spans any more when the server stops.
        if full || spans.send(span).is_err() {
            bytes.fetch_sub(weight, Ordering::Relaxed);
            dropped.increment(1);
        }
    }

    /// A random id that is not zero. Ids do not repeat, since a generator's first output is a
    /// bijection of its seed.
    fn draw(&self) -> u64 {
        let seed = self.0.ids.fetch_add(1, Ordering::Relaxed);
        SplitMix64::seed_from_u64(seed).next_u64().max(1)
    }
}

impl fmt::Debug for Tracer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tracer").field("share", &self.0.share).finish_non_exhaustive()
    }
}

impl Span {
    /// The memory it takes, in bytes.
    fn weight(&self) -> usize {
        let name = match &self.work {
            Work::Call { name, .. } => name.len(),
            Work::Operation(_) => 0,
        };
        size_of::<Span>() + name
    }
}

impl Spans {
    /// Waits for spans, and adds up to `most` of them to `into`.
    pub async fn take(&mut self, into: &mut Vec<Span>, most: usize) {
        let known = into.len();
        if self.spans.recv_many(into, most).await == 0 {
            // All tracers are gone: there will be none.
            return std::future::pending().await;
        }
        self.release(into.get(known..).unwrap_or_default());
    }

    /// Adds up to `most` spans that are there already to `into`.
    pub fn take_ready(&mut self, into: &mut Vec<Span>, most: usize) {
        let known = into.len();
        into.extend(std::iter::from_fn(|| self.spans.try_recv().ok()).take(most));
        self.release(into.get(known..).unwrap_or_default());
    }

    fn release(&self, taken: &[Span]) {
        let bytes = taken.iter().map(Span::weight).sum();
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(context: SpanContext) -> Span {
        let work = Work::Call { name: "x".repeat(1000).into(), status: 200, failed: false };
        Span { context, ended: SystemTime::UNIX_EPOCH, took: Duration::ZERO, work }
    }

    #[test]
    fn sampling_follows_configured_ratio() {
        let traced = |ratio| {
            let (tracer, _spans) = Tracer::new(ratio, "resp").unwrap();
            (0..10_000).filter_map(|_| tracer.sample("http")).count()
        };
        assert_eq!((traced(0.0), traced(1.0)), (0, 10_000));
        assert!((800..1200).contains(&traced(0.1)), "one in ten");
    }

    #[tokio::test]
    async fn full_queue_drops_spans_until_drained() {
        let (tracer, mut spans) = Tracer::new(1.0, "resp").unwrap();
        let context = tracer.sample("http").unwrap();
        let fit = QUEUED_BYTES / span(context).weight();
        for _ in 0..fit + 10 {
            tracer.push(span(context));
        }
        let mut taken = Vec::new();
        spans.take(&mut taken, 5).await;
        assert_eq!(taken.len(), 5);
        for _ in 0..10 {
            tracer.push(span(context));
        }
        spans.take_ready(&mut taken, usize::MAX);
        assert_eq!(taken.len(), fit + 5);
        assert_eq!(spans.bytes.load(Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn span_context_is_visible_only_in_scope() {
        let (tracer, _spans) = Tracer::new(1.0, "resp").unwrap();
        let context = tracer.within(1, 2, "http");
        assert_eq!(context.scope(async { SpanContext::current() }).await, Some(context));
        let carried = async {
            let asked = SpanContext::carry(async { SpanContext::current() });
            tokio::spawn(asked).await
        };
        assert_eq!(context.scope(carried).await.unwrap(), Some(context));
        assert_eq!(SpanContext::current(), None);
    }
}
