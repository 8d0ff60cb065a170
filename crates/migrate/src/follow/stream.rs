//! The commands of one master that have been received and not applied, in temporary files.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use tokio::sync::{Notify, watch};

use super::POLL;

/// A file is deleted once it has been read, so the disk holds little more than the lag.
const SEGMENT_BYTES: u64 = 64 << 20;
/// Beyond this, the source has to buffer.
const MAX_BYTES: u64 = 16 << 30;
const READ_BYTES: u64 = 256 << 10;
/// The precision of the lag. Of older arrivals than this many, only the first is remembered.
const ARRIVAL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_ARRIVALS: usize = 100_000;

/// A place in the history of a master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Position {
    /// The replication id, which changes with a failover. Offsets go on.
    pub id: String,
    /// The bytes of commands before it.
    pub offset: u64,
}

pub(super) struct Stream {
    /// It identifies the master in a Redis Cluster, across failovers.
    pub first_slot: u16,
    pub received: RefCell<Position>,
    /// The offset up to which commands are applied; nothing until the snapshot is loaded.
    pub applied: watch::Sender<Option<u64>>,
    /// The end of the last command that was neither a deletion nor housekeeping.
    pub last_write: Cell<u64>,
    pub is_connected: Cell<bool>,
    /// The master has been replaced, although its connection may live.
    pub replaced: Notify,
    segments: RefCell<VecDeque<Segment>>,
    /// Offsets, each with the time at which the bytes behind it began to arrive.
    arrivals: RefCell<VecDeque<(u64, Instant)>>,
    changed: Notify,
    has_ended: Cell<bool>,
    /// The applier has found nothing to read.
    is_drained: Cell<bool>,
}

struct Segment {
    file: File,
    written: u64,
    read: u64,
}

impl Stream {
    pub(super) fn new(first_slot: u16, start: Position) -> Stream {
        Stream {
            first_slot,
            received: RefCell::new(start),
            applied: watch::Sender::new(None),
            last_write: Cell::new(0),
            is_connected: Cell::new(true),
            replaced: Notify::new(),
            segments: RefCell::default(),
            arrivals: RefCell::default(),
            changed: Notify::new(),
            has_ended: Cell::new(false),
            is_drained: Cell::new(false),
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.segments.borrow().len() as u64 > MAX_BYTES / SEGMENT_BYTES
    }

    pub(super) fn append(&self, bytes: &[u8]) -> io::Result<()> {
        let mut segments = self.segments.borrow_mut();
        if segments.back().is_none_or(|last| last.written >= SEGMENT_BYTES) {
            segments.push_back(Segment { file: tempfile::tempfile()?, written: 0, read: 0 });
        }
        if let Some(last) = segments.back_mut() {
            last.file.write_all(bytes)?;
            last.written += bytes.len() as u64;
        }
        let offset = &mut self.received.borrow_mut().offset;
        let mut arrivals = self.arrivals.borrow_mut();
        if arrivals.back().is_none_or(|(_, at)| at.elapsed() >= ARRIVAL_INTERVAL) {
            if arrivals.len() >= MAX_ARRIVALS {
                arrivals.remove(1);
            }
            arrivals.push_back((*offset, Instant::now()));
        }
        *offset += bytes.len() as u64;
        self.is_drained.set(false);
        self.changed.notify_one();
        Ok(())
    }

    /// Moves the next bytes to a buffer. Returns false if there are none yet.
    pub(super) fn read(&self, buffer: &mut BytesMut) -> io::Result<bool> {
        let mut segments = self.segments.borrow_mut();
        let Some(first) = segments.front_mut() else { return Ok(false) };
        let len = (first.written - first.read).min(READ_BYTES);
        let start = buffer.len();
        buffer.resize(start + len as usize, 0);
        first.file.read_exact_at(buffer.split_at_mut(start).1, first.read)?;
        first.read += len;
        if first.read == first.written && first.written >= SEGMENT_BYTES {
            segments.pop_front();
        }
        Ok(len > 0)
    }

    /// Waits until there may be more to read, or the stream has ended.
    pub(super) async fn changed(&self) {
        self.is_drained.set(self.segments.borrow().iter().all(|one| one.read == one.written));
        self.changed.notified().await;
    }

    pub(super) fn has_ended(&self) -> bool {
        self.has_ended.get()
    }

    /// Ends it once a position of the present master is applied. Returns false if nothing has been left to
    /// apply for a while instead.
    pub(super) async fn end_at(&self, head: &Position, patience: Duration) -> bool {
        if self.received.borrow().id != head.id {
            self.replaced.notify_one();
        }
        let is_reached =
            || self.received.borrow().id == head.id && *self.applied.borrow() >= Some(head.offset);
        let mut progress = (None, Instant::now());
        while !is_reached() && progress.1.elapsed() < patience {
            let applied = *self.applied.borrow();
            if !self.is_drained.get() || applied != progress.0 {
                progress = (applied, Instant::now());
            }
            tokio::time::sleep(POLL).await;
        }
        self.end();
        is_reached()
    }

    /// Ends it once all that has arrived is applied.
    pub(super) async fn end_when_drained(&self) {
        while !self.is_drained.get() {
            tokio::time::sleep(POLL).await;
        }
        self.end();
    }

    fn end(&self) {
        self.has_ended.set(true);
        self.changed.notify_one();
    }

    pub(super) fn has_write_after(&self, position: &Position) -> bool {
        self.last_write.get() > position.offset
    }

    /// Whether its lag is known.
    pub(super) fn is_live(&self) -> bool {
        self.is_connected.get() && self.applied.borrow().is_some()
    }

    /// How long the oldest command that is not applied has waited.
    pub(super) fn lag(&self, now: Instant) -> Duration {
        let applied = self.applied.borrow().unwrap_or(0);
        let mut arrivals = self.arrivals.borrow_mut();
        if applied >= self.received.borrow().offset {
            arrivals.clear();
        }
        let passed = arrivals.partition_point(|(offset, _)| *offset <= applied);
        arrivals.drain(..passed.saturating_sub(1));
        arrivals.front().map_or(Duration::ZERO, |(_, at)| now.saturating_duration_since(*at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_keep_their_order_across_files_which_then_go() {
        let stream = Stream::new(0, Position { id: "a".into(), offset: 7 });
        let chunk = |number: u8| vec![number; 3 << 20];
        (0..30).for_each(|number| stream.append(&chunk(number)).unwrap());
        assert_eq!(stream.segments.borrow().len(), 2);
        let mut buffer = BytesMut::new();
        for number in 0..30 {
            while buffer.len() < 3 << 20 {
                assert!(stream.read(&mut buffer).unwrap());
            }
            assert!(buffer.split_to(3 << 20) == chunk(number));
        }
        assert!(!stream.read(&mut buffer).unwrap());
        assert_eq!(stream.segments.borrow().len(), 1);
        assert_eq!(stream.received.borrow().offset, 7 + (90 << 20));
    }
}
