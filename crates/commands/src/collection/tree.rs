//! A counted B+tree in pages: a sequence with access by position in O(log n). A type that keeps it
//! sorted can also search it by key, which yields ranks.
//!
//! ```text
//! root:        length varint | height varint | entries
//! inner entry: key cell of the child's first element | inline cell: count varint | page varint
//! ```
//!
//! **Invariant:** an inner key is that of a present element, which owns its overflow page.

mod path;

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use kvorum_core::codec::{self, DecodeError, get_bytes, get_varint, put_bytes};

use super::entry::{
    Cell, Element, Entries, Entry, MALFORMED, entries, put_varint, spliced, take_varint,
};
use super::pager::Pager;
use super::unlinked::Unlinked;
use super::verify::{Defect, Walk, ensure};
use crate::error::Result;

/// The elements that [`Tree::visit`] reads at a time.
const VISIT_STEP: u64 = 64;
/// The most elements of a range that get their memory before they are counted against the limits.
const RESERVED_ELEMENTS: u64 = 1024;

/// The part of a tree that is in the metadata.
#[derive(Default)]
pub(super) struct TreeRoot {
    len: u64,
    /// Zero if the root holds the elements.
    height: u64,
    page: Bytes,
    /// What was cut off since the collection was opened.
    pub(super) unlinked: Vec<Unlinked>,
}

impl TreeRoot {
    pub(super) fn decode(input: &mut Bytes) -> Result<TreeRoot, DecodeError> {
        Ok(TreeRoot {
            len: get_varint(input)?,
            height: get_varint(input)?,
            page: get_bytes(input)?,
            unlinked: Vec::new(),
        })
    }

    pub(super) fn encode(&self, out: &mut BytesMut) {
        codec::put_varint(out, self.len);
        codec::put_varint(out, self.height);
        put_bytes(out, &self.page);
    }

    pub(super) const fn len(&self) -> u64 {
        self.len
    }

    pub(super) const fn root_bytes(&self) -> usize {
        self.page.len()
    }

    /// Checks that every subtree holds as many elements as its parent counts.
    pub(super) fn verify(
        &self,
        walk: &mut Walk<'_>,
        mut visit: impl FnMut(&Element),
    ) -> Result<(), Defect> {
        let mut subtrees = vec![(self.page.clone(), self.height, self.len)];
        while let Some((page, height, len)) = subtrees.pop() {
            let mut count = 0;
            for entry in entries(&page) {
                if height == 0 {
                    visit(&walk.element(&entry, &page)?);
                    count += 1;
                } else {
                    let (elements, child) = link(&entry);
                    subtrees.push((walk.read(child)?, height - 1, elements));
                    count = elements.saturating_add(count);
                }
            }
            ensure(count == len)?;
        }
        Ok(())
    }
}

/// A tree of an open collection.
pub(crate) struct Tree<'c, 'e, 'a> {
    root: &'c mut TreeRoot,
    pager: Pager<'c, 'e, 'a>,
}

/// An entry of an inner page.
struct Child<'p> {
    entry: Entry<'p>,
    page: u64,
    /// The positions of its elements within the inner page.
    positions: Range<u64>,
}

impl<'c, 'e, 'a> Tree<'c, 'e, 'a> {
    pub(super) const fn new(root: &'c mut TreeRoot, pager: Pager<'c, 'e, 'a>) -> Self {
        Tree { root, pager }
    }

    pub(crate) const fn len(&self) -> u64 {
        self.root.len
    }

    pub(crate) fn at(&mut self, position: u64) -> Result<Option<Element>> {
        Ok(self.range(position..position.saturating_add(1))?.pop())
    }

    /// The elements at these positions, as far as they exist.
    pub(crate) fn range(&mut self, positions: Range<u64>) -> Result<Vec<Element>> {
        let count = positions.end.min(self.len()).saturating_sub(positions.start);
        if count == 0 {
            return Ok(Vec::new());
        }
        let mut elements = Vec::with_capacity(count.min(RESERVED_ELEMENTS) as usize);
        let root = self.root.page.clone();
        self.each_entry(&root, self.root.height, positions, &mut |pager, leaf, entry| {
            let element = entry.load(leaf, pager);
            elements.extend(pager.skip_cold(element)?);
            Ok(())
        })?;
        self.pager.check_misses()?;
        Ok(elements)
    }

    /// The total length of the keys at these positions. Overflow pages are not read.
    pub(crate) fn key_bytes(&mut self, positions: Range<u64>) -> Result<u64> {
        let mut bytes = 0;
        let root = self.root.page.clone();
        self.each_entry(&root, self.root.height, positions, &mut |_, _, entry| {
            bytes += entry.key.len() as u64;
            Ok(())
        })?;
        self.pager.check_misses()?;
        Ok(bytes)
    }

