//! Durability watermarks of the peers' logs, used to detect data loss.
//!
//! While a peer rebuilds, its watermark stays that of its last complete log, so that this log may
//! still come back. The rebuilding process gets an *interim* watermark. That one keeps start numbers
//! unique, shows whether a later process can continue the rebuild, and tells a log that comes back that
//! another one has served.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_core::codec::{DecodeError, Reader, put_list, put_node};
use kvorum_core::format::WATERMARKS;
use kvorum_core::{Lsn, Mono, NodeId};

use super::hello::{Hello, Settled, Watermark, put_watermark, take_watermark};
use super::starts::Starts;

/// The format of a record without interim watermarks.
const PLAIN_FORMAT: u8 = 1;
/// The format of a record with interim watermarks, but without this node's starts.
const INTERIM_FORMAT: u8 = 2;
/// How often changed watermarks are persisted at least, unless the change is urgent.
pub(super) const PERSIST_EVERY: Duration = Duration::from_secs(1);

/// The log state that a node reports in its Hello.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claim<'a> {
    pub(super) log_id: u128,
    pub(super) nonce: u64,
    pub(super) start: u32,
    pub(super) recovered: Lsn,
    pub(super) settled: &'a [Settled],
}

/// The way in which a claim falls short of the recorded watermark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// The log is another one.
    OtherLog,
    /// The log ends before what it once held durably.
    Shorter,
    /// The log has been started at least as often before: it is an older image.
    OlderImage,
}

impl Loss {
    /// The reason for a rebuild, in words: what node `by` knows of this one, which has recovered
    /// its log up to `recovered`.
    pub(super) fn reason(self, by: NodeId, known: &Watermark, recovered: Lsn) -> String {
        match self {
            Loss::OtherLog => format!("node {by} has recorded another log id for this node"),
            Loss::Shorter => format!(
                "node {by} knows that this node's log was durable up to record {}, but only {} \
                 were recovered",
                known.durable.0, recovered.0
            ),
            Loss::OlderImage => format!("node {by} has seen a later start of this node's log"),
        }
    }
}

impl Claim<'_> {
    /// The claimant's loss relative to a recorded watermark. Both sides evaluate the same facts, so
    /// they agree.
    pub(super) fn loss(&self, known: &Watermark) -> Option<Loss> {
        if known.nonce == self.nonce || self.is_settled(known) {
            None
        } else if known.log_id != self.log_id {
            Some(Loss::OtherLog)
        } else if known.durable > self.recovered {
            Some(Loss::Shorter)
        } else if known.start >= self.start {
            Some(Loss::OlderImage)
        } else {
            None
        }
    }

    /// Whether the rebuilding process of an interim watermark may have acknowledged writes that the
    /// claimant lacks, and the claimant has not recorded that yet.
    pub(super) fn misses(&self, interim: &Watermark) -> bool {
        // A log that was settled as a whole may have served again since.
        Claim { settled: &[], ..*self }.loss(interim).is_some()
            && self.settled.iter().all(|settled| settled.nonce != interim.nonce)
    }

    /// Another log was replaced as a whole; of the same log only what one process held was lost.
    fn is_settled(&self, known: &Watermark) -> bool {
        self.settled.iter().any(|settled| {
            settled.log_id == known.log_id
                && (known.log_id != self.log_id || settled.nonce == known.nonce)
        })
    }
}

impl Hello {
    pub(super) fn claim(&self) -> Claim<'_> {
        Claim {
            log_id: self.mark.log_id,
            nonce: self.mark.nonce,
            start: self.mark.start,
            recovered: self.recovered,
            settled: &self.settled,
        }
    }
}

/// The recorded watermark of each peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Watermarks {
    marks: BTreeMap<NodeId, Watermark>,
    interim: BTreeMap<NodeId, Watermark>,
    starts: Starts,
    dirty: bool,
    urgent: bool,
    persisted_at: Option<Mono>,
}

impl Watermarks {
    pub(super) fn get(&self, node: NodeId) -> Option<Watermark> {
        self.marks.get(&node).copied()
    }

    pub(super) fn interim(&self, node: NodeId) -> Option<Watermark> {
        self.interim.get(&node).copied()
    }

    /// Records a start of this node, with the LSN that it recovered.
    pub(super) fn record_start(&mut self, start: Watermark) {
        if self.starts.record(start) {
            (self.dirty, self.urgent) = (true, true);
        }
    }

    /// Whether a start of another process than `nonce` is recorded.
    pub(super) fn has_earlier_start(&self, nonce: u64) -> bool {
        self.starts.has_other_than(nonce)
    }

