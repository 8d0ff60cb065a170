//! Finds the pages of a slot that no collection owns, after one with unreadable metadata was deleted.
//!
//! An audit lists the collections that have pages, and strikes out each one whose metadata it finds.
//! It takes many steps, between which a rename may move metadata behind its cursor. So it also strikes
//! out the collections of all metadata that is applied meanwhile.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_commands::{FullKey, PAGE, audited_pages, page_prefix, pages_of_collection};
use kvorum_core::{BatchOp, BatchOpKind, Cursor, ScanLimit, Store, Want};

/// The records that one step examines. It reads the metadata among them.
const STEP: ScanLimit = ScanLimit { items: 256, bytes: 64 << 10 };

/// The search that one audit marker asks for.
#[derive(Debug)]
pub(crate) struct Audit {
    marker: FullKey,
    /// The pages from this key on are younger than the marker.
    end: Bytes,
    phase: Phase,
    /// The page prefixes of the collections without a known owner.
    unowned: BTreeSet<Bytes>,
}

#[derive(Debug)]
enum Phase {
    Pages(Cursor),
    Keys(Cursor),
}

/// The result of a step.
pub(crate) enum Progress {
    Continues,
    /// Some other metadata is unreadable. It may be repaired, and then needs its pages.
    Inconclusive,
    /// The pages with these prefixes have no owner, and can never get one.
    Done(BTreeSet<Bytes>),
}

impl Audit {
    /// `None` if the key is no audit marker.
    pub(crate) fn new(marker: FullKey) -> Option<Audit> {
        let end = audited_pages(&marker.2).filter(|_| marker.0.holds_pages())?;
        let phase = Phase::Pages(Cursor::start_of(marker.1));
        Some(Audit { marker, end, phase, unowned: BTreeSet::new() })
    }

    pub(crate) const fn marker(&self) -> &FullKey {
        &self.marker
    }

    /// Notes an effect that is being applied.
    pub(crate) fn record(&mut self, op: &BatchOp<'_>) {
        if let BatchOpKind::Put { header, value, .. } = op.kind
            && header.value_type.has_pages()
            && op.slot == self.marker.1
            && let Some(prefix) = pages_of_collection(value)
        {
            self.unowned.remove(&prefix);
        }
    }

    /// Takes a step. The store must have all recorded effects.
    pub(crate) fn step(&mut self, store: &mut dyn Store) -> Progress {
        let (pages, slot, _) = self.marker;
        match &self.phase {
            Phase::Pages(from) => {
                let page = store.page(pages, from, slot, PAGE, STEP, Want::Header);
                let older = page.items.iter().filter(|(record, _)| record.key < self.end);
                self.unowned.extend(older.filter_map(|(record, _)| page_prefix(&record.key)));
                let next = page.next.filter(|next| next.key < self.end);
                self.phase = next.map_or(Phase::Keys(Cursor::start_of(slot)), Phase::Pages);
            }
            Phase::Keys(from) => {
                let page = store.page(pages.owner(), from, slot, b"", STEP, Want::Header);
                for (record, _) in
                    page.items.iter().filter(|(record, _)| record.value_type.has_pages())
                {
                    let metadata = store.value(pages.owner(), slot, &record.key).ok().flatten();
                    match metadata.and_then(|(_, metadata)| pages_of_collection(&metadata)) {
                        Some(prefix) => self.unowned.remove(&prefix),
                        None => return Progress::Inconclusive,
                    };
                }
                match page.next.filter(|_| !self.unowned.is_empty()) {
                    Some(next) => self.phase = Phase::Keys(next),
                    None => return Progress::Done(std::mem::take(&mut self.unowned)),
                }
            }
        }
        Progress::Continues
    }
}
