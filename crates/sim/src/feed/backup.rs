//! The part of a backup that runs beside its tail: a fuzzy dump, then the positions again.

use kvorum_core::{Cursor, Dump, FeedCursor, FeedRead, Op, Reply, Slot, WriteBatch};

use super::{UNKNOWN, all_slots};

/// A backup in progress.
#[derive(Debug)]
pub(crate) struct Backup {
    pub(crate) dumped: Vec<WriteBatch>,
    /// The positions after the dump, up to which the tail is replayed.
    pub(crate) end: FeedCursor,
    next: Option<Dump>,
}

impl Default for Backup {
    fn default() -> Backup {
        let end = FeedCursor::new(&all_slots(), UNKNOWN);
        Backup { dumped: Vec::new(), end, next: Some(start_of_dump(false)) }
    }
}

impl Backup {
    /// Whether it has everything, given the position of its tail.
    pub(crate) fn is_complete(&self, tail: &FeedCursor) -> bool {
        let is_reached = |slot: &Slot| tail.position(*slot) >= self.end.position(*slot);
        self.next_op().is_none()
            && tail.ranges().chain(self.end.ranges()).all(|(slots, _)| is_reached(slots.start()))
    }

    /// The next request; `None` once only the tail is missing.
    pub(super) fn next_op(&self) -> Option<Op> {
        self.next.clone().map(Op::Dump).or_else(|| {
            let (slots, _) = self.end.ranges().find(|(_, position)| *position == UNKNOWN)?;
            Some(Op::Feed(FeedRead::head(*slots.start())))
        })
    }

    /// Takes the reply to [`Backup::next_op`].
    pub(super) fn take(&mut self, reply: &Reply) {
        match (reply, &self.next) {
            (Reply::Dump(page), &Some(Dump { pages, .. })) => {
                self.dumped.push(page.batch.clone());
                let next = page.next.clone().map(|from| Dump { from, pages });
                self.next = next.or_else(|| (!pages).then(|| start_of_dump(true)));
            }
            (Reply::Feed(page), None) => self.end.advance(&page.slots, page.through),
            _ => {}
        }
    }
}

fn start_of_dump(pages: bool) -> Dump {
    Dump { from: Cursor::start_of(Slot::default()), pages }
}
