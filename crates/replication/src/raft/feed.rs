//! Reads of the change feed, which the leader holds until there is a change.

use std::time::Duration;

use kvorum_core::{
    Error, Executed, FeedEntry, FeedPage, FeedRead, Hlc, Mono, Op, Reply, Store, WriteBatch,
    mutated,
};

use crate::Context;
use crate::raft::Mutation;
use crate::raft::history::{History, Unreadable};
use crate::raft::log::Log;
use crate::raft::options::Options;
use crate::raft::read::PendingRead;
use crate::raft::repair::Blocked;
use crate::raft::spanning::joined_until;

/// The size of a page; one entry always fits.
const PAGE_BYTES: usize = 1 << 20;
/// A wait ends this long before the request's deadline, so that the reply still counts.
const REPLY_TIME: Duration = Duration::from_millis(250);

/// The feed reads that may be answered from the applied state.
#[derive(Debug, Default)]
pub(crate) struct FeedReads {
    held: Vec<Held>,
}

#[derive(Debug)]
struct Held {
    pending: PendingRead,
    read: FeedRead,
    /// The end of its wait; `None` once it is due.
    until: Option<Mono>,
}

impl FeedReads {
    /// Holds a feed read, and returns any other. A linearizable one must have its read index applied.
    pub(crate) fn hold(&mut self, pending: PendingRead, now: Mono) -> Option<PendingRead> {
        let Op::Feed(read) = pending.request.op else { return Some(pending) };
        let left = pending.request.deadline.since(now).saturating_sub(REPLY_TIME);
        let wait = read.wait.min(FeedRead::MAX_WAIT).min(left);
        let until = (!wait.is_zero() && read.after.is_some()).then(|| now + wait);
        self.held.push(Held { pending, read, until });
        None
    }

    /// When the next wait ends.
    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.held.iter().filter_map(|held| held.until).min()
    }

    /// Whether no read is due.
    pub(crate) fn is_idle(&self) -> bool {
        self.held.iter().all(|held| held.until.is_some())
    }

    pub(crate) fn end_waits(&mut self, now: Mono) {
        for held in &mut self.held {
            held.until.take_if(|until| *until <= now);
        }
    }

    /// Fails the reads whose deadline is not after `now`.
    pub(crate) fn fail_overdue(&mut self, now: Mono, error: &Error, ctx: &mut Context<'_>) {
        for held in self.held.extract_if(.., |held| held.pending.request.deadline <= now) {
            ctx.out.reply(held.pending.ticket, Err(error.clone()));
        }
    }

    /// Answers the reads that are due or have news. Returns those that met a corrupt record.
    pub(crate) fn serve(
        &mut self,
        history: Option<&History>,
        log: &Log,
        options: &Options,
        ctx: &mut Context<'_>,
    ) -> Vec<Blocked> {
        let mut blocked = Vec::new();
        for held in std::mem::take(&mut self.held) {
            let ticket = held.pending.ticket;
            let page = match history {
                _ if log.state().is_sealed() => Err(Failure::Refused(Error::StaleLayout)),
                Some(history) => read_page(&held, history, log, options, ctx),
                None => Err(Failure::Refused(Error::invalid("this keyspace has no history"))),
            };
            match page {
                Ok(None) => self.held.push(held),
                Ok(Some(page)) => ctx.out.reply(ticket, Ok(Reply::Feed(Box::new(page)))),
                Err(Failure::Refused(error)) => ctx.out.reply(ticket, Err(error)),
                Err(Failure::Unreadable(Unreadable::Lost)) => {
                    ctx.out.reply(ticket, Err(Error::Compacted));
                }
                Err(Failure::Unreadable(Unreadable::Corrupt(value))) => {
                    let request = held.pending.request;
                    blocked.push(Blocked { ticket, request, id: None, key: value.key });
                }
            }
        }
        blocked
    }
}

enum Failure {
    Refused(Error),
    Unreadable(Unreadable),
}

/// The next page; `None` if the read goes on waiting.
fn read_page(
    Held { pending, read, until }: &Held,
    history: &History,
    log: &Log,
    options: &Options,
    ctx: &mut Context<'_>,
) -> Result<Option<FeedPage>, Failure> {
    let state = log.state();
    let offset = log.clock().offset();
    if read.layout_version.is_some_and(|version| version < state.lineage.forced) {
        return Err(Failure::Refused(Error::StaleLayout));
    }
    // After a recovery without cluster time, the history resumes with the first entry that has it.
    // A position from before that entry would be refused as soon as it is used.
    if read.after.is_none() && history.floor(state.clock) > state.clock {
        return Err(Failure::Refused(Error::ClockSkew { executed: Executed::No }));
    }
    let after = read.after.unwrap_or(state.clock);
    // The group that had the slot just after the position.
    let ancestor = state.lineage.ancestors.iter().rfind(|ancestor| ancestor.sealed > after);
    let ancestor = ancestor.filter(|_| !mutated!(options, Mutation::FeedIgnoresSplit));
    let (slots, end) =
        ancestor.map_or((&options.slots, state.clock), |one| (&one.slots, one.sealed));
    let mut page = FeedPage {
        slots: slots.clone(),
        redirect: slots.start() != options.slots.start(),
        entries: Vec::new(),
        through: after,
        complete_at_ms: 0,
    };
    if page.redirect {
        return Ok(Some(page));
    }
    if after < history.floor(state.clock)
        && after != end
        && !mutated!(options, Mutation::IgnoresHistoryFloor)
    {
        return Err(Failure::Refused(Error::Compacted));
    }
    let mut bytes = 0;
    for (stamp, size) in history.after(after).take_while(|(stamp, _)| *stamp <= end) {
        bytes += size;
        if !page.entries.is_empty() && bytes > PAGE_BYTES {
            return Ok(Some(page));
        }
        let mut batch = history.read(stamp, ctx.store).map_err(Failure::Unreadable)?;
        let joined = joined_until(&batch);
        if let Some(last) = joined {
            // The joined parts may be as large as any entry, so they get a page of their own.
            if !page.entries.is_empty() {
                return Ok(Some(page));
            }
            batch = read_joined(history, after, last, ctx.store).map_err(Failure::Unreadable)?;
        }
        let stamp = joined.unwrap_or(stamp);
        let batch = offset.to_cluster_time(batch);
        let time_ms = stamp.wall_ms().saturating_sub(offset.0);
        page.entries.push(FeedEntry { stamp, time_ms, batch });
        page.through = stamp;
        if joined.is_some() {
            return Ok(Some(page));
        }
    }
    // A new leader may not have applied as much as the reader has seen.
    page.through = after.max(end);
    if ancestor.is_none() && read.is_linearizable() {
        page.complete_at_ms = pending.arrived_ms.saturating_sub(offset.0);
    }
    // A reader that has reached a split must learn at once that it has other children to follow.
    let is_at_split = state.lineage.ancestors.iter().any(|one| one.sealed == after) && end > after;
    let waits = page.entries.is_empty() && ancestor.is_none() && !is_at_split && until.is_some();
    Ok((!waits).then_some(page))
}

/// The effects of the records after a position and up to `last`, as one batch.
fn read_joined(
    history: &History,
    after: Hlc,
    last: Hlc,
    store: &mut dyn Store,
) -> Result<WriteBatch, Unreadable> {
    let stamps = history.after(after).take_while(|(stamp, _)| *stamp <= last);
    let parts: Vec<WriteBatch> =
        stamps.map(|(stamp, _)| history.read(stamp, store)).collect::<Result<_, _>>()?;
    Ok(parts.iter().flat_map(WriteBatch::ops).collect())
}
