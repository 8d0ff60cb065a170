//! FLUSHDB and FLUSHALL. A strong partition takes one range delete. An eventual one takes a quorum
//! scan and a tombstone per key, so that a replica that was down cannot resurrect keys.

use std::sync::Arc;

use kvorum_core::{
    Consistency, Cursor, Error, Executed, KeyspaceId, Layout, Mode, Op, Outcome, PartitionId,
    Reply, SLOTS, ScanLimit, Slot, Verbs, Want, counted,
};

use crate::call::{Call, Handled, Step};
use crate::error::{ErrorReply, layout_unknown, unexpected};
use crate::flush_log;
use crate::queue::{Calls, Finish, Job, Target};
use crate::scan::behind;

/// Partitions that are emptied at the same time.
const LANES: usize = 8;
/// Keys per page, which are deleted at the same time.
const PAGE_KEYS: usize = 64;
/// Bytes of keys per page.
const PAGE_BYTES: usize = 256 << 10;

/// `FLUSHDB [ASYNC | SYNC]`: empties the selected keyspace. Both forms answer when it is done.
pub(crate) fn flushdb(call: &mut Call<'_, '_>) -> Handled {
    let layout = check(call)?;
    if call.client.is_unassigned() {
        call.calls.check_unassigned()?;
    }
    let keyspaces = [call.client.keyspace];
    start(call, "FLUSHDB", layout, &keyspaces)
}

/// `FLUSHALL [ASYNC | SYNC]`: empties the selected keyspace and all that have a database number.
pub(crate) fn flushall(call: &mut Call<'_, '_>) -> Handled {
    let layout = check(call)?;
    let databases = layout
        .keyspaces()
        .iter()
        .filter(|one| one.database.is_some() || one.id == call.client.keyspace);
    let keyspaces: Vec<_> = databases.map(|keyspace| keyspace.id).collect();
    start(call, "FLUSHALL", layout, &keyspaces)
}

/// Checks the options and returns the layout.
fn check(call: &Call<'_, '_>) -> Result<Arc<Layout>, ErrorReply> {
    match call.args_from(1) {
        [] => {}
        [word] if word.is("ASYNC") || word.is("SYNC") => {}
        _ => return Err(ErrorReply::syntax()),
    }
    call.calls.node().layout().ok_or_else(layout_unknown)
}

fn start(
    call: &mut Call<'_, '_>,
    action: &'static str,
    layout: Arc<Layout>,
    keyspaces: &[KeyspaceId],
) -> Handled {
    let whole = |keyspace| Range { keyspace, from: Cursor::start_of(Slot::default()), end: SLOTS };
    let mut flush = Flush {
        layout_version: layout.version(),
        layout,
        write: call.client.write,
        rest: keyspaces.iter().copied().rev().map(whole).collect(),
        lanes: Vec::new(),
        open: 0,
        deleted: 0,
        flushed: 0,
        failure: None,
    };
    for lane in 0..LANES {
        flush.lanes.push(Lane { keyspace: KeyspaceId::DEFAULT, sent: None, open: 0 });
        flush.advance(lane, &mut call.calls);
    }
    if flush.open == 0 {
        return flush.failure.map_or_else(|| call.simple("OK"), Err);
    }
    Ok(Step::Barrier(flush_log::logged(call, action, keyspaces, Box::new(flush))))
}

/// Keys that remain to be deleted.
struct Range {
    keyspace: KeyspaceId,
    from: Cursor,
    /// The first slot after them.
    end: u16,
}

/// Empties one partition after the other.
struct Lane {
    keyspace: KeyspaceId,
    /// The partition that it is emptying, and what is left of it.
    sent: Option<(PartitionId, Range)>,
    /// Deletions of this page without an answer.
    open: usize,
}

/// A flush while it runs.
struct Flush {
    /// The version in which it chose its keyspaces. `layout` follows splits.
    layout_version: u64,
    layout: Arc<Layout>,
    write: Option<Consistency>,
    /// The ranges that no lane has taken, the next one last.
    rest: Vec<Range>,
    lanes: Vec<Lane>,
    open: usize,
    /// Keys of eventual keyspaces that were deleted.
    deleted: u64,
    /// Strong partitions that were emptied.
    flushed: usize,
    failure: Option<ErrorReply>,
}

impl Flush {
    /// Takes the first partition of the next range.
    fn next_partition(&mut self) -> Option<(PartitionId, Range)> {
        loop {
            let Range { keyspace, from, mut end } = self.rest.pop()?;
            let Some(partition) = self.layout.partition_of(keyspace, from.slot) else { continue };
            if let Some(next) =
                behind(&self.layout, keyspace, from.slot).filter(|next| next.slot.get() < end)
            {
                let end = std::mem::replace(&mut end, next.slot.get());
                self.rest.push(Range { keyspace, from: next, end });
            }
            return Some((partition, Range { keyspace, from, end }));
        }
    }

    /// Whether the partition of a lane's scan or flush has been replaced; adopts the new layout.
    fn was_split(&mut self, lane: usize, calls: &Calls<'_, '_>) -> bool {
        let (Some(Lane { sent: Some((partition, range)), open: 0, .. }), Some(layout)) =
            (self.lanes.get(lane), calls.node().layout())
        else {
            return false;
        };
        self.layout = layout;
        self.layout.partition_of(range.keyspace, range.from.slot) != Some(*partition)
    }

