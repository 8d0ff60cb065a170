//! Compares what the readers of the change feed saw with the journal of committed entries.

mod backup;
mod events;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use kvorum_core::{BatchOpKind, Hlc, KeyspaceId, Mono, Slot};
use kvorum_replication::raft::Limits;

use self::events::Change;
use crate::coverage::Coverage;
use crate::feed::{Acknowledged, Read, Session, UNKNOWN, all_slots};
use crate::host::EPOCH_MS;
use crate::journal::{Entry, Journal};
use crate::property::{Property, Violation};
use crate::recovery::Recovery;

/// No partition is narrower, so slots this far apart sample every one.
const NARROWEST: usize = 64;
/// What a history record counts for at least, in bytes.
const RECORD_BYTES: usize = 1024;
const END: Hlc = Hlc(u64::MAX);

/// What happened in a run, whatever its readers saw.
pub(crate) struct Truth<'a> {
    pub(crate) journal: &'a Journal,
    pub(crate) acknowledged: &'a [Acknowledged],
    pub(crate) recoveries: &'a [Recovery],
    pub(crate) limits: &'a Limits,
    /// No clock was wrong, so log time is cluster time.
    pub(crate) clocks_agreed: bool,
}

impl Truth<'_> {
    /// Checks all sessions.
    pub(crate) fn check(&self, sessions: &[Session]) -> Vec<Violation> {
        let mut violations = Vec::new();
        let mut note = |property, subject: &str, result: Result<(), String>| {
            let details = result.err().map(|details| format!("{subject}: {details}"));
            violations.extend(details.map(|details| Violation { property, details }));
        };
        note(Property::FeedIsExact, "a write", self.check_acknowledged());
        for (number, session) in sessions.iter().enumerate() {
            let subject = &format!("session {number}, {:?}", session.role);
            let reads = session.reads.iter().try_for_each(|read| self.check_read(session, read));
            note(Property::FeedIsExact, subject, reads.and_then(|()| check_continuity(session)));
            note(Property::CompactedIsJustified, subject, self.check_compacted(session));
            note(Property::BackupIsExact, subject, self.check_backup(session));
        }
        violations
    }

    /// What a session has yet to read of the entries applied before a time.
    pub(crate) fn backlog(&self, session: &Session, before: Mono) -> Option<String> {
        session.cursor.ranges().find_map(|(slots, position)| {
            if position == UNKNOWN {
                return Some(format!("has no position for {slots:?}"));
            }
            let mut entries = self.committed(session, &slots, (position, END), before);
            let unread = entries.find(|entry| entry.applied.0 < before)?;
            let is_excused = self.is_lossy(session.keyspace, &slots, session.began..=before);
            (!is_excused)
                .then(|| format!("is at {position:?} in {slots:?}, before {:?}", unread.stamp))
        })
    }

    /// The journal has every write that a client was told of.
    fn check_acknowledged(&self) -> Result<(), String> {
        let is_missing = |one: &&Acknowledged| {
            let slots = Slot::of(&one.key)..=Slot::of(&one.key);
            // The parts of a write lie just below its version.
            let parts = (Hlc(one.stamp.0.saturating_sub(512)), one.stamp);
            let entries = self.journal.entries(one.keyspace, &slots, parts);
            let entries = entries.filter(|entry| entry.version_stamp == one.stamp);
            !entries.flat_map(|entry| entry.batch.ops()).any(|op| match op.kind {
                BatchOpKind::Put { key, .. } | BatchOpKind::Delete { key, .. } => key == one.key,
                BatchOpKind::DeleteRange { .. } | BatchOpKind::Clear { .. } => false,
            })
        };
        let missing = self.acknowledged.iter().find(is_missing);
        missing.map_or(Ok(()), |one| Err(format!("no committed entry has {one:?}")))
    }

    fn check_read(&self, session: &Session, read: &Read) -> Result<(), String> {
        let Read { slots, through, answered, .. } = read;
        if self.is_lossy(session.keyspace, slots, session.began..=*answered) {
            return Ok(());
        }
        let page = || {
            format!("the page of {slots:?} from {:?} to {through:?} at {answered:?}", read.after)
        };
        if let Some(missed) = read.is_current.then(|| self.missed(session, read)).flatten() {
            return Err(format!("{} ends before {missed:?}", page()));
        }
        let after = read.after.unwrap_or(*through);
        if *through < after {
            return Err(format!("{} goes back", page()));
        }
        let committed = self.committed(session, slots, (after, *through), *answered);
        let expected = committed.map(|entry| {
            (
                entry.stamp,
                events::committed(&entry.batch, session.keyspace, slots, self.clocks_agreed),
            )
        });
        let seen = read.entries.iter().map(|entry| {
            Ok((entry.stamp, events::seen(&entry.events(), slots, self.clocks_agreed)?))
        });
        let has_changes = |(_, changes): &(Hlc, Vec<Change>)| !changes.is_empty();
        let expected: Vec<_> = expected.filter(has_changes).collect();
        let mut seen = seen.collect::<Result<Vec<_>, String>>()?;
        seen.retain(has_changes);
        match (0..seen.len().max(expected.len())).find(|at| seen.get(*at) != expected.get(*at)) {
            Some(at) => {
                Err(format!("{} has {:?} for {:?}", page(), seen.get(at), expected.get(at)))
            }
            None => Ok(()),
        }
    }

    /// A write beyond a page that was acknowledged before the page was asked for.
    fn missed(&self, session: &Session, read: &Read) -> Option<&Acknowledged> {
        let earlier = self.acknowledged.iter().take_while(|one| one.at < read.asked);
        earlier.filter(|one| one.stamp > read.through).find(|one| {
            one.keyspace == session.keyspace
                && read.slots.contains(&Slot::of(&one.key))
                && !self.is_lossy(one.keyspace, &read.slots, one.at..=read.answered)
        })
    }

    /// The history may end only where it outgrew its limit and its grace period, a disk was short, or
    /// a record is beyond repair.
    fn check_compacted(&self, session: &Session) -> Result<(), String> {
        let Some((slots, position, at)) = &session.compacted else { return Ok(()) };
        if self.is_lossy(session.keyspace, slots, session.began..=*at)
            || self.journal.has_lost_history(session.keyspace, *position)
        {
            return Ok(());
        }
        // A session does not know its partition, and parents share their history with a child.
        let all = all_slots();
        let later = self.committed(session, &all, (*position, END), *at);
        let later: Vec<&Entry> = later.filter(|entry| entry.applied.0 <= *at).collect();
        let oldest = later.iter().map(|entry| entry.applied.0).min();
        let bytes: usize = later.iter().map(|entry| entry.batch.weight().max(RECORD_BYTES)).sum();
        let share = self.limits.history_bytes;
        let first_ms = later.first().map_or(u64::MAX, |entry| entry.stamp.wall_ms());
        let age = Duration::from_millis((EPOCH_MS + at.0 / 1000).saturating_sub(first_ms));
        let is_old = age >= self.limits.history_grace || !self.clocks_agreed;
        if bytes > share && is_old || oldest.is_some_and(|at| self.journal.was_short_of_space(at)) {
            return Ok(());
        }
        Err(format!(
            "COMPACTED at {at:?} for {position:?} in {slots:?}, with {bytes} bytes of {age:?} after it"
        ))
    }

    /// The entries that a session must see in a page that it gets at a time. Of a partition that a
    /// recovery rolled back, those are the ones from the same side of the recovery.
    fn committed<'a>(
        &'a self,
        session: &'a Session,
        slots: &'a RangeInclusive<Slot>,
        positions: (Hlc, Hlc),
        at: Mono,
    ) -> impl Iterator<Item = &'a Entry> {
        self.journal.entries(session.keyspace, slots, positions).filter(move |entry| {
            let (first, last) = entry.applied;
            let is_lossy = |time| self.is_lossy(session.keyspace, slots, time);
            !is_lossy(last..=session.began) && !is_lossy(at..=first)
        })
    }

    /// Whether a recovery in a period may have lost writes to these slots.
    fn is_lossy(
        &self,
        keyspace: KeyspaceId,
        slots: &RangeInclusive<Slot>,
        period: RangeInclusive<Mono>,
    ) -> bool {
        let during = |one: &&Recovery| (*period.start()..*period.end()).contains(&one.at());
        self.recoveries.iter().filter(during).any(|one| one.may_lose_any(keyspace, slots))
    }

    /// Counts what the sessions went through.
    pub(crate) fn coverage(&self, sessions: &[Session]) -> Coverage {
        let [mut failovers, mut moves, mut splits] = [0; 3];
        for session in sessions {
            let mut terms = BTreeMap::new();
            let mut replicas = BTreeMap::new();
            for read in &session.reads {
                let positions = (read.after.unwrap_or(read.through), read.through);
                for entry in self.journal.entries(session.keyspace, &read.slots, positions) {
                    let term = terms.insert(entry.group, entry.term);
                    failovers += usize::from(term.is_some_and(|term| term != entry.term));
                    let before = replicas.insert(entry.group, &read.replicas);
                    let is_new = |node| before.is_some_and(|before| !before.contains(node));
                    moves += usize::from(read.replicas.iter().any(is_new));
                }
            }
            let placements: BTreeSet<_> = terms.keys().map(|[high, low, ..]| [high, low]).collect();
            splits += placements.len().saturating_sub(1);
        }
        let reads = || sessions.iter().flat_map(|session| &session.reads);
        let count = |is: fn(&&Session) -> bool| sessions.iter().filter(is).count();
        Coverage::from([
            ("watched entries", reads().map(|read| read.entries.len()).sum()),
            ("watched failovers", failovers),
            ("watched moves", moves),
            ("watched splits", splits),
            ("gateway pages", reads().filter(|read| read.by_gateway).count()),
            ("compacted cursors", count(|session| session.compacted.is_some())),
            ("backups", count(|session| backup::completed(session).is_some())),
        ])
    }
}

/// Each page of a slot starts where the one before it ended, whatever the cursor says.
fn check_continuity(session: &Session) -> Result<(), String> {
    let slots = session.cursor.slots();
    let samples = (slots.start().get()..=slots.end().get()).step_by(NARROWEST);
    let mut positions: BTreeMap<_, _> =
        samples.filter_map(Slot::new).map(|at| (at, None)).collect();
    for read in &session.reads {
        for (slot, position) in positions.range_mut(read.slots.clone()) {
            if *position != read.after {
                return Err(format!("{slot:?} goes on from {:?} after {position:?}", read.after));
            }
            *position = Some(read.through).filter(|through| *through != UNKNOWN);
        }
    }
    Ok(())
}
