//! One descent to a leaf, and the change of that leaf alone, which is all that most commands need.

use std::ops::Range;

use bytes::Bytes;

use super::{Tree, children_from, count_in, link, put_link};
use crate::collection::entry::{Entry, MALFORMED, entries, spliced};
use crate::error::Result;

/// A search of a page compares every so many keys, and then goes on with the next stride.
const STRIDES: [usize; 3] = [16, 4, 1];

/// The pages from the root to a leaf, and a span of that leaf.
pub(super) struct Path {
    steps: Vec<Step>,
    leaf: Bytes,
    span: Range<usize>,
}

/// An inner page, and the entry that was followed.
struct Step {
    page: Bytes,
    /// The bytes of that entry's value cell.
    link: Range<usize>,
    count: u64,
    child: u64,
}

impl Step {
    fn new(page: &Bytes, entry: &Entry<'_>) -> Step {
        let (count, child) = link(entry);
        let end = entry.span.end;
        Step { page: page.clone(), link: end - entry.value.len() - 1..end, count, child }
    }
}

impl Path {
    pub(super) const fn leaf(&self) -> &Bytes {
        &self.leaf
    }

    /// The entry in its span, unless that is empty.
    pub(super) fn entry(&self) -> Option<Entry<'_>> {
        entries(self.leaf.get(self.span.clone())?).next()
    }

    /// The same with the empty span before its entry.
    pub(super) fn before(self) -> Path {
        Path { span: self.span.start..self.span.start, ..self }
    }

    /// The same with the empty span behind its entry.
    pub(super) fn behind(self) -> Path {
        Path { span: self.span.end..self.span.end, ..self }
    }
}

impl Tree<'_, '_, '_> {
    /// The number of leading elements whose key `is_before`, and the path to the last of them.
    pub(super) fn seek_key(
        &mut self,
        is_before: &impl Fn(&[u8]) -> bool,
    ) -> Result<(u64, Option<Path>)> {
        let mut steps = Vec::with_capacity(4);
        let mut page = self.root.page.clone();
        let mut position = 0;
        for _ in 0..self.root.height {
            let (count, last) = self.last_before(&page, is_before, count_in)?;
            let Some(step) = last.map(|entry| Step::new(&page, &entry)) else {
                return Ok((position, None));
            };
            position += count - step.count;
            page = self.read(step.child)?;
            steps.push(step);
        }
        let (count, last) = self.last_before(&page, is_before, |_| 1)?;
        let span = last.map(|last| last.span);
        Ok((position + count, span.map(|span| Path { steps, leaf: page, span })))
    }

    /// The number of elements behind a path whose key `is_before`, unless they reach the end of its leaf.
    pub(super) fn count_behind(
        &mut self,
        path: &Path,
        is_before: &impl Fn(&[u8]) -> bool,
    ) -> Result<Option<u64>> {
        let rest = path.leaf.get(path.span.end..).unwrap_or_default();
        let (count, last) = self.last_before(rest, is_before, |_| 1)?;
        Ok((last.map_or(0, |last| last.span.end) < rest.len()).then_some(count))
    }

    /// The path to the element at a position, or to the end of the last leaf.
    pub(super) fn seek_position(&mut self, mut position: u64) -> Result<Path> {
        let mut steps = Vec::with_capacity(4);
        let mut page = self.root.page.clone();
        let mut len = self.root.len;
        for _ in 0..self.root.height {
            // At the end of a queue, the counts of the other children need not be read.
            let (entry, start) = if position + 1 >= len {
                entries(&page).last().map(|last| (last.clone(), len.saturating_sub(link(&last).0)))
            } else {
                let child = children_from(&page, position).next();
                child.map(|child| (child.entry, child.positions.start))
            }
            .ok_or(MALFORMED)?;
            let step = Step::new(&page, &entry);
            (position, len) = (position.saturating_sub(start), step.count);
            page = self.read(step.child)?;
            steps.push(step);
        }
        let entry = (position < len).then(|| entries(&page).nth(position as usize)).flatten();
        let span = entry.map_or(page.len()..page.len(), |entry| entry.span);
        Ok(Path { steps, leaf: page, span })
    }

    /// Replaces the span of a path, which adds `added` elements. Returns false, and changes nothing, if a
    /// page would have to be split or merged, or would get another first key.
    pub(super) fn edit_leaf(&mut self, path: &Path, inserted: &[u8], added: i64) -> bool {
        let mut page = spliced(&path.leaf, path.span.clone(), inserted);
        let has_no_keys = path.leaf.first() == Some(&0) && page.first() == Some(&0);
        if path.span.start == 0 && !path.steps.is_empty() && !has_no_keys {
            return false;
        }
        let limit = self.pager.sizes().tree_page;
        let mut old_len = path.leaf.len();
        let mut changed = Vec::with_capacity(path.steps.len());
        let mut link = Vec::new();
        for step in path.steps.iter().rev() {
            if page.len() > limit || page.len() < old_len.min(limit / 4) {
                return false;
            }
            link.clear();
            put_link(&mut link, step.count.saturating_add_signed(added), step.child);
            changed.push((step.child, page));
            page = spliced(&step.page, step.link.clone(), &link);
            old_len = step.page.len();
        }
        if page.len() > self.root_limit(self.root.height) {
            return false;
        }
        if let Some(removed) = path.entry() {
            removed.free(&mut self.pager);
        }
        for (number, page) in changed {
            self.pager.write(number, page);
        }
        self.root.page = page;
        self.root.len = self.root.len.saturating_add_signed(added);
        true
    }

    /// The number of elements under the leading entries of a page whose key `is_before`, and the last of
    /// these entries. Passing an entry costs far less than comparing its key, which may even take a read.
    /// `elements` gets the bytes from an entry's value cell on.
    fn last_before<'p>(
        &mut self,
        page: &'p [u8],
        is_before: &impl Fn(&[u8]) -> bool,
        elements: impl Fn(&[u8]) -> u64,
    ) -> Result<(u64, Option<Entry<'p>>)> {
        let mut count = 0;
        let mut last = None;
        let mut rest = entries(page);
        // At most so many further entries are before it.
        let mut candidates = usize::MAX;
        'search: for stride in STRIDES {
            while candidates > 0 {
                let mut ahead = rest.clone();
                let mut passed = 0;
                let mut sum = 0;
                let mut probe = ahead.clone();
                while passed < stride.min(candidates) {
                    let before = ahead.clone();
                    let Some(value) = ahead.pass() else { break };
                    (passed, sum, probe) = (passed + 1, sum + elements(value), before);
                }
                let Some(entry) = probe.clone().next() else { break 'search };
                if !entry.key.with(&mut self.pager, is_before)? {
                    candidates = passed - 1;
                    break;
                }
                (count, last, rest) = (count + sum, Some(probe), ahead);
                candidates -= passed;
            }
        }
        Ok((count, last.and_then(|mut last| last.next())))
    }
}