    /// Passes elements with their positions to `visit`, until it returns false.
    pub(crate) fn visit(
        &mut self,
        mut positions: Range<u64>,
        reverse: bool,
        mut visit: impl FnMut(u64, Element) -> bool,
    ) -> Result<()> {
        positions.end = positions.end.min(self.len());
        let wanted = positions.end.saturating_sub(positions.start);
        while !positions.is_empty() {
            let count = VISIT_STEP.min(positions.end - positions.start);
            let start = if reverse { positions.end - count } else { positions.start };
            let elements = self.range(start..start + count);
            let Some(elements) = self.pager.skip_cold(elements)? else {
                // Read ahead by as much as was visited, so that a long visit restarts seldom.
                let left = positions.end - positions.start;
                let ahead = (wanted - left).min(left);
                let start = if reverse { positions.end - ahead } else { positions.start };
                self.range(start..start + ahead)?;
                return self.pager.check_misses();
            };
            let mut step: Vec<_> = (start..).zip(elements).collect();
            if reverse {
                step.reverse();
                positions.end -= count;
            } else {
                positions.start += count;
            }
            if !step.into_iter().all(|(position, element)| visit(position, element)) {
                break;
            }
        }
        Ok(())
    }

    /// The number of leading elements whose key `is_before`, which must hold for a prefix of them.
    pub(crate) fn partition_point(&mut self, is_before: impl Fn(&[u8]) -> bool) -> Result<u64> {
        Ok(self.seek_key(&is_before)?.0)
    }

    /// The positions between two [partition points](Tree::partition_point).
    pub(crate) fn between(
        &mut self,
        is_before_start: impl Fn(&[u8]) -> bool,
        is_before_end: impl Fn(&[u8]) -> bool,
    ) -> Result<Range<u64>> {
        let (start, path) = self.seek_key(&is_before_start)?;
        // A short range mostly ends in the same leaf.
        let count = path.map(|path| self.count_behind(&path, &is_before_end)).transpose()?;
        Ok(match count.flatten() {
            Some(count) => start..start + count,
            None if start == self.len() => start..start,
            None => start..self.partition_point(is_before_end)?.max(start),
        })
    }

    /// In a sorted tree, the position that a key has or would have, and its value.
    pub(crate) fn find(&mut self, key: &[u8]) -> Result<(u64, Option<Bytes>)> {
        let (position, path) = self.seek_key(&|stored| stored <= key)?;
        if let Some(path) = path
            && let Some(entry) = path.entry()
            && entry.key.with(&mut self.pager, |stored| stored == key)?
        {
            return Ok((position - 1, Some(entry.value.load(path.leaf(), &mut self.pager)?)));
        }
        Ok((position, None))
    }

    /// Inserts an element into a sorted tree that lacks its key.
    pub(crate) fn insert_sorted(&mut self, element: &Element) -> Result<()> {
        let (position, path) = self.seek_key(&|stored| *stored < *element.key)?;
        let inserted = self.encode(std::slice::from_ref(element))?;
        if path.is_some_and(|path| self.edit_leaf(&path.behind(), &inserted, 1)) {
            return Ok(());
        }
        self.rebalancing_splice(position..position, &inserted, 1)
    }

    /// Removes an element from a sorted tree that has its key.
    pub(crate) fn remove_sorted(&mut self, key: &[u8]) -> Result<()> {
        let (end, path) = self.seek_key(&|stored| stored <= key)?;
        let start = end.checked_sub(1).ok_or(MALFORMED)?;
        if path.is_some_and(|path| self.edit_leaf(&path, &[], -1)) {
            return Ok(());
        }
        self.rebalancing_splice(start..end, &[], 0)
    }

    /// Removes and returns the elements at these positions, as far as they exist.
    pub(crate) fn drain(&mut self, positions: Range<u64>) -> Result<Vec<Element>> {
        if positions.end.min(self.len()).checked_sub(positions.start) != Some(1) {
            let elements = self.range(positions.clone())?;
            return self.splice(positions, &[]).map(|()| elements);
        }
        // One descent serves both the read and the change.
        let path = self.seek_position(positions.start)?;
        let element = path.entry().ok_or(MALFORMED)?.load(path.leaf(), &mut self.pager)?;
        if !self.edit_leaf(&path, &[], -1) {
            self.rebalancing_splice(positions.start..positions.start + 1, &[], 0)?;
        }
        Ok(vec![element])
    }

