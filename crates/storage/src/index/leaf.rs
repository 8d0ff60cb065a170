//! A leaf of the index: up to 1,024 keys in one array, with a hash table for point lookups.
//!
//! The array is a sorted run followed by a short unsorted tail. A new key is appended, and a removed
//! one leaves a vacant row, so rows move only when the leaf is rebuilt: when it is full or a quarter
//! vacant. A lookup touches one bucket and one row. The size limit also bounds the cost of keys that
//! were chosen to collide.

use xxhash_rust::xxh3::xxh3_64;

use super::{Entry, IndexKey};

/// The low bits of a bucket hold a row number, and the others a tag that is not zero.
const ROW_BITS: u32 = 10;
const MAX_ROWS: usize = 1 << ROW_BITS;
const EMPTY: u16 = 0;

/// The most keys that a leaf is built with, which leaves it room to grow.
pub(crate) const MAX_BUILT: usize = MAX_ROWS / 8 * 7;

const _: () = assert!(size_of::<Row>() == 64, "a row is one cache line");

/// A key, and its entry unless it was removed.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub(super) key: IndexKey,
    entry: Option<Entry>,
}

/// The keys of one range. An empty leaf allocates nothing.
#[derive(Clone, Debug, Default)]
pub(super) struct Leaf {
    rows: Vec<Row>,
    /// Linear probing, with two buckets for each row that fits.
    buckets: Box<[u16]>,
    /// The length of the sorted run.
    sorted: u16,
    vacant: u16,
}

impl Row {
    pub(crate) fn new(key: &[u8], entry: Entry) -> Row {
        Row { key: IndexKey::new(key), entry: Some(entry) }
    }

    /// Whether rows are in strictly ascending order.
    pub(crate) fn are_sorted<'a>(rows: impl Iterator<Item = &'a Row>) -> bool {
        rows.is_sorted_by(|a, b| a.key < b.key)
    }

    /// An empty list for `len` rows, which a leaf can take over without copying.
    pub(crate) fn list(len: usize) -> Vec<Row> {
        Vec::with_capacity(size_class(len))
    }

    /// The entry, after a read of both ends of the row.
    #[inline]
    pub(super) fn touch(&self) -> Option<&Entry> {
        std::hint::black_box(matches!(self.key, IndexKey::Heap(_)));
        self.entry.as_ref()
    }

    pub(super) fn occupied(&self) -> Option<(&IndexKey, &Entry)> {
        Some((&self.key, self.entry.as_ref()?))
    }
}

impl Leaf {
    /// A leaf of at most [`MAX_BUILT`] sorted rows, with room for at least `room` more.
    pub(super) fn new(mut rows: Vec<Row>, room: usize) -> Leaf {
        let capacity = size_class(rows.len() + room);
        rows.shrink_to(capacity);
        rows.reserve_exact(capacity - rows.len());
        let mut buckets = vec![EMPTY; 2 * capacity].into_boxed_slice();
        for (number, row) in rows.iter().enumerate() {
            link(&mut buckets, xxh3_64(row.key.as_slice()), number);
        }
        Leaf { sorted: rows.len() as u16, vacant: 0, rows, buckets }
    }

    /// As [`Leaf::new`], with enough room that rebuilding takes constant time per insertion.
    pub(super) fn growing(rows: Vec<Row>) -> Leaf {
        let room = rows.len() / 8 + 1;
        Leaf::new(rows, room)
    }

    pub(super) fn len(&self) -> usize {
        self.rows.len() - usize::from(self.vacant)
    }

    /// Where its rows lie in memory.
    pub(super) fn address(&self) -> usize {
        self.rows.as_ptr().addr()
    }

    /// Whether a new key needs a rebuild first.
    pub(super) fn is_full(&self) -> bool {
        2 * self.rows.len() >= self.buckets.len()
    }

    /// Whether a rebuild would free enough memory to be worth it.
    pub(super) fn is_sparse(&self) -> bool {
        4 * usize::from(self.vacant) > self.rows.len()
    }

    /// Empties the leaf and returns its occupied rows in order.
    pub(super) fn take_sorted(&mut self) -> Vec<Row> {
        let Leaf { mut rows, sorted, vacant, .. } = std::mem::take(self);
        if usize::from(sorted) < rows.len() {
            let mut tail = rows.split_off(sorted.into());
            tail.sort_unstable_by(|a, b| a.key.cmp(&b.key));
            let mut merged = Vec::with_capacity(size_class((rows.len() + tail.len()) * 9 / 8 + 1));
            let mut run = rows.into_iter();
            for row in tail {
                let before = run.as_slice().iter().take_while(|one| one.key < row.key).count();
                merged.extend(run.by_ref().take(before));
                merged.push(row);
            }
            merged.extend(run);
            rows = merged;
        }
        if vacant > 0 {
            rows.retain(|row| row.entry.is_some());
        }
        rows
    }

    #[inline]
    pub(super) fn get(&self, key: &[u8]) -> Option<&Entry> {
        self.rows.get(self.find(xxh3_64(key), key)?)?.entry.as_ref()
    }

    pub(super) fn get_mut(&mut self, key: &[u8]) -> Option<&mut Entry> {
        let number = self.find(xxh3_64(key), key)?;
        self.rows.get_mut(number)?.entry.as_mut()
    }

