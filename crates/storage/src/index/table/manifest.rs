//! The manifest: the fingerprints of the head and the leaves that make up the table.
//!
//! It is stored behind the leaves, as a log of added and retired fingerprints and a checksum of the
//! result. The head is among them, so a manifest of another transaction does not fit the head.

use std::io;
use std::ops::ControlFlow;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::checked::Rows;
use super::row::{self, END, MANIFEST_SUM};
use crate::engine::{Batch, corrupted};

/// The bit that marks a stored fingerprint as retired. It is clear in every fingerprint.
const RETIRED: u64 = 1;
/// The fingerprints in a full row, which is then about as long as a leaf.
const PER_ROW: usize = 200;

/// The fingerprints of one state of the table.
#[derive(Default)]
pub(super) struct Manifest {
    /// Sorted. One that two rows share is there twice.
    fingerprints: Vec<u64>,
    /// The number of rows in its log; zero if it is only in memory.
    log_rows: usize,
}

/// What a transaction does to a manifest.
#[derive(Default)]
pub(super) struct Edit {
    pub(super) added: Vec<u64>,
    pub(super) retired: Vec<u64>,
}

/// Identifies one version of a row.
pub(super) fn fingerprint(key: &[u8], value: &[u8]) -> u64 {
    xxh3_64_with_seed(value, xxh3_64(key)) & !RETIRED
}

impl Manifest {
    /// The manifest of a table that stores none.
    pub(super) fn of(mut fingerprints: Vec<u64>) -> Manifest {
        fingerprints.sort_unstable();
        fingerprints.shrink_to_fit();
        Manifest { fingerprints, log_rows: 0 }
    }

    /// Reads the stored manifest.
    ///
    /// # Errors
    /// An engine error, or corruption.
    pub(super) fn read(rows: &dyn Rows) -> io::Result<Manifest> {
        let mut edit = Edit::default();
        let mut log_rows = 0;
        let mut stored_sum = None;
        rows.range(END, &mut |key, value| {
            if key != row::of_manifest(log_rows) {
                stored_sum = value.try_into().ok().filter(|_| key == MANIFEST_SUM);
                return ControlFlow::Break(());
            }
            log_rows += 1;
            for stored in value.as_chunks().0.iter().copied().map(u64::from_le_bytes) {
                let list = if stored & RETIRED == 0 { &mut edit.added } else { &mut edit.retired };
                list.push(stored & !RETIRED);
            }
            ControlFlow::Continue(())
        })?;
        let manifest = Manifest { fingerprints: edit.result(), log_rows };
        if stored_sum != Some(manifest.sum()) {
            return Err(corrupted("the manifest of the index"));
        }
        Ok(manifest)
    }

    pub(super) fn contains(&self, fingerprint: u64) -> bool {
        self.fingerprints.binary_search(&fingerprint).is_ok()
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.fingerprints.is_empty()
    }

    pub(super) const fn is_stored(&self) -> bool {
        self.log_rows > 0
    }

    /// The manifest after an edit, which is stored in the batch.
    ///
    /// # Errors
    /// An engine error.
    pub(super) fn edited(&self, edit: &Edit, batch: &mut dyn Batch) -> io::Result<Manifest> {
        let added = [&self.fingerprints[..], &edit.added].concat();
        let fingerprints = Edit { added, retired: edit.retired.clone() }.result();
        let mut next = Manifest { fingerprints, log_rows: 0 };
        let retired = edit.retired.iter().map(|fingerprint| fingerprint | RETIRED);
        let changes: Vec<u64> = edit.added.iter().copied().chain(retired).collect();
        // A snapshot replaces a log that has grown to twice its size.
        let appends = self.is_stored()
            && self.log_rows + changes.len().div_ceil(PER_ROW)
                <= 2 * next.fingerprints.len().div_ceil(PER_ROW);
        let (first, logged) =
            if appends { (self.log_rows, &changes) } else { (0, &next.fingerprints) };
        let end = first + logged.len().div_ceil(PER_ROW);
        for (number, chunk) in (first..).zip(logged.chunks(PER_ROW)) {
            let value: Vec<u8> = chunk.iter().flat_map(|it| it.to_le_bytes()).collect();
            batch.put(&row::of_manifest(number), &value)?;
        }
        (end..self.log_rows).try_for_each(|number| batch.remove(&row::of_manifest(number)))?;
        batch.put(MANIFEST_SUM, &next.sum())?;
        next.log_rows = end;
        Ok(next)
    }

    fn sum(&self) -> [u8; 8] {
        self.fingerprints.iter().copied().fold(0, u64::wrapping_add).to_le_bytes()
    }
}

impl Edit {
    /// What was added and not retired, sorted.
    fn result(mut self) -> Vec<u64> {
        // The stable sort merges runs, and most of `added` is one.
        self.added.sort();
        self.retired.sort_unstable();
        let mut retired = self.retired.into_iter().peekable();
        self.added.retain(|fingerprint| retired.next_if_eq(fingerprint).is_none());
        self.added.shrink_to_fit();
        self.added
    }
}