    /// Every member has told this process its watermark.
    pub(super) fn starts_checked(&mut self) {
        self.dirty |= self.starts.mark_checked();
    }

    /// This node's rebuild has made good what earlier starts lacked.
    pub(super) fn forget_starts(&mut self) {
        self.dirty |= self.starts.needs_persisting();
        self.starts.clear();
    }

    /// The loss that an earlier start of this node's log shows, and the LSN which that start recovered.
    pub(super) fn earlier_loss(&self, me: Claim<'_>, known: &Watermark) -> Option<(Loss, Lsn)> {
        if known.nonce == me.nonce || known.log_id != me.log_id {
            return None;
        }
        self.starts.since(*known).find_map(|own| {
            let claim = Claim { nonce: own.nonce, start: own.start, recovered: own.durable, ..me };
            Some((claim.loss(known)?, own.durable))
        })
    }

    /// Remembers the log a node had when it became a member, unless more is known.
    pub(super) fn begin(&mut self, node: NodeId, log_id: u128) {
        let mark = Watermark { log_id, nonce: 0, start: 0, durable: Lsn(0) };
        if let Entry::Vacant(vacant) = self.marks.entry(node) {
            vacant.insert(mark);
            (self.dirty, self.urgent) = (true, true);
        }
    }

    /// Forgets a node that was removed.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.marks.remove(&node);
        self.interim.remove(&node);
    }

    /// Takes note of an introduction. What is remembered of a node that has lost something is kept
    /// until the node has made the loss good.
    pub(super) fn introduced(&mut self, hello: &Hello) {
        let Some(known) = self.marks.get_mut(&hello.node) else { return };
        if hello.rebuilding || hello.claim().loss(known).is_some() {
            return;
        }
        let mark = hello.mark;
        // A new start exposes every image from before it, so it must be durable with the first write.
        self.urgent |= known.nonce != mark.nonce;
        self.dirty |= follow(known, mark);
        // A complete log that comes back first raises its start number above the interim one, and
        // records that it is stale.
        if let Entry::Occupied(interim) = self.interim.entry(hello.node)
            && (interim.get().nonce == mark.nonce || interim.get().start < mark.start)
            && !hello.claim().misses(interim.get())
        {
            interim.remove();
            (self.dirty, self.urgent) = (true, true);
        }
    }

    /// Gives a rebuilding process the interim watermark, once it has drawn its conclusions from the
    /// recorded ones.
    pub(super) fn track_rebuild(&mut self, hello: &Hello) {
        let Some(known) = self.get(hello.node).filter(|_| hello.rebuilding) else { return };
        let mark = hello.mark;
        let succeeds = |earlier: &Watermark| {
            earlier.start < mark.start && hello.claim().loss(earlier).is_none()
        };
        let interim = self.interim(hello.node);
        let is_same = interim.is_some_and(|interim| interim.nonce == mark.nonce);
        if is_same || known.nonce != mark.nonce && succeeds(&known) && interim.iter().all(succeeds)
        {
            let urgent = interim.is_none_or(|interim| interim.start < mark.start);
            self.dirty |= follow(self.interim.entry(hello.node).or_insert(mark), mark) || urgent;
            self.urgent |= urgent;
        }
    }

    /// A process of a node has reported how far its log is durable.
    pub(super) fn reported(&mut self, node: NodeId, nonce: u64, durable: Lsn) {
        for known in self.marks.get_mut(&node).into_iter().chain(self.interim.get_mut(&node)) {
            if known.nonce == nonce && known.durable < durable {
                known.durable = durable;
                self.dirty = true;
            }
        }
    }

    /// Makes the changes so far due at once.
    pub(super) const fn hurry(&mut self) {
        self.urgent |= self.dirty;
    }

    /// The last record could not be written.
    pub(super) const fn unwritten(&mut self) {
        (self.dirty, self.urgent) = (true, true);
    }

    /// The bytes to persist, if a change is urgent or the last record is `interval` old.
    pub(super) fn due(&mut self, now: Mono, interval: Duration) -> Option<Bytes> {
        let recent = self.persisted_at.is_some_and(|at| now < at + interval);
        if !self.dirty || (recent && !self.urgent) {
            return None;
        }
        (self.dirty, self.urgent, self.persisted_at) = (false, false, Some(now));
        Some(self.encode())
    }

    /// When [`Watermarks::due`] may have something.
    pub(super) fn next_due(&self) -> Option<Mono> {
        let at = self.persisted_at.map_or(Mono(0), |at| at + PERSIST_EVERY);
        self.dirty.then_some(if self.urgent { Mono(0) } else { at })
    }

    fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        let format = match (self.starts.needs_persisting(), self.interim.is_empty()) {
            (true, _) => WATERMARKS.current,
            (false, false) => INTERIM_FORMAT,
            (false, true) => PLAIN_FORMAT,
        };
        out.put_u8(format);
        put_marks(&mut out, &self.marks);
        if format > PLAIN_FORMAT {
            put_marks(&mut out, &self.interim);
        }
        if format > INTERIM_FORMAT {
            self.starts.encode(&mut out);
        }
        out.freeze()
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Watermarks, DecodeError> {
        let mut reader = Reader(bytes);
        let format = reader.u8()?;
        if WATERMARKS.check(format.into()).is_err() {
            return Err(DecodeError("unknown format version"));
        }
        let marks = take_marks(&mut reader)?;
        let interim =
            if format > PLAIN_FORMAT { take_marks(&mut reader)? } else { BTreeMap::new() };
        let starts =
            if format > INTERIM_FORMAT { Starts::decode(&mut reader)? } else { Starts::default() };
        reader.end()?;
        Ok(Watermarks { marks, interim, starts, ..Watermarks::default() })
    }
}

