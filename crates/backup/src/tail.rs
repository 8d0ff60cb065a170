//! The tail of a backup: the change feed of its strong keyspaces, written as segments.
//!
//! **Invariant:** a position advances in the same step as its changes are buffered, and a sealed
//! segment is kept until it is written. So every future here may be cancelled, and retried after an
//! error.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kvorum_client::Client;
use kvorum_client::backup::{ChangesRequest, ChangesResponse};
use kvorum_core::codec::DecodeError;
use kvorum_core::{Slot, WriteBatch};
use tokio::time::{sleep, timeout_at};

use crate::block::{self, Block};
use crate::file::{Codec, FULL_BODY, File};
use crate::manifest::SegmentHeader;
use crate::names::Name;
use crate::{Error, Location, Summary};

/// Well within the time for which a partition always keeps its history.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often a segment without changes advances the time.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// Each response may hold a log entry of the largest size.
const READS_AT_ONCE: usize = 4;

/// Reads the feed and writes segments.
pub(crate) struct Tail<'a> {
    client: &'a Client,
    cluster_id: String,
    location: &'a Location,
    codec: Rc<Codec>,
    feed: Feed,
    /// The header of the next segment.
    header: SegmentHeader,
    /// The number of sealed segments.
    sealed: u64,
    unwritten: Option<File>,
    written_at: Instant,
}

impl<'a> Tail<'a> {
    /// Starts at the current position of each partition of these keyspaces.
    pub(crate) async fn start(
        client: &'a Client,
        location: &'a Location,
        codec: Rc<Codec>,
        keyspaces: impl Iterator<Item = u32>,
        summary: &Summary,
    ) -> Result<Tail<'a>, Error> {
        let mut tail = Tail {
            client,
            cluster_id: summary.cluster_id.clone(),
            location,
            codec,
            feed: Feed::new(keyspaces, summary.started_ms),
            header: SegmentHeader { complete_ms: summary.started_ms, ..SegmentHeader::default() },
            sealed: 0,
            unwritten: None,
            written_at: Instant::now(),
        };
        tail.catch_up().await?;
        Ok(tail)
    }

    /// Waits for the next poll, and archives what has changed. Returns the time up to which the
    /// archive is complete.
    pub(crate) async fn step(&mut self) -> Result<u64, Error> {
        sleep(POLL_INTERVAL).await;
        self.catch_up().await?;
        self.flush_if_due().await?;
        Ok(self.header.complete_ms)
    }

    /// Reads every change that was acknowledged before the call.
    pub(crate) async fn catch_up(&mut self) -> Result<(), Error> {
        self.write_sealed().await?;
        let service = self.client.backup();
        let read = async |index, request| (index, service.read_changes(request).await);
        let mut due: VecDeque<usize> = (0..self.feed.ranges.len()).collect();
        let mut reads = FuturesUnordered::new();
        // The time up to which each range is complete, and those that no read is queued for.
        let (mut complete, mut idle) = (BTreeMap::new(), Vec::new());
        let (mut overdue, mut next_poll) = (0, Instant::now() + POLL_INTERVAL);
        while complete.len() < self.feed.ranges.len() {
            if self.feed.body.len() >= FULL_BODY {
                self.flush(false).await?;
            }
            while reads.len() < READS_AT_ONCE + overdue
                && let Some(index) = due.pop_front()
            {
                reads.extend(self.feed.request(index).map(|request| read(index, request)));
            }
            let Ok(next) = timeout_at(next_poll.into(), reads.next()).await else {
                // While a partition is unavailable, the others must not outrun their history, and
                // the backup must not look abandoned.
                due.extend(idle.drain(..));
                if self.sealed > 0 {
                    self.flush_if_due().await?;
                }
                (overdue, next_poll) = (reads.len(), Instant::now() + POLL_INTERVAL);
                continue;
            };
            let Some((index, response)) = next else { break };
            let (response, known) = (response?, self.feed.ranges.len());
            check_cluster(&self.cluster_id, &response.cluster_id)?;
            if response.complete_at_ms == 0 {
                due.push_back(index);
            } else {
                complete.insert(index, response.complete_at_ms);
                idle.push(index);
            }
            let consumed = self.feed.consume(index, response);
            consumed.map_err(|error| Error::malformed("the cluster's change feed", error))?;
            due.extend(known..self.feed.ranges.len());
        }
        let complete_ms = complete.into_values().min().unwrap_or_default();
        self.header.complete_ms = self.header.complete_ms.max(complete_ms);
        Ok(())
    }

    /// Writes a segment. `last` marks the end of the backup.
    pub(crate) async fn flush(&mut self, last: bool) -> Result<(), Error> {
        self.write_sealed().await?;
        (self.header.last, self.header.newest) = (last, self.feed.newest);
        let file = self.codec.seal(Name::Segment(self.sealed), &self.header, &self.feed.body)?;
        self.feed.body.clear();
        self.header.previous = file.digest();
        self.sealed += 1;
        self.unwritten = Some(file);
        self.write_sealed().await
    }

    /// The number of segments, and the checksum of the last.
    pub(crate) fn segments(&self) -> (u64, String) {
        (self.sealed, self.header.previous.clone())
    }

    /// The time up to which every change has been read.
    pub(crate) const fn complete_ms(&self) -> u64 {
        self.header.complete_ms
    }

    /// A time after every change that has been read, or that preceded the start.
    pub(crate) const fn latest_ms(&self) -> u64 {
        self.feed.latest_ms
    }

    async fn flush_if_due(&mut self) -> Result<(), Error> {
        if self.feed.body.is_empty() && self.written_at.elapsed() < HEARTBEAT {
            return Ok(());
        }
        self.flush(false).await
    }

    async fn write_sealed(&mut self) -> Result<(), Error> {
        if let Some(file) = &self.unwritten {
            self.location.write(file).await?;
            (self.unwritten, self.written_at) = (None, Instant::now());
        }
        Ok(())
    }
}

