//! The queue of segments that wait to be written, so that a slow location does not stop the feed.
//!
//! **Invariant:** segments are written in order, and stay queued until they are. Every future here
//! may be cancelled, and retried after an error.
//!
//! **Invariant:** a backup that has not grown for [`LEASE`] is never extended, so `prune` may delete
//! it some time later.

use std::cell::Cell;
use std::collections::VecDeque;
use std::pin::pin;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use futures::future::LocalBoxFuture;

use crate::file::File;
use crate::{Error, Location};

/// The longest time between two segments of a backup.
pub(crate) const LEASE: Duration = Duration::from_secs(12 * 3600);
/// The limit of all queues of a command together. At it, the feed is no longer read.
const MAX_BYTES: usize = 64 << 20;

/// The bytes in the queues of a command. A follower has two while it creates its next backup.
pub(crate) type QueuedBytes = Rc<Cell<usize>>;

/// Writes the segments of one backup, while any of its futures is polled.
pub(crate) struct Uploads<'a> {
    location: &'a Location,
    /// Each with the time up to which it completes the archive.
    queue: VecDeque<(File, u64)>,
    bytes: QueuedBytes,
    /// The write of the first segment in the queue.
    in_flight: Option<LocalBoxFuture<'a, Result<(), Error>>>,
    /// Nothing is written until this has been returned.
    failure: Option<Error>,
    written: u64,
    archived_ms: u64,
    /// Wall time, which unlike monotonic time runs on while the machine is suspended.
    written_at: SystemTime,
}

impl<'a> Uploads<'a> {
    pub(crate) fn new(location: &'a Location, bytes: QueuedBytes) -> Uploads<'a> {
        Uploads {
            location,
            queue: VecDeque::new(),
            bytes,
            in_flight: None,
            failure: None,
            written: 0,
            archived_ms: 0,
            written_at: SystemTime::now(),
        }
    }

    pub(crate) fn push(&mut self, file: File, complete_ms: u64) {
        self.bytes.update(|bytes| bytes + file.bytes.len());
        self.queue.push_back((file, complete_ms));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// The time up to which the written segments hold every change.
    pub(crate) const fn archived_ms(&self) -> u64 {
        self.archived_ms
    }

    /// Writes segments until `work` is done. An error is left for [`Uploads::take_failure`].
    pub(crate) async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        while self.failure.is_none() && !self.is_empty() {
            tokio::select! {
                biased;
                () = self.write_next() => {}
                done = &mut work => return done,
            }
        }
        work.await
    }

    /// Waits until `bytes` more fit, or this queue is empty: it never waits for another.
    pub(crate) async fn await_capacity(&mut self, bytes: usize) -> Result<(), Error> {
        self.write_while(|uploads| uploads.bytes.get() + bytes > MAX_BYTES).await
    }

    /// Waits until the first `count` segments are durable.
    pub(crate) async fn await_written(&mut self, count: u64) -> Result<(), Error> {
        self.write_while(|uploads| uploads.written < count).await
    }

    /// Returns the error of the last write once, after which the write is tried again.
    pub(crate) fn take_failure(&mut self) -> Result<(), Error> {
        self.failure.take().map_or(Ok(()), Err)
    }

    async fn write_while(&mut self, condition: impl Fn(&Self) -> bool) -> Result<(), Error> {
        while !self.is_empty() && condition(self) {
            self.failure = None;
            self.write_next().await;
            self.take_failure()?;
        }
        Ok(())
    }

    async fn write_next(&mut self) {
        self.failure = self.try_write_next().await.err();
    }

    async fn try_write_next(&mut self) -> Result<(), Error> {
        self.check_lease()?;
        let Some((file, complete_ms)) = self.queue.front().cloned() else { return Ok(()) };
        let bytes = file.bytes.len();
        let location = self.location;
        let write = async move { location.write(&file).await };
        let outcome = self.in_flight.get_or_insert_with(|| Box::pin(write)).await;
        self.in_flight = None;
        outcome?;
        // The process may have been stopped during the write.
        self.check_lease()?;
        self.queue.pop_front();
        self.bytes.update(|queued| queued - bytes);
        self.written += 1;
        self.archived_ms = complete_ms;
        self.written_at = SystemTime::now();
        Ok(())
    }

    fn check_lease(&self) -> Result<(), Error> {
        match self.written_at.elapsed() {
            Ok(silence) if silence >= LEASE => Err(Error::Abandoned),
            _ => Ok(()),
        }
    }
}

impl Drop for Uploads<'_> {
    fn drop(&mut self) {
        let own: usize = self.queue.iter().map(|(file, _)| file.bytes.len()).sum();
        self.bytes.update(|queued| queued - own);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tempfile::TempDir;
    use tokio::task::yield_now;

    use super::*;
    use crate::file::Codec;
    use crate::names::Name;

    fn segment(number: u64) -> File {
        Codec { id: "id".to_owned(), cipher: None }.seal(Name::Segment(number), &(), &[]).unwrap()
    }

    #[tokio::test]
    async fn queues_share_byte_limit_until_dropped() {
        let root = TempDir::new().unwrap();
        let location = Location::open(root.path().to_str().unwrap(), |_| ()).await.unwrap();
        let queued = QueuedBytes::default();
        let [mut one, mut other] = [(); 2].map(|()| Uploads::new(&location, Rc::clone(&queued)));
        other.push(segment(0), 0);
        one.push(segment(1), 1);
        let rest = MAX_BYTES - queued.get();
        one.await_capacity(rest).await.unwrap();
        assert!(!one.is_empty());
        one.await_capacity(rest + 1).await.unwrap();
        assert!(one.is_empty());
        one.await_capacity(MAX_BYTES).await.unwrap();
        drop(other);
        assert_eq!(queued.get(), 0);
    }

    #[tokio::test]
    async fn segments_retry_after_failure_until_lease_expires() {
        let root = TempDir::new().unwrap();
        let location = Location::open(root.path().to_str().unwrap(), |_| ()).await.unwrap();
        let directory = root.path().join("id");
        let mut uploads = Uploads::new(&location, QueuedBytes::default());
        fs::write(&directory, "not a directory").unwrap();
        (0..2).for_each(|number| uploads.push(segment(number), number + 10));
        while uploads.take_failure().is_ok() {
            uploads.during(yield_now()).await;
        }
        assert_eq!(uploads.archived_ms(), 0);
        fs::remove_file(&directory).unwrap();
        uploads.await_written(2).await.unwrap();
        assert_eq!((uploads.archived_ms(), uploads.bytes.get()), (11, 0));

        uploads.written_at -= LEASE;
        uploads.push(segment(2), 12);
        assert_eq!(uploads.await_written(3).await, Err(Error::Abandoned));
        assert_eq!(fs::read_dir(directory).unwrap().count(), 2);
    }
}