    /// Continues a lane's partition, or starts a new one.
    fn advance(&mut self, lane: usize, calls: &mut Calls<'_, '_>) {
        if self.failure.is_some() {
            return;
        }
        self.rest.extend(self.lanes.get_mut(lane).and_then(|own| Some(own.sent.take()?.1)));
        let Some((partition, range)) = self.next_partition() else { return };
        let keyspace = range.keyspace;
        let from = range.from.clone();
        if let Some(own) = self.lanes.get_mut(lane) {
            (own.keyspace, own.sent) = (keyspace, Some((partition, range)));
        }
        if self.is_strong(keyspace) {
            return self.submit(lane, keyspace, Op::Flush { partition }, calls);
        }
        // If the user has lost permissions meanwhile, the scan would skip keys instead of failing.
        let allowed = calls.check(keyspace, |permissions, name| {
            permissions.check_prefix(name, b"", Verbs::SCAN | Verbs::DELETE)
        });
        if let Err(error) = allowed {
            self.failure = Some(ErrorReply::from(error));
            return;
        }
        let limit = ScanLimit { items: PAGE_KEYS, bytes: PAGE_BYTES };
        let op =
            Op::Scan { partition, from, prefix: Default::default(), limit, want: Want::Header };
        self.submit(lane, keyspace, op, calls);
    }

    fn is_strong(&self, keyspace: KeyspaceId) -> bool {
        self.layout.keyspace(keyspace).is_some_and(|keyspace| keyspace.mode == Mode::Strong)
    }

    fn submit(&mut self, lane: usize, keyspace: KeyspaceId, op: Op, calls: &mut Calls<'_, '_>) {
        // The connection's write level is for eventual keyspaces; FLUSHALL also visits strong ones.
        let write = self.write.filter(|_| !self.is_strong(keyspace));
        // The scan must see every key that was written at that level, which ONE would not.
        let level = write.or_else(|| Some(self.layout.keyspace(keyspace)?.write));
        let read = level.map(Consistency::majority);
        let aim = Target { keyspace, layout_version: self.layout_version, read, write };
        calls.submit(aim, op, u32::try_from(lane).unwrap_or(u32::MAX));
        self.open += 1;
    }

    fn page(&mut self, lane: usize, reply: Reply, calls: &mut Calls<'_, '_>) {
        let Reply::Page(items, then) = reply else {
            self.failure.get_or_insert_with(|| unexpected(&reply));
            return;
        };
        let Some(own) = self.lanes.get_mut(lane) else { return };
        let keyspace = own.keyspace;
        own.sent = own
            .sent
            .take()
            .zip(then)
            .map(|((partition, range), from)| (partition, Range { from, ..range }));
        own.open = items.len();
        if items.is_empty() {
            return self.advance(lane, calls);
        }
        for item in items {
            self.submit(lane, keyspace, Op::Delete { key: item.key }, calls);
        }
    }

    fn deleted(&mut self, lane: usize, calls: &mut Calls<'_, '_>) {
        let Some(own) = self.lanes.get_mut(lane) else { return };
        if own.open == 0 {
            self.flushed += 1;
            own.sent = None;
        } else {
            self.deleted += 1;
            own.open -= 1;
        }
        if own.open == 0 {
            self.advance(lane, calls);
        }
    }
}

impl Job for Flush {
    fn answer(&mut self, part: u32, outcome: Outcome<Reply>, calls: &mut Calls<'_, '_>) -> bool {
        self.open -= 1;
        let lane = usize::try_from(part).unwrap_or(usize::MAX);
        match outcome {
            Ok(Reply::Written { .. }) => self.deleted(lane, calls),
            Ok(reply) => self.page(lane, reply, calls),
            Err(error) if error == Error::StaleLayout && self.was_split(lane, calls) => {
                self.advance(lane, calls);
            }
            // An unknown outcome must not hide behind a "nothing was executed".
            Err(error) if error.executed() == Executed::Unknown => {
                self.failure = Some(ErrorReply::from(error));
            }
            Err(error) => {
                self.failure.get_or_insert_with(|| ErrorReply::from(error));
            }
        }
        self.open == 0
    }

    fn reply(self: Box<Self>, finish: &mut Finish<'_>) -> Result<(), ErrorReply> {
        if let Some(ErrorReply { code, text }) = self.failure {
            let done = match (self.flushed, self.deleted) {
                (0, 0) => return Err(ErrorReply { code, text }),
                (0, keys) => format!("{} deleted", counted(keys, "key")),
                (partitions, 0) => format!("{} emptied", counted(partitions, "partition")),
                (partitions, keys) => {
                    format!(
                        "{} emptied and {} deleted",
                        counted(partitions, "partition"),
                        counted(keys, "more key")
                    )
                }
            };
            let text = format!("{done}; one of the others: {text}");
            return Err(ErrorReply { code, text: text.into() });
        }
        finish.out.simple("OK");
        Ok(())
    }
}
