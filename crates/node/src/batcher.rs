//! Collects the requests of concurrent gRPC and REST calls, so that they wake the shard thread once.

use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kvorum_core::{Error, Executed, Outcome, Queue, Reply, Request, RequestMemory, Reservation};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};

use crate::inbox::Arrival;
use crate::traces::SpanContext;

/// How many bytes of requests may wait to be taken by the shard thread.
const QUEUED_BYTES: usize = 64 << 20;
/// A larger call counts against the request memory instead, since it may exceed that limit alone.
const LARGE_BYTES: usize = QUEUED_BYTES / 2;
/// How often further calls get the chance to join, as long as some do.
const MAX_YIELDS: usize = 3;

const FULL: Error =
    Error::Overloaded { what: Queue::Other("the node's queue"), executed: Executed::No };

/// The requests of one call, which enter the shard together.
pub(crate) struct Batch {
    pub(crate) requests: Vec<Request>,
    /// The span that they belong to, if they are traced.
    pub(crate) span: Option<SpanContext>,
    pub(crate) client: Option<IpAddr>,
    pub(crate) answer: oneshot::Sender<Vec<Outcome<Reply>>>,
    pub(crate) weight: usize,
    _share: Share,
}

/// What a batch holds until the shard thread takes it.
struct Share {
    queued_bytes: Arc<AtomicUsize>,
    bytes: usize,
    _memory: Reservation,
}

/// The way of calls to the shard thread.
pub(crate) struct Batcher {
    commands: mpsc::Sender<Arrival>,
    request_memory: RequestMemory,
    queued_bytes: Arc<AtomicUsize>,
    /// Unless this is empty, a [`Flush`] exists.
    waiting: Mutex<Vec<Batch>>,
}

/// Sends the waiting batches when it is dropped, also by a runtime that shuts down.
struct Flush(Arc<Batcher>);

impl Batch {
    /// Fails all its requests.
    pub(crate) fn refuse(self, error: &Error) {
        // A caller that has gone away needs no answer.
        let _ = self.answer.send(vec![Err(error.clone()); self.requests.len()]);
    }
}

impl Batcher {
    pub(crate) fn new(
        commands: mpsc::Sender<Arrival>,
        request_memory: RequestMemory,
    ) -> Arc<Batcher> {
        Arc::new(Batcher {
            commands,
            request_memory,
            queued_bytes: Arc::default(),
            waiting: Mutex::default(),
        })
    }

    /// Queues the requests of a call, and returns where their answers arrive.
    ///
    /// # Errors
    /// There is no room for them.
    pub(crate) fn push(
        self: &Arc<Self>,
        requests: Vec<Request>,
        span: Option<SpanContext>,
        client: Option<IpAddr>,
    ) -> Outcome<oneshot::Receiver<Vec<Outcome<Reply>>>> {
        let weight = requests.iter().map(kvorum_driver::weight).sum();
        let (answer, answered) = oneshot::channel();
        let batch = Batch { requests, span, client, answer, weight, _share: self.reserve(weight)? };
        let mut waiting = self.lock();
        waiting.push(batch);
        let is_first = waiting.len() == 1;
        drop(waiting);
        if is_first {
            tokio::spawn(Flush(Arc::clone(self)).gather());
        }
        Ok(answered)
    }

    fn reserve(&self, weight: usize) -> Outcome<Share> {
        let mut memory = Reservation::default();
        if weight > LARGE_BYTES {
            memory = self.request_memory.reservation();
            memory.resize(weight)?;
        }
        let bytes = weight - memory.bytes();
        let before = self.queued_bytes.fetch_add(bytes, Ordering::Relaxed);
        let share = Share { queued_bytes: Arc::clone(&self.queued_bytes), bytes, _memory: memory };
        if before + bytes > QUEUED_BYTES { Err(FULL) } else { Ok(share) }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Batch>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Flush {
    async fn gather(self) {
        let mut known = 1;
        for _ in 0..MAX_YIELDS {
            tokio::task::yield_now().await;
            let waiting = self.0.lock().len();
            if std::mem::replace(&mut known, waiting) == waiting {
                break;
            }
        }
    }
}

impl Drop for Flush {
    fn drop(&mut self) {
        // The lock is held while they are sent, so that later calls cannot overtake them.
        let mut waiting = self.0.lock();
        let batches = std::mem::take(&mut *waiting);
        let error = match self.0.commands.try_reserve() {
            Ok(permit) => return permit.send(Arrival::Batches(batches)),
            Err(TrySendError::Full(())) => FULL,
            Err(TrySendError::Closed(())) => Error::NotServing("stopped".into()),
        };
        batches.into_iter().for_each(|batch| batch.refuse(&error));
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.queued_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn concurrent_calls_share_one_message() {
        let (commands, mut taken) = mpsc::channel(8);
        let batcher = Batcher::new(commands, RequestMemory::NONE);
        for count in [5, 1] {
            let _answers: Vec<_> =
                (0..count).map(|_| batcher.push(Vec::new(), None, None)).collect();
            assert!(
                matches!(taken.recv().await, Some(Arrival::Batches(all)) if all.len() == count)
            );
        }
    }

    #[test]
    fn large_call_draws_on_request_memory_and_leaves_the_queue_to_others() {
        let batcher = Batcher::new(mpsc::channel(1).0, RequestMemory::new(3 * QUEUED_BYTES));
        let shares =
            [2 * QUEUED_BYTES, LARGE_BYTES, LARGE_BYTES].map(|one| batcher.reserve(one).unwrap());
        assert_eq!(batcher.reserve(1).err(), Some(FULL));
        assert_eq!(batcher.reserve(2 * QUEUED_BYTES).err(), Some(RequestMemory::EXHAUSTED));
        drop(shares);
        assert_eq!(batcher.queued_bytes.load(Ordering::Relaxed) + batcher.request_memory.used(), 0);
    }
}