/// Fails if another cluster has appeared at the same addresses. Its data must not end up in, or
/// after, the backup that is needed to restore the first.
pub(crate) fn check_cluster(expected: &str, found: &str) -> Result<(), Error> {
    // A new cluster serves a moment before it has its id.
    if expected == found || expected.bytes().all(|digit| digit == b'0') {
        return Ok(());
    }
    Err(Error::Invalid(format!("cluster {expected} was replaced by cluster {found}")))
}

/// The positions in the feed, and the changes before them that no segment holds yet.
struct Feed {
    ranges: Vec<Range>,
    body: Vec<u8>,
    newest: u64,
    latest_ms: u64,
}

/// The slots of one partition, or of several that no response has told apart yet.
#[derive(Clone)]
struct Range {
    keyspace: u32,
    slots: RangeInclusive<Slot>,
    after: Option<u64>,
}

impl Feed {
    fn new(keyspaces: impl Iterator<Item = u32>, latest_ms: u64) -> Feed {
        let ranges = keyspaces.map(|keyspace| Range { keyspace, slots: Slot::ALL, after: None });
        Feed { ranges: ranges.collect(), body: Vec::new(), newest: 0, latest_ms }
    }

    fn request(&self, index: usize) -> Option<ChangesRequest> {
        let Range { keyspace, slots, after } = self.ranges.get(index)?;
        let slot = slots.start().get().into();
        Some(ChangesRequest { keyspace_id: *keyspace, slot, after: *after, wait_ms: 0 })
    }

    /// Buffers the changes of a response. Slots that it does not cover become a range of their own.
    fn consume(&mut self, index: usize, response: ChangesResponse) -> Result<(), DecodeError> {
        const FOREIGN: DecodeError = DecodeError("the response is for other slots");
        let range = self.ranges.get_mut(index).ok_or(FOREIGN)?;
        let slots = block::slots(response.first_slot, response.last_slot)?;
        // Partitions only ever divide.
        if slots.start() != range.slots.start() || slots.end() > range.slots.end() {
            return Err(FOREIGN);
        }
        let blocks = response.changes.into_iter().map(|change| {
            let (batch, time_ms) = (WriteBatch::decode(change.records)?, change.time_ms);
            Ok(Block { keyspace: range.keyspace, slots: slots.clone(), time_ms, batch })
        });
        for block in blocks.collect::<Result<Vec<_>, DecodeError>>()? {
            block.encode(&mut self.body);
            self.newest = self.newest.max(block.newest());
            self.latest_ms = self.latest_ms.max(block.time_ms);
        }
        self.newest = self.newest.max(response.through);
        self.latest_ms = self.latest_ms.max(response.complete_at_ms);
        let next = Slot::new(slots.end().get() + 1).filter(|next| range.slots.contains(next));
        let rest = next.map(|next| Range { slots: next..=*range.slots.end(), ..range.clone() });
        (range.slots, range.after) = (slots, Some(response.through));
        self.ranges.extend(rest);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slots_that_a_split_leaves_over_continue_from_the_position_before_it() {
        let mut feed = Feed::new([7].into_iter(), 0);
        let page = |first_slot, last_slot, through| ChangesResponse {
            first_slot,
            last_slot,
            through,
            ..ChangesResponse::default()
        };
        feed.consume(0, page(0, 16383, 10)).unwrap();
        feed.consume(0, page(0, 8191, 20)).unwrap();
        let asked = |index| feed.request(index).map(|request| (request.slot, request.after));
        assert_eq!([0, 1, 2].map(asked), [Some((0, Some(20))), Some((8192, Some(10))), None]);
        assert!(feed.consume(1, page(0, 16383, 30)).is_err());
    }
}
