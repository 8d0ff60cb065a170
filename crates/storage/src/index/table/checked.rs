//! Row checksums: an engine adapter that adds them on write and verifies them on read.
//!
//! They cover key and value, so one row cannot be mistaken for another.

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::BufMut;
use kvorum_core::codec::set_u32;

use crate::checksum;
use crate::engine::{Batch, Engine, Fill, Visit, corrupted};

/// How many corrected rows wait to be rewritten. Others are corrected again on their next read.
const MAX_REPAIRS: usize = 256;

/// A row's key and value.
pub(super) type Row = (Vec<u8>, Vec<u8>);

/// Read access to the rows of a table.
pub(super) trait Rows {
    /// See [`Engine::range`].
    fn range(&self, after: &[u8], visit: &mut Visit<'_>) -> io::Result<()>;

    /// The first row after a key.
    fn first(&self, after: &[u8]) -> io::Result<Option<Row>> {
        let mut found = None;
        self.range(after, &mut |key, value| {
            found = Some((key.to_vec(), value.to_vec()));
            ControlFlow::Break(())
        })?;
        Ok(found)
    }
}

/// An engine whose rows have checksums.
pub(super) struct Checked {
    engine: Arc<dyn Engine>,
    /// The keys of corrected rows, each with a lower key from which a scan reaches it.
    repairs: Mutex<BTreeMap<Vec<u8>, Vec<u8>>>,
    corrected: AtomicU64,
}

impl Checked {
    pub(super) fn new(engine: Arc<dyn Engine>) -> Checked {
        Checked { engine, repairs: Mutex::default(), corrected: AtomicU64::new(0) }
    }

    /// The number of rows corrected since the last call. The next transaction rewrites them.
    pub(super) fn take_corrected(&self) -> u64 {
        self.corrected.swap(0, Ordering::Relaxed)
    }

    /// See [`Engine::write`].
    pub(super) fn write(&self, fill: &mut Fill<'_>) -> io::Result<()> {
        self.repair()?;
        self.commit(fill)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.engine.bytes()
    }

    /// The intact rows, through [`Engine::prefetch`].
    pub(super) fn prefetching(&self) -> impl Rows {
        Prefetching(&*self.engine)
    }

    fn repairs(&self) -> MutexGuard<'_, BTreeMap<Vec<u8>, Vec<u8>>> {
        self.repairs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[cold]
    fn correct(&self, after: &[u8], key: &[u8], row: &[u8]) -> Option<Vec<u8>> {
        let seed = seed(key);
        let mut row = row.to_vec();
        if !checksum::correct(seed, &mut row, |row| checksum::ends_with_hash(seed, row)) {
            return None;
        }
        let mut repairs = self.repairs();
        if repairs.len() < MAX_REPAIRS && repairs.insert(key.to_vec(), after.to_vec()).is_none() {
            self.corrected.fetch_add(1, Ordering::Relaxed);
        }
        Some(row)
    }

    /// Rewrites corrected rows. They are read again because a transaction may have replaced them.
    fn repair(&self) -> io::Result<()> {
        let repairs = self.repairs().clone();
        let mut rows = Vec::new();
        for (wanted, after) in &repairs {
            self.range(after, &mut |key, value| {
                if key == wanted {
                    rows.push((wanted, value.to_vec()));
                }
                if key < wanted.as_slice() {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            })?;
        }
        if !rows.is_empty() {
            self.commit(&mut |batch| {
                rows.iter().try_for_each(|(key, value)| batch.put(key, value))
            })?;
        }
        self.repairs().retain(|key, _| !repairs.contains_key(key));
        Ok(())
    }

    fn commit(&self, fill: &mut Fill<'_>) -> io::Result<()> {
        self.engine.write(&mut |batch| fill(&mut Sealing { batch, row: Vec::new() }))
    }
}

impl Rows for Checked {
    fn range(&self, after: &[u8], visit: &mut Visit<'_>) -> io::Result<()> {
        let mut intact = true;
        self.engine.range(after, &mut |key, row| {
            let flow = match open(key, row) {
                Some(value) => Some(visit(key, value)),
                None => {
                    self.correct(after, key, row).and_then(|row| Some(visit(key, open(key, &row)?)))
                }
            };
            intact = flow.is_some();
            flow.unwrap_or(ControlFlow::Break(()))
        })?;
        if intact { Ok(()) } else { Err(corrupted("a row of the index")) }
    }
}

struct Prefetching<'a>(&'a dyn Engine);

impl Rows for Prefetching<'_> {
    fn range(&self, after: &[u8], visit: &mut Visit<'_>) -> io::Result<()> {
        self.0.prefetch(after, &mut |key, row| {
            open(key, row).map_or(ControlFlow::Break(()), |value| visit(key, value))
        })
    }
}

struct Sealing<'a> {
    batch: &'a mut dyn Batch,
    row: Vec<u8>,
}

impl Batch for Sealing<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        let seed = seed(key);
        let row = &mut self.row;
        row.clear();
        row.put_u32_le(0);
        row.put_slice(value);
        row.put_u32_le(checksum::hash(seed, value));
        let sum = checksum::syndrome(seed, row);
        set_u32(row, 0, sum);
        self.batch.put(key, row)
    }

    fn remove(&mut self, key: &[u8]) -> io::Result<()> {
        self.batch.remove(key)
    }
}

fn seed(key: &[u8]) -> u32 {
    crc32c::crc32c(key)
}

/// The value in an intact row.
fn open<'a>(key: &[u8], row: &'a [u8]) -> Option<&'a [u8]> {
    let (sum, rest) = row.split_first_chunk()?;
    if checksum::syndrome(seed(key), row) == 0 {
        return rest.split_last_chunk::<4>().map(|(value, _)| value);
    }
    // Format 1 has no hash, and its checksum takes the key last.
    (crc32c::crc32c_append(crc32c::crc32c(rest), key) == u32::from_le_bytes(*sum)).then_some(rest)
}