    /// Replaces the elements at these positions; an empty range inserts before its start.
    pub(crate) fn splice(&mut self, positions: Range<u64>, elements: &[Element]) -> Result<()> {
        let end = positions.end.min(self.len());
        let positions = positions.start.min(end)..end;
        let inserted = self.encode(elements)?;
        let removed = end - positions.start;
        if removed <= 1 && elements.len() <= 1 {
            let path = self.seek_position(positions.start)?;
            let path = if removed == 0 { path.before() } else { path };
            if self.edit_leaf(&path, &inserted, elements.len() as i64 - removed.cast_signed()) {
                return Ok(());
            }
        }
        self.rebalancing_splice(positions, &inserted, elements.len() as u64)
    }

    /// The entries of new elements.
    fn encode(&mut self, elements: &[Element]) -> Result<Vec<u8>> {
        let inline = self.pager.sizes().inline_cell;
        let mut encoded = Vec::with_capacity(64);
        for Element { key, value } in elements {
            Cell::store(key, inline, &mut self.pager).put(&mut encoded);
            Cell::store(value, inline, &mut self.pager).put(&mut encoded);
        }
        self.pager.db.work(encoded.len() + self.root.page.len())?;
        Ok(encoded)
    }

    /// Replaces elements by `count` entries, and splits or merges pages as needed.
    fn rebalancing_splice(
        &mut self,
        positions: Range<u64>,
        inserted: &[u8],
        count: u64,
    ) -> Result<()> {
        let removed = positions.end - positions.start;
        let unlinks = removed > self.pager.sizes().unlinked_elements;
        let mut unlinked = unlinks.then(Unlinked::default);
        self.root.len = self.len() - removed + count;
        let root = self.root.page.clone();
        let mut page = self.edit(&root, self.root.height, positions, inserted, &mut unlinked)?;
        self.root.unlinked.extend(unlinked.filter(|unlinked| unlinked.elements > 0));
        while page.len() > self.root_limit(self.root.height) && entries(&page).nth(1).is_some() {
            page = self.distribute(&page, self.root.height, &[]).into();
            self.root.height += 1;
        }
        while self.root.height > 0 && children(&page).nth(1).is_none() {
            let only = children(&page).next().map(|child| child.page);
            let child = only.map_or(Ok(Bytes::new()), |number| self.read(number))?;
            if self.pager.spills() && child.len() > self.root_limit(self.root.height - 1) / 2 {
                break;
            }
            only.inspect(|number| self.pager.write(*number, Bytes::new()));
            page = child;
            self.root.height -= 1;
        }
        self.root.page = page;
        Ok(())
    }

    fn root_limit(&self, height: u64) -> usize {
        let sizes = self.pager.sizes();
        if self.pager.spills() { sizes.root(height) } else { sizes.tree_page }
    }

    fn read(&mut self, number: u64) -> Result<Bytes> {
        Ok(Some(self.pager.read(number)?).filter(|page| !page.is_empty()).ok_or(MALFORMED)?)
    }

    /// Passes the entries at these positions of a subtree to `visit`, with their leaf. Skips cold pages.
    fn each_entry(
        &mut self,
        page: &Bytes,
        height: u64,
        wanted: Range<u64>,
        visit: &mut impl FnMut(&mut Pager<'c, 'e, 'a>, &Bytes, Entry<'_>) -> Result<()>,
    ) -> Result<()> {
        if height == 0 {
            let mut entries = entries(page);
            entries.pass_many(wanted.start as usize);
            for _ in wanted {
                let Some(entry) = entries.next() else { break };
                visit(&mut self.pager, page, entry)?;
            }
            return Ok(());
        }
        for child in children_from(page, wanted.start) {
            if child.positions.start >= wanted.end {
                break;
            }
            let page = self.read(child.page);
            if let Some(page) = self.pager.skip_cold(page)? {
                self.each_entry(&page, height - 1, child.within(&wanted), visit)?;
            }
        }
        Ok(())
    }

