//! The tail of a backup: the change feed of its strong keyspaces, written as segments.
//!
//! **Invariant:** a position advances in the same step as its changes are buffered, and a sealed
//! segment is kept until it is written. So every future here may be cancelled, and retried after an
//! error.

use crate::manifest::{Keyspace, Manifest};
use kvorum_client::backup::Catalog;
use kvorum_core::format::NEW_FORMATS_LEVEL;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kvorum_client::Client;
use kvorum_client::backup::{ChangesRequest, ChangesResponse};
use kvorum_core::codec::DecodeError;
use kvorum_core::{Cut, CutProgress, Hlc, Portion, SeenOffset, Slot, WriteBatch, divide_slots};
use tokio::time::{sleep, timeout, timeout_at};

use crate::block::{self, Block};
use crate::file::{Codec, FULL_BODY};
use crate::manifest::SegmentHeader;
use crate::reads::Reads;
use crate::uploads::Uploads;
use crate::{Error, Summary};

/// Well within the time for which a partition always keeps its history.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Log time has a resolution of one millisecond.
const CLOCK_TICK: Duration = Duration::from_millis(2);
/// Nodes agree on a step of their clocks well within this many cuts and the pauses between them.
const MAX_CUTS: usize = 40;
const CUT_PAUSE: Duration = Duration::from_millis(250);
/// How often a segment without changes advances the time.
const HEARTBEAT: Duration = Duration::from_secs(10);

/// The catalog that a tail keeps up to date.
struct Archived {
    checksum: u64,
    /// All keyspaces of the backup, the eventual ones too.
    ids: Vec<u32>,
    is_partial: bool,
    /// The format for changes of the catalog may be used.
    takes_changes: bool,
    /// A newer catalog, which is archived once all its keyspaces have been read.
    changed: Option<Manifest>,
    /// Its time, if that must not be the end of the poll.
    changed_ms: Option<u64>,
}

/// Reads the feed and writes segments.
pub(crate) struct Tail<'a> {
    client: &'a Client,
    cluster_id: String,
    codec: Rc<Codec>,
    reads: Rc<Reads>,
    feed: Feed,
    /// The names of its keyspaces, by id.
    names: BTreeMap<u32, String>,
    /// Its partitions were read up to one moment, and no further.
    is_cut: bool,
    /// No restore may end with the last sealed segment.
    ends_uncut: bool,
    /// The checksum of the catalog in the last response; zero if the node has none.
    seen_checksum: u64,
    /// The catalog as it is archived, once the manifest has been made.
    archived: Option<Archived>,
    /// The header of the next segment.
    header: SegmentHeader,
    /// The number of sealed segments.
    sealed: u64,
    sealed_at: Instant,
    /// The `complete_ms` of the last one.
    sealed_ms: u64,
    uploads: Uploads<'a>,
}