/// Moves a watermark to another process, or advances it within one. Returns whether it changed.
fn follow(known: &mut Watermark, mut mark: Watermark) -> bool {
    if known.nonce == mark.nonce {
        mark.start = mark.start.max(known.start);
        mark.durable = mark.durable.max(known.durable);
    }
    std::mem::replace(known, mark) != mark
}

fn put_marks(out: &mut BytesMut, marks: &BTreeMap<NodeId, Watermark>) {
    let marks: Vec<_> = marks.iter().collect();
    put_list(out, &marks, |out, (node, mark)| {
        put_node(out, **node);
        put_watermark(out, mark);
    });
}

fn take_marks(reader: &mut Reader) -> Result<BTreeMap<NodeId, Watermark>, DecodeError> {
    let marks = reader.list(|reader| Ok((reader.node()?, take_watermark(reader)?)))?;
    Ok(marks.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const KNOWN: Watermark = Watermark { log_id: 7, nonce: 70, start: 5, durable: Lsn(100) };

    fn loss(log_id: u128, start: u32, recovered: u64, settled: &[Settled]) -> Option<Loss> {
        let recovered = Lsn(recovered);
        Claim { log_id, nonce: 71, start, recovered, settled }.loss(&KNOWN)
    }

    #[test]
    fn whoever_comes_back_with_less_has_lost_something() {
        assert_eq!(loss(7, 6, 100, &[]), None);
        assert_eq!(loss(8, 6, 100, &[]), Some(Loss::OtherLog));
        assert_eq!(loss(7, 6, 99, &[]), Some(Loss::Shorter));
        assert_eq!(loss(7, 5, 100, &[]), Some(Loss::OlderImage));
        assert_eq!(loss(7, 4, 200, &[]), Some(Loss::OlderImage));
        let same = Claim { log_id: 7, nonce: 70, start: 5, recovered: Lsn(3), settled: &[] };
        assert_eq!(same.loss(&KNOWN), None, "it is the same process");
    }

    #[test]
    fn only_the_settled_loss_is_ignored() {
        let settled = |log_id, nonce| [Settled { log_id, nonce }];
        assert_eq!(loss(8, 6, 0, &settled(7, 1)), None, "the log was replaced as a whole");
        assert_eq!(loss(7, 6, 0, &settled(7, 70)), None);
        assert_eq!(loss(7, 6, 0, &settled(7, 1)), Some(Loss::Shorter), "another process of it");
        assert_eq!(loss(8, 6, 0, &settled(9, 70)), Some(Loss::OtherLog));
    }

    #[test]
    fn only_known_process_advances_its_watermark() {
        let node = NodeId::new(2).unwrap();
        let mut marks = Watermarks::default();
        marks.marks.insert(node, KNOWN);
        marks.reported(node, 71, Lsn(500));
        marks.reported(node, 70, Lsn(50));
        assert_eq!(marks.get(node), Some(KNOWN));
        assert_eq!(marks.next_due(), None);
        marks.reported(node, 70, Lsn(101));
        assert_eq!(marks.get(node).unwrap().durable, Lsn(101));
        assert_eq!(Watermarks::decode(marks.encode()).unwrap().get(node), marks.get(node));
    }
}
