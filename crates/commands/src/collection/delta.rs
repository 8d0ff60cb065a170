//! The difference between a page and its stored base, as a piece table.
//!
//! ```text
//! copy:    2 * length varint | bytes of the base to skip first, varint
//! literal: 2 * length + 1 varint | bytes
//! ```

use std::ops::Range;

use bytes::Bytes;

use super::entry::{put_varint, take_varint};

/// A shorter copy takes more room than its bytes.
const MIN_COPY: usize = 4;
/// What a record costs in the log beyond its value.
const RECORD_BYTES: usize = 128;

enum Piece<'d> {
    Copy(Range<usize>),
    Literal(&'d [u8]),
}

/// The page that a delta describes; `None` if it does not fit the base.
pub(super) fn apply(base: &[u8], delta: &[u8]) -> Option<Bytes> {
    let mut page = Vec::with_capacity(base.len() + delta.len());
    for piece in pieces(delta) {
        page.extend_from_slice(match piece? {
            Piece::Copy(range) => base.get(range)?,
            Piece::Literal(bytes) => bytes,
        });
    }
    Some(page.into())
}

/// The delta of the page `new`, given that of the page `old`. That is empty if `old` is the base.
pub(super) fn compose(delta: &[u8], old: &[u8], new: &[u8]) -> Vec<u8> {
    let prefix = common_prefix(old, new);
    let suffix = common_suffix(old.split_at(prefix).1, new.split_at(prefix).1);
    let mut out = Vec::with_capacity(delta.len() + 64);
    let mut written = 0;
    let mut base_end = 0;
    for (kept, moved_to) in [(0..prefix, 0), (old.len() - suffix..old.len(), new.len() - suffix)] {
        for (at, source) in copies(delta, old.len()) {
            let start = at.max(kept.start);
            let len = (at + source.len()).min(kept.end).saturating_sub(start);
            if len < MIN_COPY {
                continue;
            }
            let target = start - kept.start + moved_to;
            put_literal(&mut out, new.get(written..target).unwrap_or_default());
            let from = source.start + start - at;
            put_varint(&mut out, 2 * len as u64);
            put_varint(&mut out, (from - base_end) as u64);
            base_end = from + len;
            written = target + len;
        }
    }
    put_literal(&mut out, new.get(written..).unwrap_or_default());
    out
}

/// Whether a delta is cheaper than a new base. Each change logs the whole delta, so if it grows by `g`
/// per change, the average cost is least for a page `p` that is rewritten at a delta of `sqrt(2 g p)`.
pub(super) fn is_worthwhile(len: usize, previous_len: usize, page_len: usize) -> bool {
    let growth = len.saturating_sub(previous_len).max(8);
    len <= page_len / 2 && len * len <= 2 * growth * (page_len + RECORD_BYTES)
}

fn pieces(mut delta: &[u8]) -> impl Iterator<Item = Option<Piece<'_>>> {
    let mut base_end = 0;
    std::iter::from_fn(move || (!delta.is_empty()).then(|| take_piece(&mut delta, &mut base_end)))
}

fn take_piece<'d>(delta: &mut &'d [u8], base_end: &mut usize) -> Option<Piece<'d>> {
    let head = usize::try_from(take_varint(delta)?).ok()?;
    if head % 2 == 1 {
        return delta.split_off(..head / 2).map(Piece::Literal);
    }
    let start = base_end.checked_add(usize::try_from(take_varint(delta)?).ok()?)?;
    *base_end = start.checked_add(head / 2)?;
    Some(Piece::Copy(start..*base_end))
}

/// The ranges of the base that a page has, each with its offset in the page.
fn copies(delta: &[u8], page_len: usize) -> impl Iterator<Item = (usize, Range<usize>)> {
    let whole = delta.is_empty().then_some(Piece::Copy(0..page_len));
    let mut end = 0;
    whole.into_iter().chain(pieces(delta).map_while(|piece| piece)).filter_map(move |piece| {
        let at = end;
        match piece {
            Piece::Copy(range) => {
                end += range.len();
                Some((at, range))
            }
            Piece::Literal(bytes) => {
                end += bytes.len();
                None
            }
        }
    })
}

fn put_literal(out: &mut Vec<u8>, bytes: &[u8]) {
    if !bytes.is_empty() {
        put_varint(out, 2 * bytes.len() as u64 + 1);
        out.extend_from_slice(bytes);
    }
}

fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    let blocks = a.as_chunks::<16>().0.iter().zip(b.as_chunks::<16>().0);
    let equal = 16 * blocks.take_while(|(a, b)| a == b).count();
    equal + a.iter().zip(b).skip(equal).take_while(|(a, b)| a == b).count()
}

fn common_suffix(a: &[u8], b: &[u8]) -> usize {
    let blocks = a.as_rchunks::<16>().1.iter().rev().zip(b.as_rchunks::<16>().1.iter().rev());
    let equal = 16 * blocks.take_while(|(a, b)| a == b).count();
    let bytes = a.iter().rev().skip(equal).zip(b.iter().rev().skip(equal));
    equal + bytes.take_while(|(a, b)| a == b).count()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop, proptest};
    use proptest::sample::Index;

    use super::*;

    #[test]
    fn fixture_describes_its_page() {
        let fixture = b"\x08\0\x05XY\x0a\x01";
        assert_eq!(compose(&[], b"0123456789", b"0123XY56789"), fixture);
        assert_eq!(apply(b"0123456789", fixture).unwrap(), "0123XY56789");
        assert_eq!(apply(b"012345678", fixture), None);
        assert_eq!(apply(b"0123456789", &fixture[..4]), None);
    }

    proptest! {
        #[test]
        fn composed_delta_gives_last_page(
            base in prop::collection::vec(0..3_u8, 1..300),
            edits in prop::collection::vec((any::<Index>(), 0..20_usize, prop::collection::vec(0..3_u8, 1..20)), 1..20),
        ) {
            let mut page = base.clone();
            let mut delta = Vec::new();
            for (at, removed, inserted) in edits {
                let at = at.index(page.len() + 1);
                let mut new = page.clone();
                new.splice(at..page.len().min(at + removed), inserted);
                delta = compose(&delta, &page, &new);
                page = new;
                assert_eq!(apply(&base, &delta).unwrap(), page);
            }
        }
    }
}
