//! A hash table in pages, by linear hashing (Litwin, 1980): it grows and shrinks one bucket at a
//! time, and a lookup reads one page. A small one is packed into the metadata, in insertion order.
//! Once it changes, one that is not tiny *spills* into the page of the first bucket, and stays packed.
//!
//! ```text
//! root: length varint | buckets varint | packed entries, or: seed varint | entry bytes varint
//! ```

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use kvorum_core::codec::{DecodeError, get_bytes, get_varint, put_bytes, put_varint};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::entry::{Cell, Element, Entry, entries, spliced};
use super::pager::Pager;
use super::verify::{Defect, Walk, ensure};
use crate::error::Result;

/// The limits of a packed map. The first is Redis's for a listpack.
const PACKED_ENTRIES: u64 = 128;
const PACKED_BYTES: u64 = 4096;
/// A page of a scan ends at this size, even inside a bucket of large elements.
const SCAN_BYTES: usize = 4 << 20;
/// Marks a cursor into a packed map, whose order changes when it is unpacked.
const PACKED_CURSOR: u64 = 1 << 32;
/// The page number of bucket 0.
pub(super) const FIRST_BUCKET: u64 = 1 << 63;

/// The part of a map that is in the metadata.
#[derive(Default)]
pub(super) struct MapRoot {
    len: u64,
    /// Zero while it is packed.
    buckets: u64,
    /// Empty if it has spilled.
    packed: Bytes,
    is_spilled: bool,
    seed: u64,
    bytes: u64,
}

impl MapRoot {
    pub(super) fn decode(input: &mut Bytes) -> Result<MapRoot, DecodeError> {
        let mut root =
            MapRoot { len: get_varint(input)?, buckets: get_varint(input)?, ..MapRoot::default() };
        if root.is_packed() {
            root.packed = get_bytes(input)?;
            root.is_spilled = root.packed.is_empty() && root.len > 0;
        } else {
            (root.seed, root.bytes) = (get_varint(input)?, get_varint(input)?);
        }
        Ok(root)
    }

    pub(super) fn encode(&self, out: &mut BytesMut) {
        put_varint(out, self.len);
        put_varint(out, self.buckets);
        if self.is_packed() {
            put_bytes(out, &self.packed);
        } else {
            put_varint(out, self.seed);
            put_varint(out, self.bytes);
        }
    }

    pub(super) const fn len(&self) -> u64 {
        self.len
    }

    pub(super) const fn is_packed(&self) -> bool {
        self.buckets == 0
    }

    const fn is_in_metadata(&self) -> bool {
        self.is_packed() && !self.is_spilled
    }

    pub(super) const fn root_bytes(&self) -> usize {
        self.packed.len()
    }

    /// Checks that the buckets hold as many elements as the root counts, each in its place.
    pub(super) fn verify(
        &self,
        walk: &mut Walk<'_>,
        mut visit: impl FnMut(&Element),
    ) -> Result<(), Defect> {
        let mut count = 0;
        for bucket in 0..self.buckets.max(1) {
            let page = if self.is_in_metadata() {
                self.packed.clone()
            } else {
                walk.read(FIRST_BUCKET + bucket)?
            };
            for entry in entries(&page) {
                let element = walk.element(&entry, &page)?;
                ensure(self.bucket(self.hash(&element.key)).0 == bucket)?;
                visit(&element);
                count += 1;
            }
        }
        ensure(count == self.len)
    }

    fn hash(&self, key: &[u8]) -> u32 {
        xxh3_64_with_seed(key, self.seed) as u32
    }

    /// The bucket of a hash, and how many of its low bits select that bucket.
    fn bucket(&self, hash: u32) -> (u64, u32) {
        let Some(level) = self.buckets.checked_ilog2() else { return (0, 0) };
        let round = 1 << level;
        let hash = u64::from(hash);
        let unsplit = hash & (round - 1);
        if unsplit < self.buckets - round {
            (hash & (2 * round - 1), level + 1)
        } else {
            (unsplit, level)
        }
    }
}