impl<'a> Tail<'a> {
    /// Starts at the current position of each partition of these keyspaces.
    pub(crate) async fn start(
        client: &'a Client,
        reads: Rc<Reads>,
        uploads: Uploads<'a>,
        codec: Rc<Codec>,
        names: BTreeMap<u32, String>,
        summary: &Summary,
    ) -> Result<Tail<'a>, Error> {
        let mut tail = Tail {
            client,
            cluster_id: summary.cluster_id.clone(),
            codec,
            reads,
            feed: Feed::new(names.keys().copied(), summary.started_ms),
            names,
            is_cut: true,
            ends_uncut: false,
            seen_checksum: 0,
            archived: None,
            header: SegmentHeader { complete_ms: summary.started_ms, ..SegmentHeader::default() },
            sealed: 0,
            sealed_at: Instant::now(),
            sealed_ms: summary.started_ms,
            uploads,
        };
        tail.catch_up().await?;
        Ok(tail)
    }

    /// Waits for the next poll, and queues what has changed.
    pub(crate) async fn step(&mut self) -> Result<(), Error> {
        self.uploads.during(sleep(POLL_INTERVAL)).await;
        self.catch_up().await?;
        if self.is_seal_due() {
            self.seal(false)?;
        }
        self.uploads.take_failure()
    }

    /// Steps until one fails, and returns its error.
    pub(crate) async fn run(&mut self) -> Error {
        loop {
            if let Err(error) = self.step().await {
                return error;
            }
        }
    }

    /// Follows further keyspaces, from their present positions on.
    pub(crate) async fn add(&mut self, names: BTreeMap<u32, String>) -> Result<(), Error> {
        self.feed.ranges.extend(Feed::new(names.keys().copied(), 0).ranges);
        self.names.extend(names);
        self.catch_up().await
    }

    /// From now on, archives the changes of this catalog, which the manifest has.
    pub(crate) fn follow_catalog(&mut self, catalog: &Catalog, ids: Vec<u32>, is_partial: bool) {
        let takes_changes = catalog.feature_level >= NEW_FORMATS_LEVEL.into();
        self.archived = Some(Archived {
            checksum: catalog.checksum,
            ids,
            is_partial,
            takes_changes,
            changed: None,
            changed_ms: None,
        });
        self.rename(catalog);
    }

    /// Reads every change that was acknowledged before the call, and ends all partitions at one moment.
    pub(crate) async fn catch_up(&mut self) -> Result<(), Error> {
        self.is_cut = false;
        let mut attempts = 1;
        while self.cut().await? == CutProgress::Void {
            if attempts == MAX_CUTS {
                return Err(Error::Clocks);
            }
            attempts += 1;
            sleep(CUT_PAUSE).await;
        }
        self.archive_catalog();
        self.is_cut = true;
        Ok(())
    }

    async fn cut(&mut self) -> Result<CutProgress, Error> {
        let cut = &mut Cut::default();
        let began = Instant::now();
        while self.read_present(cut, began).await? {}
        if self.feed.ranges.len() <= 1 {
            return Ok(CutProgress::Consistent);
        }
        // Most clocks have then passed the moment at the first read.
        sleep(CLOCK_TICK).await;
        loop {
            match cut.end_pass() {
                CutProgress::Unfinished => self.read_pass(cut, began).await?,
                progress => return Ok(progress),
            }
        }
    }

    /// The first pass. Returns whether it must be repeated, because keyspaces were created or dropped.
    async fn read_present(&mut self, cut: &mut Cut, began: Instant) -> Result<bool, Error> {
        let before_ms = self.header.complete_ms;
        let read = self.read_pass(cut, began).await;
        let misses_keyspace =
            matches!(&read, Err(Error::Cluster(error)) if error.code() == "NOKEYSPACE");
        let is_changed = |old: &&mut Archived| {
            old.takes_changes
                && (misses_keyspace
                    || read.is_ok() && ![0, old.checksum].contains(&self.seen_checksum))
        };
        let Some(archived) = self.archived.as_mut().filter(is_changed) else {
            return read.map(|()| false);
        };
        let catalog = self.client.backup().catalog().await?;
        check_cluster(&self.cluster_id, &catalog.cluster_id)?;
        let listed: Vec<_> = catalog.keyspaces.iter().map(Keyspace::of).collect();
        let mut repeats = false;
        if !archived.is_partial {
            let followed = self.feed.ranges.len();
            self.feed.ranges.retain(|range| listed.iter().any(|one| one.id == range.keyspace));
            repeats = self.feed.ranges.len() < followed;
            // A new keyspace needs no dump, since its feed goes back to its creation.
            for new in listed.iter().filter(|one| one.is_strong()) {
                if !archived.ids.contains(&new.id) {
                    archived.ids.push(new.id);
                    // A key may have been moved there, so it must be known from before its first change.
                    archived.changed_ms.get_or_insert(before_ms);
                    self.names.insert(new.id, new.name.clone());
                    self.feed.ranges.push(Range::whole(new.id, Some(0)));
                    repeats = true;
                }
            }
        }
        if std::mem::replace(&mut archived.checksum, catalog.checksum) != catalog.checksum {
            // The writes after a swap belong to the other database, so its time must be exact.
            let renamed = catalog.keyspaces.iter().filter(|one| {
                self.names.get(&one.id).is_some_and(|name| *name != Keyspace::of(one).name)
            });
            let swapped_ms = renamed.map(|one| one.swapped_ms).max();
            archived.changed_ms = swapped_ms.filter(|time_ms| *time_ms > 0).or(archived.changed_ms);
            archived.changed = Some(Manifest::of(&catalog, &archived.ids, archived.is_partial));
            self.rename(&catalog);
        }
        if repeats { Ok(true) } else { read.map(|()| false) }
    }

    /// Adds the catalog to the next segment if it has changed.
    fn archive_catalog(&mut self) {
        let Some(archived) = &mut self.archived else { return };
        if let Some(manifest) = archived.changed.take() {
            let time_ms = archived.changed_ms.take().unwrap_or(self.header.complete_ms);
            Block::of_catalog(&manifest, time_ms).encode(&mut self.feed.body);
            self.header.catalog = Some(self.sealed);
        }
    }

    fn rename(&mut self, catalog: &Catalog) {
        for keyspace in catalog.keyspaces.iter().map(Keyspace::of) {
            self.names.entry(keyspace.id).and_modify(|name| *name = keyspace.name);
        }
    }

    /// Whether the backup can express that SWAPDB has given a keyspace this name.
    fn takes_name(&self, keyspace: u32, name: &String) -> bool {
        name.is_empty()
            || self.names.get(&keyspace) == Some(name)
            || self.archived.as_ref().is_none_or(|archived| archived.takes_changes)
                && self.names.values().any(|known| known == name)
    }

    /// Reads each partition as far as the current pass of a cut goes.
    async fn read_pass(&mut self, cut: &mut Cut, began: Instant) -> Result<(), Error> {
        let service = self.client.backup();
        let limit = Rc::clone(&self.reads);
        let call = async |request| service.read_changes(request).await;
        let read = async |index, (request, last)| (index, limit.read(request, last, &call).await);
        let mut due: Vec<usize> = (0..self.feed.ranges.len()).collect();
        let mut reads = FuturesUnordered::new();
        // The time up to which each range is complete, and those that no read is queued for.
        let mut complete = BTreeMap::new();
        let mut idle = Vec::new();
        let mut next_poll = Instant::now() + POLL_INTERVAL;
        while complete.len() < self.feed.ranges.len() || self.feed.is_mid_write() {
            if self.feed.body.len() >= FULL_BODY {
                self.uploads.await_capacity(self.feed.body.len()).await?;
                self.seal(false)?;
            }
            for index in due.drain(..) {
                reads.extend(self.feed.request(index).map(|request| read(index, request)));
            }
            let next = timeout_at(next_poll.into(), reads.next());
            let Ok(next) = self.uploads.during(next).await else {
                // While a partition is unavailable, the others must not outrun their history, and
                // the backup must not look abandoned.
                if complete.len() < self.feed.ranges.len() {
                    due.append(&mut idle);
                }
                // Their changes are of use even if this one never returns.
                if self.sealed > 0 && self.is_seal_due() {
                    self.seal_as(false, true)?;
                }
                next_poll = Instant::now() + POLL_INTERVAL;
                continue;
            };
            let Some((index, response)) = next else { break };
            let (mut response, took) = response?;
            let known = self.feed.ranges.len();
            check_cluster(&self.cluster_id, &response.cluster_id)?;
            self.feed.check_recovery(response.recovery_id)?;
            let Some(range) = self.feed.ranges.get(index) else { break };
            if !self.takes_name(range.keyspace, &response.keyspace) {
                return Err(Error::Swapped);
            }
            self.seen_checksum = response.catalog_checksum;
            if let Some(range) = self.feed.ranges.get_mut(index) {
                range.truncate(&mut response, cut, began.elapsed());
            }
            if response.complete_at_ms == 0 {
                if response.changes.is_empty() {
                    // Its leader's clock has yet to pass the moment.
                    sleep(CLOCK_TICK).await;
                }
                due.push(index);
            } else {
                complete.insert(index, response.complete_at_ms);
                idle.push(index);
            }
            let consumed = self.feed.consume(index, response, took);
            consumed.map_err(|error| Error::malformed("the cluster's change feed", error))?;
            due.extend(known..self.feed.ranges.len());
        }
        let complete_ms = complete.into_values().min().unwrap_or_default();
        self.header.complete_ms = self.header.complete_ms.max(complete_ms);
        Ok(())
    }

    /// Queues a segment. `last` marks the end of the backup.
    pub(crate) fn seal(&mut self, last: bool) -> Result<(), Error> {
        self.seal_as(last, self.is_cut || self.feed.ranges.len() == 1)
    }

    fn seal_as(&mut self, last: bool, may_end_restore: bool) -> Result<(), Error> {
        (self.header.last, self.header.newest) = (last, self.feed.newest);
        // No restore may end with a segment that holds only some parts of a write.
        let mid_write = self.feed.is_mid_write() || !may_end_restore;
        if !mid_write {
            self.sealed_ms = self.header.complete_ms;
        }
        let header =
            SegmentHeader { complete_ms: self.sealed_ms, mid_write, ..self.header.clone() };
        let file = self.codec.seal_segment(self.sealed, &header, &self.feed.body)?;
        self.feed.body.clear();
        self.feed.body.shrink_to(2 * FULL_BODY);
        self.header.previous = file.digest();
        self.sealed += 1;
        self.ends_uncut = mid_write;
        self.sealed_at = Instant::now();
        self.uploads.push(file, self.sealed_ms);
        Ok(())
    }

    /// Waits until the segments sealed so far are durable. Unless the backup has ended, the feed is
    /// read meanwhile.
    pub(crate) async fn flush(&mut self) -> Result<(), Error> {
        let count = self.sealed;
        loop {
            match timeout(POLL_INTERVAL, self.uploads.await_written(count)).await {
                Ok(outcome) => return outcome,
                Err(_) if self.header.last => {}
                Err(_) => self.catch_up().await?,
            }
        }
    }

    /// Marks the backup as finished, and writes all that has been read.
    pub(crate) async fn finish(&mut self) -> Result<(), Error> {
        self.seal(true)?;
        self.flush().await
    }

    /// The time up to which the location holds every change.
    pub(crate) const fn archived_ms(&self) -> u64 {
        self.uploads.archived_ms()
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

    /// While the location is behind, changes collect in the body instead of in many small segments.
    fn is_seal_due(&self) -> bool {
        let is_behind = self.sealed_ms < self.header.complete_ms && self.ends_uncut;
        (!self.feed.body.is_empty() || is_behind || self.sealed_at.elapsed() >= HEARTBEAT)
            && self.uploads.is_empty()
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
    /// The cluster's recovery id, from the first response that had one.
    recovery_id: Option<u64>,
}

/// The slots of one partition, or of several that no response has told apart yet.
#[derive(Clone)]
struct Range {
    keyspace: u32,
    slots: RangeInclusive<Slot>,
    after: Option<u64>,
    /// How long its last read took.
    took: Duration,
    /// Its last change is a part of a write that goes on.
    is_mid_write: bool,
    offset: SeenOffset,
}

impl Range {
    /// All slots of a keyspace, after a position or from the present on.
    fn whole(keyspace: u32, after: Option<u64>) -> Range {
        let offset = SeenOffset::default();
        Range {
            keyspace,
            slots: Slot::ALL,
            after,
            took: Duration::ZERO,
            is_mid_write: false,
            offset,
        }
    }

    /// Drops the changes after a cut from a response, so that the next read gets them again.
    fn truncate(&mut self, response: &mut ChangesResponse, cut: &mut Cut, elapsed: Duration) {
        let times = response.changes.iter().map(|change| (Hlc(change.stamp), change.time_ms));
        let Portion { changes: kept, complete_ms } =
            cut.portion(&mut self.offset, times, response.complete_at_ms, elapsed);
        response.complete_at_ms = complete_ms;
        let Some(after) = self.after.filter(|_| kept < response.changes.len()) else { return };
        // The parts of a large write stay together.
        let splits_write = match kept.checked_sub(1).and_then(|last| response.changes.get(last)) {
            Some(last) => WriteBatch::decode(last.records.clone())
                .is_ok_and(|batch| block::newest(&batch) > last.stamp),
            None => self.is_mid_write,
        };
        if splits_write {
            cut.void();
            response.complete_at_ms = 0;
        } else {
            response.changes.truncate(kept);
            response.through = response.changes.last().map_or(after, |last| last.stamp);
        }
    }
}

impl Feed {
    fn new(keyspaces: impl Iterator<Item = u32>, latest_ms: u64) -> Feed {
        let ranges = keyspaces.map(|keyspace| Range::whole(keyspace, None));
        Feed { ranges: ranges.collect(), body: Vec::new(), newest: 0, latest_ms, recovery_id: None }
    }

    fn is_mid_write(&self) -> bool {
        self.ranges.iter().any(|range| range.is_mid_write)
    }

    /// Fails if a recovery may have lost changes that were read.
    fn check_recovery(&mut self, found: Option<u64>) -> Result<(), Error> {
        match found {
            Some(id) if id != *self.recovery_id.get_or_insert(id) => Err(Error::Recovered),
            _ => Ok(()),
        }
    }

    /// The next request of a range, and how long its last took.
    fn request(&self, index: usize) -> Option<(ChangesRequest, Duration)> {
        let Range { keyspace, slots, after, took, .. } = self.ranges.get(index)?;
        let slot = slots.start().get().into();
        Some((ChangesRequest { keyspace_id: *keyspace, slot, after: *after, wait_ms: 0 }, *took))
    }

    /// Buffers the changes of a response. Slots that it does not cover become a range of their own.
    fn consume(
        &mut self,
        index: usize,
        response: ChangesResponse,
        took: Duration,
    ) -> Result<(), DecodeError> {
        const FOREIGN: DecodeError = DecodeError("the response is for other slots");
        let range = self.ranges.get_mut(index).ok_or(FOREIGN)?;
        let slots = block::slots(response.first_slot, response.last_slot)?;
        // Partitions only ever divide.
        if slots.start() != range.slots.start() || slots.end() > range.slots.end() {
            return Err(FOREIGN);
        }
        let last_stamp = response.changes.last().map_or(0, |change| change.stamp);
        let mut is_mid_write = range.is_mid_write;
        let blocks = response.changes.into_iter().map(|change| {
            let batch = WriteBatch::decode(change.records)?;
            let time_ms = change.time_ms;
            Ok(Block { keyspace: range.keyspace, slots: slots.clone(), time_ms, batch })
        });
        for block in blocks.collect::<Result<Vec<_>, DecodeError>>()? {
            block.encode(&mut self.body);
            let newest = block.newest();
            // A part carries the timestamp of the last part.
            is_mid_write = newest > last_stamp;
            self.newest = self.newest.max(newest);
            self.latest_ms = self.latest_ms.max(block.time_ms);
        }
        self.newest = self.newest.max(response.through);
        self.latest_ms = self.latest_ms.max(response.complete_at_ms);
        let rest =
            divide_slots(&range.slots, &slots).1.map(|slots| Range { slots, ..range.clone() });
        (range.slots, range.after) = (slots, Some(response.through));
        range.took = took;
        range.is_mid_write = is_mid_write;
        self.ranges.extend(rest);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_recovery_id_is_a_gap() {
        let mut feed = Feed::new([7].into_iter(), 0);
        for found in [None, Some(5), None, Some(5)] {
            assert_eq!(feed.check_recovery(found), Ok(()));
        }
        for other in [0, 4, 6] {
            assert!(feed.check_recovery(Some(other)).unwrap_err().is_gap());
        }
    }

    #[test]
    fn feed_is_mid_write_until_last_part() {
        use kvorum_client::backup::ChangeSet;
        use kvorum_core::{BatchOp, BatchOpKind, Hlc, KeyspaceId, Version, Writer};

        let version = Version { hlc: Hlc(12), writer: Writer(0) };
        let kind = BatchOpKind::Delete { key: b"k", version, expired: false };
        let op = BatchOp { keyspace: KeyspaceId(7), slot: Slot::default(), kind };
        let records = WriteBatch::from_iter([op]).bytes().clone();
        let mut feed = Feed::new([7].into_iter(), 0);
        for (stamps, is_mid_write) in [(10..12, true), (0..0, true), (12..13, false)] {
            let change = |stamp| ChangeSet { stamp, time_ms: 0, records: records.clone() };
            let changes = stamps.map(change).collect();
            let page = ChangesResponse { last_slot: 16383, changes, ..ChangesResponse::default() };
            feed.consume(0, page, Duration::ZERO).unwrap();
            assert_eq!(feed.is_mid_write(), is_mid_write);
        }
    }

    #[test]
    fn split_off_slots_resume_from_presplit_position() {
        let mut feed = Feed::new([7].into_iter(), 0);
        let page = |first_slot, last_slot, through| ChangesResponse {
            first_slot,
            last_slot,
            through,
            ..ChangesResponse::default()
        };
        feed.consume(0, page(0, 16383, 10), Duration::ZERO).unwrap();
        feed.consume(0, page(0, 8191, 20), Duration::ZERO).unwrap();
        let asked = |index| feed.request(index).map(|(request, _)| (request.slot, request.after));
        assert_eq!([0, 1, 2].map(asked), [Some((0, Some(20))), Some((8192, Some(10))), None]);
        assert!(feed.consume(1, page(0, 16383, 30), Duration::ZERO).is_err());
    }
}