    /// The first bucket of a key, not yet loaded.
    #[inline]
    pub(super) fn home(&self, key: &[u8]) -> Option<&u16> {
        self.buckets.get(home(&self.buckets, xxh3_64(key)))
    }

    /// The row that a bucket points to, not yet loaded.
    #[inline]
    pub(super) fn row(&self, bucket: u16) -> Option<&Row> {
        self.rows.get(usize::from(bucket) % MAX_ROWS)
    }

    /// Sets the entry of a key and returns the one it had; `None` if the key is new and the leaf
    /// is full.
    #[inline]
    pub(super) fn insert(&mut self, key: &[u8], entry: Entry) -> Option<Option<Entry>> {
        let hash = xxh3_64(key);
        if let Some(row) = self.find(hash, key).and_then(|number| self.rows.get_mut(number)) {
            let old = row.entry.replace(entry);
            self.vacant -= u16::from(old.is_none());
            return Some(old);
        }
        if self.is_full() {
            return None;
        }
        let row = Row::new(key, entry);
        let extends_run = usize::from(self.sorted) == self.rows.len()
            && self.rows.last().is_none_or(|last| last.key < row.key);
        self.sorted += u16::from(extends_run);
        link(&mut self.buckets, hash, self.rows.len());
        self.rows.push(row);
        Some(None)
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<Entry> {
        let number = self.find(xxh3_64(key), key)?;
        let old = self.rows.get_mut(number)?.entry.take()?;
        self.vacant += 1;
        Some(old)
    }

    /// Removes the keys `from..to` and visits each.
    pub(super) fn remove_range(
        &mut self,
        from: &IndexKey,
        to: &IndexKey,
        removed: &mut impl FnMut(&IndexKey, &Entry),
    ) {
        let (run, tail) = self.rows.split_at_mut(self.sorted.into());
        let first = run.partition_point(|row| row.key < *from);
        let run = run.iter_mut().skip(first).take_while(|row| row.key < *to);
        for row in run.chain(tail.iter_mut().filter(|row| (from..to).contains(&&row.key))) {
            if let Some(entry) = row.entry.take() {
                self.vacant += 1;
                removed(&row.key, &entry);
            }
        }
    }

    /// All entries, in no order.
    pub(super) fn unordered(&self) -> impl Iterator<Item = (&IndexKey, &Entry)> {
        self.rows.iter().filter_map(Row::occupied)
    }

    /// All entries, in no order.
    pub(super) fn unordered_mut(&mut self) -> impl Iterator<Item = (&IndexKey, &mut Entry)> {
        self.rows.iter_mut().filter_map(|row| Some((&row.key, row.entry.as_mut()?)))
    }

    /// The entries from `from` on, and before `to` if there is one, in order.
    pub(super) fn range<'a>(
        &'a self,
        from: &IndexKey,
        to: Option<&IndexKey>,
    ) -> impl Iterator<Item = (&'a IndexKey, &'a Entry)> + use<'a> {
        let (run, tail) = self.rows.split_at(self.sorted.into());
        let is_below_end = |row: &Row| to.is_none_or(|to| row.key < *to);
        let run = run.get(run.partition_point(|row| row.key < *from)..).unwrap_or_default();
        // A scan with a rare prefix finds nothing in most leaves.
        let len =
            run.first().filter(|row| is_below_end(row)).map(|_| run.partition_point(is_below_end));
        let mut run = run.iter().take(len.unwrap_or(0)).peekable();
        let mut tail: Vec<&Row> =
            tail.iter().filter(|row| row.key >= *from && is_below_end(row)).collect();
        tail.sort_unstable_by(|a, b| b.key.cmp(&a.key));
        let merged = std::iter::from_fn(move || {
            run.next_if(|row| tail.last().is_none_or(|other| row.key < other.key))
                .or_else(|| tail.pop())
        });
        merged.filter_map(Row::occupied)
    }

    /// The number of a key's row, which may be vacant.
    #[inline]
    fn find(&self, hash: u64, key: &[u8]) -> Option<usize> {
        let mut at = home(&self.buckets, hash);
        loop {
            let bucket = *self.buckets.get(at).filter(|bucket| **bucket != EMPTY)?;
            if bucket >> ROW_BITS == tag(hash) && self.row(bucket)?.key.as_slice() == key {
                return Some(usize::from(bucket) % MAX_ROWS);
            }
            at = next(&self.buckets, at);
        }
    }
}

/// Points the first empty bucket of a hash to a row.
fn link(buckets: &mut [u16], hash: u64, row: usize) {
    let mut at = home(buckets, hash);
    while let Some(bucket) = buckets.get_mut(at) {
        if *bucket == EMPTY {
            *bucket = tag(hash) << ROW_BITS | row as u16;
            return;
        }
        at = next(buckets, at);
    }
}

const fn home(buckets: &[u16], hash: u64) -> usize {
    (((hash >> 32) * buckets.len() as u64) >> 32) as usize
}

const fn next(buckets: &[u16], at: usize) -> usize {
    if at + 1 == buckets.len() { 0 } else { at + 1 }
}

fn tag(hash: u64) -> u16 {
    (hash as u16 >> ROW_BITS).max(1)
}

/// Rounds up to one of four sizes per doubling, as allocators do.
fn size_class(rows: usize) -> usize {
    rows.next_multiple_of((rows.next_power_of_two() / 8).max(1))
}