    /// The entries of a page after a splice, which may be too many or none. If there is `unlinked`, the
    /// subtrees that are removed whole go there unread.
    fn edit(
        &mut self,
        page: &[u8],
        height: u64,
        removed: Range<u64>,
        mut inserted: &[u8],
        unlinked: &mut Option<Unlinked>,
    ) -> Result<Bytes> {
        if height == 0 {
            let mut span = 0..0;
            for (position, entry) in (0..removed.end).zip(entries(page)) {
                span.end = entry.span.end;
                if position < removed.start {
                    span.start = span.end;
                } else {
                    entry.free(&mut self.pager);
                }
            }
            return Ok(spliced(page, span, inserted));
        }
        let all: Vec<_> = children(page).collect();
        let last = all.len().checked_sub(1).ok_or(MALFORMED)?;
        let mut first = all.partition_point(|child| child.positions.end <= removed.start).min(last);
        let mut end =
            all.partition_point(|child| child.positions.start < removed.end).max(first + 1);
        let mut content = Vec::new();
        let mut reused = Vec::new();
        for child in all.get(first..end).unwrap_or_default() {
            let within = child.within(&removed);
            let len = child.positions.end - child.positions.start;
            if let Some(unlinked) = unlinked.as_mut().filter(|_| inserted.is_empty())
                && within == (0..len)
            {
                unlinked.push(child.page, height - 1, len);
                continue;
            }
            let page = self.read(child.page)?;
            let inserted = std::mem::take(&mut inserted);
            content.extend_from_slice(&self.edit(&page, height - 1, within, inserted, unlinked)?);
            reused.push(child.page);
        }
        if (1..self.pager.sizes().tree_page / 4).contains(&content.len()) {
            if let Some(right) = all.get(end) {
                content.extend_from_slice(&self.read(right.page)?);
                reused.push(right.page);
                end += 1;
            } else if let Some(left) = first.checked_sub(1).and_then(|left| all.get(left)) {
                content.splice(..0, self.read(left.page)?);
                reused.insert(0, left.page);
                first -= 1;
            }
        }
        let old = all.get(first..end).unwrap_or_default();
        let (from, to) = old.first().zip(old.last()).ok_or(MALFORMED)?;
        let new = self.distribute(&content.into(), height - 1, &reused);
        Ok(spliced(page, from.entry.span.start..to.entry.span.end, &new))
    }

    /// Writes entries of a height to pages, reusing or deleting the `old` ones. Returns the inner
    /// entries for them.
    fn distribute(&mut self, content: &Bytes, height: u64, old: &[u64]) -> Vec<u8> {
        let limit = self.pager.sizes().tree_page;
        let pages = if content.len() <= limit { 1 } else { content.len().div_ceil(limit * 3 / 4) };
        let target = content.len() / pages;
        let mut old = old.iter().copied();
        let mut inner = Vec::new();
        let mut first = None;
        let mut count = 0;
        for entry in entries(content) {
            let (key, start) = *first.get_or_insert((entry.key, entry.span.start));
            count += if height == 0 { 1 } else { link(&entry).0 };
            // An inner page has two children, however long their keys are, or the tree grows forever.
            let is_short =
                entry.span.end - start < target || height > 0 && start == entry.span.start;
            if is_short && entry.span.end < content.len() {
                continue;
            }
            let page = content.slice(start..entry.span.end);
            let number = match old.next() {
                Some(number) => {
                    self.pager.write(number, page);
                    number
                }
                None => self.pager.allocate(page),
            };
            key.put(&mut inner);
            put_link(&mut inner, std::mem::take(&mut count), number);
            first = None;
        }
        old.for_each(|number| self.pager.write(number, Bytes::new()));
        inner
    }
}

impl Child<'_> {
    /// The part of a range that lies in this child, counted from its start.
    fn within(&self, range: &Range<u64>) -> Range<u64> {
        let Range { start, end } = self.positions;
        range.start.clamp(start, end) - start..range.end.clamp(start, end) - start
    }
}

fn children(page: &[u8]) -> Children<'_> {
    Children { entries: entries(page), end: 0 }
}

/// The children from the one with this position on.
#[inline]
fn children_from(page: &[u8], position: u64) -> Children<'_> {
    let mut rest = children(page);
    let mut ahead = rest.entries.clone();
    while let Some(end) = ahead.pass().map(|link| rest.end + count_in(link))
        && end <= position
    {
        rest = Children { entries: ahead.clone(), end };
    }
    rest
}

/// The count in the value cell of an inner entry, with which these bytes begin.
#[inline(always)]
fn count_in(link: &[u8]) -> u64 {
    link.get(1..).and_then(|mut rest| take_varint(&mut rest)).unwrap_or(0)
}

struct Children<'p> {
    entries: Entries<'p>,
    end: u64,
}

impl<'p> Iterator for Children<'p> {
    type Item = Child<'p>;

    #[inline(always)]
    fn next(&mut self) -> Option<Child<'p>> {
        let entry = self.entries.next()?;
        let (count, page) = link(&entry);
        self.end += count;
        Some(Child { entry, page, positions: self.end - count..self.end })
    }
}

/// The count and page number in an inner entry. Page 0 does not exist.
#[inline(always)]
pub(super) fn link(entry: &Entry<'_>) -> (u64, u64) {
    let Cell::Inline(mut bytes) = entry.value else { return (0, 0) };
    (take_varint(&mut bytes).unwrap_or(0), take_varint(&mut bytes).unwrap_or(0))
}

/// Appends the value cell of an inner entry.
fn put_link(out: &mut Vec<u8>, count: u64, page: u64) {
    let start = out.len();
    put_varint(out, count);
    put_varint(out, page);
    out.insert(start, 2 * (out.len() - start) as u8);
}
