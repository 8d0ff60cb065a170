//! One descent to a leaf, and the change of that leaf alone, which is all that most commands need.

use std::ops::Range;

use bytes::Bytes;

use super::{Tree, children, link, put_link};
use crate::collection::entry::{Cell, Entry, MALFORMED, entries, spliced};
use crate::error::Result;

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
            let last = self.last_before(&page, is_before, |entry| position += link(entry).0)?;
            let Some(step) = last.map(|entry| Step::new(&page, &entry)) else {
                return Ok((position, None));
            };
            position -= step.count;
            page = self.read(step.child)?;
            steps.push(step);
        }
        let span = self.last_before(&page, is_before, |_| position += 1)?.map(|last| last.span);
        Ok((position, span.map(|span| Path { steps, leaf: page, span })))
    }

    /// The path to the element at a position, or to the end of the last leaf.
    pub(super) fn seek_position(&mut self, mut position: u64) -> Result<Path> {
        let mut steps = Vec::with_capacity(4);
        let mut page = self.root.page.clone();
        for _ in 0..self.root.height {
            let child = children(&page)
                .find(|child| position < child.positions.end || child.entry.span.end == page.len())
                .ok_or(MALFORMED)?;
            position -= child.positions.start;
            let step = Step::new(&page, &child.entry);
            page = self.read(step.child)?;
            steps.push(step);
        }
        let entry = entries(&page).nth(position as usize);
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

    /// Visits the leading entries of a page whose key `is_before`, and returns the last.
    fn last_before<'p>(
        &mut self,
        page: &'p [u8],
        is_before: &impl Fn(&[u8]) -> bool,
        mut visit: impl FnMut(&Entry<'p>),
    ) -> Result<Option<Entry<'p>>> {
        let mut last = None;
        let mut rest = entries(page);
        while let Some(entry) = rest.next() {
            let Cell::Inline(key) = entry.key else {
                // Each such key costs a read, so the rest is searched by halves.
                let mut rest: Vec<_> = std::iter::once(entry).chain(rest).collect();
                rest.truncate(self.bisect(&rest, is_before)?);
                rest.iter().for_each(visit);
                return Ok(rest.pop().or(last));
            };
            if !is_before(key) {
                break;
            }
            visit(&entry);
            last = Some(entry);
        }
        Ok(last)
    }

    fn bisect(
        &mut self,
        entries: &[Entry<'_>],
        is_before: &impl Fn(&[u8]) -> bool,
    ) -> Result<usize> {
        let mut failure = None;
        let point = entries.partition_point(|entry| {
            entry.key.with(&mut self.pager, is_before).unwrap_or_else(|fault| {
                failure = Some(fault);
                false
            })
        });
        failure.map_or(Ok(point), Err)
    }
}