/// The map of an open collection.
pub(crate) struct Map<'c, 'e, 'a> {
    root: &'c mut MapRoot,
    pager: Pager<'c, 'e, 'a>,
}

impl<'c, 'e, 'a> Map<'c, 'e, 'a> {
    pub(super) const fn new(root: &'c mut MapRoot, pager: Pager<'c, 'e, 'a>) -> Self {
        Map { root, pager }
    }

    pub(crate) fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>> {
        let (_, page) = self.bucket_of(key)?;
        self.find(&page, key)?.map(|entry| entry.value.load(&page, &mut self.pager)).transpose()
    }

    pub(crate) fn contains(&mut self, key: &[u8]) -> Result<bool> {
        let (_, page) = self.bucket_of(key)?;
        Ok(self.find(&page, key)?.is_some())
    }

    /// Reads the buckets of keys that are about to be looked up. Their misses then overlap, in the CPU's
    /// cache and on the disk.
    pub(crate) fn read_ahead<'k>(&mut self, keys: impl Iterator<Item = &'k Bytes>) -> Result<()> {
        if self.root.is_packed() {
            return Ok(());
        }
        let pages = keys.map(|key| FIRST_BUCKET + self.root.bucket(self.root.hash(key)).0);
        self.pager.read_ahead(pages.collect())
    }

    /// Sets the value of a key. Returns whether the key is new.
    pub(crate) fn insert(&mut self, key: &Bytes, value: &Bytes) -> Result<bool> {
        let (bucket, page) = self.bucket_of(key)?;
        let old = self.find(&page, key)?;
        let inline = self.pager.sizes().inline_map_cell;
        let mut entry = Vec::with_capacity(300);
        match &old {
            Some(old) => {
                old.value.free(&mut self.pager);
                old.key.put(&mut entry);
            }
            None => Cell::store(key, inline, &mut self.pager).put(&mut entry),
        }
        Cell::store(value, inline, &mut self.pager).put(&mut entry);
        let is_new = old.is_none();
        self.root.len += u64::from(is_new);
        self.replace(bucket, &page, old.map_or(page.len()..page.len(), |old| old.span), &entry)?;
        Ok(is_new)
    }

    /// Returns whether the key was there.
    pub(crate) fn remove(&mut self, key: &[u8]) -> Result<bool> {
        let (bucket, page) = self.bucket_of(key)?;
        let Some(old) = self.find(&page, key)? else { return Ok(false) };
        old.free(&mut self.pager);
        self.root.len -= 1;
        self.replace(bucket, &page, old.span, &[])?;
        Ok(true)
    }

    /// Whole buckets from a cursor on, until there are `count` elements, and the next cursor. Zero
    /// is the start and the end. As in Redis, buckets are visited in the order of the reversed
    /// hash, so that resizing between two calls hides no element.
    /// A page also ends at about [`SCAN_BYTES`].
    pub(crate) fn scan(&mut self, cursor: u64, count: u64) -> Result<(Vec<Element>, u64)> {
        let page = self.scan_past_misses(cursor, count)?;
        self.pager.check_misses()?;
        Ok(page)
    }

    fn scan_past_misses(&mut self, cursor: u64, count: u64) -> Result<(Vec<Element>, u64)> {
        let mark = if self.root.is_packed() { PACKED_CURSOR } else { 0 };
        let mut position = if cursor & PACKED_CURSOR == mark { cursor as u32 } else { 0 };
        let mut elements =
            Vec::with_capacity(count.min(self.root.len).min(PACKED_ENTRIES) as usize);
        let mut found = 0;
        let mut bytes = 0;
        let size = |entry: &Entry<'_>| entry.key.len() + entry.value.len();
        loop {
            let (bucket, bits) = self.root.bucket(position.reverse_bits());
            let page = self.read(bucket);
            let page = self.pager.skip_cold(page)?.unwrap_or_else(|| {
                found += (self.root.len / self.root.buckets.max(1)).max(1);
                Bytes::new()
            });
            let page_bytes = entries(&page).map(|entry| size(&entry)).sum::<usize>();
            if page_bytes <= SCAN_BYTES {
                bytes += page_bytes;
                for entry in entries(&page) {
                    let element = entry.load(&page, &mut self.pager);
                    elements.extend(self.pager.skip_cold(element)?);
                    found += 1;
                }
            } else {
                for (rank, entry) in self.ranked(&page, position)? {
                    if rank > position && !elements.is_empty() && bytes + size(&entry) > SCAN_BYTES
                    {
                        return Ok((elements, mark | u64::from(rank)));
                    }
                    (position, bytes) = (rank, bytes + size(&entry));
                    let element = entry.load(&page, &mut self.pager);
                    elements.extend(self.pager.skip_cold(element)?);
                    found += 1;
                }
            }
            position = (position | u32::MAX.unbounded_shr(bits)).wrapping_add(1);
            if position == 0 || found >= count || bytes >= SCAN_BYTES {
                return Ok((elements, position.into()));
            }
        }
    }

    /// The entries of a bucket from a position of a scan on, in its order and each with its position.
    fn ranked<'p>(&mut self, page: &'p [u8], from: u32) -> Result<Vec<(u32, Entry<'p>)>> {
        let mut ranked = Vec::new();
        for entry in entries(page) {
            let hash = entry.key.with(&mut self.pager, |key| self.root.hash(key))?;
            ranked.push((hash.reverse_bits(), entry));
        }
        ranked.retain(|(rank, _)| *rank >= from);
        ranked.sort_by_key(|(rank, _)| *rank);
        Ok(ranked)
    }

    pub(crate) fn all(&mut self) -> Result<Vec<Element>> {
        let (mut all, mut cursor) = self.scan(0, u64::MAX)?;
        while cursor != 0 {
            let (elements, next) = self.scan(cursor, u64::MAX)?;
            all.extend(elements);
            cursor = next;
        }
        Ok(all)
    }

    /// Random elements as SRANDMEMBER picks them: up to `count` different ones, or for a negative
    /// count exactly so many with repetitions.
    pub(crate) fn sample(&mut self, count: i64) -> Result<Vec<Element>> {
        let wanted = count.unsigned_abs();
        let len = self.root.len;
        if len == 0 || count >= 0 && wanted >= len {
            return self.all();
        }
        if count < 0 {
            return (0..wanted).map(|_| self.random()).collect();
        }
        if wanted > len / 8 {
            let mut all = self.all()?;
            let picks = (0..wanted).map(|taken| self.pager.db.random(len - taken) as usize);
            return Ok(picks
                .map_while(|at| (at < all.len()).then(|| all.swap_remove(at)))
                .collect());
        }
        let mut picked = BTreeMap::new();
        while (picked.len() as u64) < wanted {
            let Element { key, value } = self.random()?;
            picked.insert((self.root.hash(&key), key), value);
        }
        Ok(picked.into_iter().map(|((_, key), value)| Element { key, value }).collect())
    }

    /// Rejection sampling over buckets of a nominal capacity, which few exceed.
    fn random(&mut self) -> Result<Element> {
        let len = self.root.len;
        let buckets = self.root.buckets.max(1);
        let capacity = len.min(3 * len / buckets + 8);
        loop {
            let bucket = self.pager.db.random(buckets);
            let page = self.read(bucket)?;
            let index = self.pager.db.random(capacity.max(entries(&page).count() as u64));
            if let Some(entry) = entries(&page).nth(index as usize) {
                self.pager.db.reserve(entry.key.len() + entry.value.len())?;
                return entry.load(&page, &mut self.pager);
            }
        }
    }

    fn bucket_of(&mut self, key: &[u8]) -> Result<(u64, Bytes)> {
        let bucket =
            if self.root.is_packed() { 0 } else { self.root.bucket(self.root.hash(key)).0 };
        Ok((bucket, self.read(bucket)?))
    }

    fn read(&mut self, bucket: u64) -> Result<Bytes> {
        if self.root.is_in_metadata() {
            self.pager.db.work(self.root.packed.len())?;
            return Ok(self.root.packed.clone());
        }
        self.pager.read(FIRST_BUCKET + bucket)
    }

    fn find<'p>(&mut self, page: &'p [u8], key: &[u8]) -> Result<Option<Entry<'p>>> {
        let mut rest = entries(page);
        loop {
            rest.pass_other_keys(key);
            let Some(entry) = rest.next() else { return Ok(None) };
            if entry.key.len() == key.len() && entry.key.with(&mut self.pager, |own| own == key)? {
                return Ok(Some(entry));
            }
        }
    }

    /// Replaces a span of a bucket, and resizes the table.
    fn replace(
        &mut self,
        bucket: u64,
        page: &[u8],
        span: std::ops::Range<usize>,
        with: &[u8],
    ) -> Result<()> {
        let old_bytes = if self.root.is_packed() { page.len() as u64 } else { self.root.bytes };
        self.root.bytes = (old_bytes + with.len() as u64).saturating_sub(span.len() as u64);
        let page = spliced(page, span, with);
        if self.root.is_packed() {
            if self.root.len <= PACKED_ENTRIES && self.root.bytes <= PACKED_BYTES {
                self.write_packed(page);
                return Ok(());
            }
            let seed = self.pager.db.random(1 << 28);
            let MapRoot { len, bytes, .. } = *self.root;
            *self.root = MapRoot { len, buckets: 1, seed, bytes, ..MapRoot::default() };
        }
        self.pager.write(FIRST_BUCKET + bucket, page);
        let bucket_bytes = self.pager.sizes().bucket_for(self.root.bytes / self.root.len.max(1));
        // The target follows the mean entry, so a large table may be far from it. Each change then takes
        // only as many steps as unpacking may need.
        for _ in 0..=2 * PACKED_BYTES / bucket_bytes {
            let capacity = self.root.buckets * bucket_bytes;
            if self.root.bytes > capacity {
                self.split()?;
            } else if self.root.buckets > 1 && self.root.bytes < capacity / 4 {
                self.merge()?;
            } else {
                break;
            }
        }
        Ok(())
    }

    fn write_packed(&mut self, page: Bytes) {
        let limit = self.pager.sizes().root(0);
        let was_spilled = self.root.is_spilled;
        self.root.is_spilled = match was_spilled {
            true => page.len() > limit / 2,
            false => page.len() > limit && self.pager.spills(),
        };
        if self.root.is_spilled {
            self.pager.pages.extend_format();
            self.pager.write(FIRST_BUCKET, page);
            self.root.packed = Bytes::new();
        } else {
            if was_spilled {
                self.pager.write(FIRST_BUCKET, Bytes::new());
            }
            self.root.packed = page;
        }
    }

    fn split(&mut self) -> Result<()> {
        let new = self.root.buckets;
        let old = buddy(new);
        let page = self.read(old)?;
        self.root.buckets += 1;
        let mut stays = Vec::new();
        let mut moves = Vec::new();
        for entry in entries(&page) {
            let hash = entry.key.with(&mut self.pager, |key| self.root.hash(key))?;
            let half = if self.root.bucket(hash).0 == new { &mut moves } else { &mut stays };
            half.extend_from_slice(page.get(entry.span).unwrap_or_default());
        }
        self.pager.write(FIRST_BUCKET + old, stays.into());
        self.pager.write(FIRST_BUCKET + new, moves.into());
        Ok(())
    }

    fn merge(&mut self) -> Result<()> {
        let last = self.root.buckets - 1;
        let merged = [self.read(buddy(last))?, self.read(last)?].concat();
        self.pager.write(FIRST_BUCKET + buddy(last), merged.into());
        self.pager.write(FIRST_BUCKET + last, Bytes::new());
        self.root.buckets = last;
        Ok(())
    }
}

/// The bucket that another one, which is not the first, is split from.
const fn buddy(bucket: u64) -> u64 {
    bucket - (1 << bucket.ilog2())
}
