//! Bitmap commands: SETBIT, GETBIT, BITCOUNT and BITPOS.

use std::ops::Range;

use bytes::Bytes;
use kvorum_core::{Action, Frame, Step};

use super::parse::{args, clamped, key, range};
use super::steps::{Planned, Window, output, read_range, step};
use crate::args::{integer, is, parse_integer};
use crate::error::ErrorReply;
use crate::plan::Invocation;

/// redis-server takes no bit of a value of more than 512 MiB.
const MAX_OFFSET: u64 = 512 << 23;

/// `SETBIT key offset bit`
pub(super) fn setbit(call: &Invocation) -> Planned {
    let offset = offset(args(call).at(2), 1)?;
    let on = match parse_integer(args(call).at(3)) {
        Some(0) => false,
        Some(1) => true,
        _ => return Err(ErrorReply::err("bit is not an integer or out of range")),
    };
    step(Step::new(key(call, 1)?, Action::SetBit { offset, on }), output)
}

/// `GETBIT key offset`
pub(super) fn getbit(call: &Invocation) -> Planned {
    let offset = offset(args(call).at(2), 1)?;
    let index = (offset / 8) as usize;
    read_range(call, key(call, 1)?, (index as i64, index as i64), move |window| {
        let byte = window.unwrap_or_default().slice(index..index + 1);
        Ok(Frame::Integer(bit(&byte, offset % 8).into()))
    })
}

/// A bit offset, given in units of so many bits.
pub(super) fn offset(word: &[u8], unit: u64) -> Result<u64, ErrorReply> {
    let offset = parse_integer(word).and_then(|at| u64::try_from(at).ok()?.checked_mul(unit));
    let offset = offset.filter(|&offset| offset < MAX_OFFSET);
    offset.ok_or_else(|| ErrorReply::err("bit offset is not an integer or out of range"))
}

/// Whether a bit is set; those beyond the end are not.
pub(super) fn bit(bytes: &[u8], offset: u64) -> bool {
    let byte = usize::try_from(offset / 8).ok().and_then(|at| bytes.get(at));
    byte.is_some_and(|byte| byte & (0x80 >> (offset % 8)) != 0)
}

/// `BITCOUNT key [start end [BYTE | BIT]]`
pub(super) fn bitcount(call: &Invocation) -> Planned {
    let span = Span::parse(args(call).rest(2))?;
    read_range(call, key(call, 1)?, span.bytes(), move |window| {
        let Some(window) = window else { return Ok(Frame::Integer(0)) };
        let bits = span.bits(window.len, range);
        Ok(Frame::count(bits.map_or(0, |bits| count(&window.bytes, within(&window, &bits)))))
    })
}

/// `BITPOS key bit [start [end [BYTE | BIT]]]`
pub(super) fn bitpos(call: &Invocation) -> Planned {
    let on = match args(call).integer(2)? {
        0 => false,
        1 => true,
        _ => return Err(ErrorReply::err("The bit argument must be 1 or 0.")),
    };
    let span = Span::parse(args(call).rest(3))?;
    let has_end = call.args.len() > 4;
    read_range(call, key(call, 1)?, span.bytes(), move |window| {
        let Some(window) = window else { return Ok(Frame::Integer(-i64::from(on))) };
        // Without an end, the value counts as padded with zeros.
        let found = span.bits(window.len, clamped).and_then(|bits| {
            let found = find(&window.bytes, within(&window, &bits), on);
            found.map(|at| at + 8 * window.offset).or((!on && !has_end).then_some(bits.end))
        });
        Ok(found.map_or(Frame::Integer(-1), Frame::count))
    })
}

/// `[start [end [BYTE | BIT]]]`
struct Span {
    start: i64,
    end: i64,
    /// Bits per index.
    unit: usize,
}

impl Span {
    fn parse(words: &[Bytes]) -> Result<Span, ErrorReply> {
        if words.len() > 3 {
            return Err(ErrorReply::syntax());
        }
        let start = words.first().map_or(Ok(0), |word| integer(word))?;

        let unit = match words.get(2) {
            Some(word) if is(word, "BIT") => 1,
            Some(word) if !is(word, "BYTE") => return Err(ErrorReply::syntax()),
            _ => 8,
        };
        let end = words.get(1).map_or(Ok(-1), |word| integer(word))?;
        Ok(Span { start, end, unit })
    }

    /// The indexes of the first and last byte that it touches.
    const fn bytes(&self) -> (i64, i64) {
        if self.unit == 8 { (self.start, self.end) } else { (self.start >> 3, self.end >> 3) }
    }

    /// The bits that it selects of `len` bytes.
    fn bits(
        &self,
        len: usize,
        select: fn(i64, i64, usize) -> Option<Range<usize>>,
    ) -> Option<Range<usize>> {
        let range = select(self.start, self.end, len * 8 / self.unit)?;
        Some(range.start * self.unit..range.end * self.unit)
    }
}

/// The positions in a window of some bits of the whole string.
const fn within(window: &Window, bits: &Range<usize>) -> Range<usize> {
    bits.start - 8 * window.offset..bits.end - 8 * window.offset
}

/// The first of these bits that is `on`.
fn find(bytes: &[u8], bits: Range<usize>, on: bool) -> Option<usize> {
    let skipped = if on { 0 } else { 0xff };
    let (words, _) = bytes.get(bits.start / 8..).unwrap_or_default().as_chunks::<8>();
    let first = bits.start / 8 + 8 * words.iter().take_while(|word| **word == [skipped; 8]).count();
    let inside = bytes.iter().enumerate().take(bits.end.div_ceil(8)).skip(first);
    let mut offsets =
        inside.filter(|(_, byte)| **byte != skipped).flat_map(|(at, _)| at * 8..at * 8 + 8);
    offsets.find(|at| bits.contains(at) && bit(bytes, *at as u64) == on)
}

/// How many of these bits are set.
fn count(bytes: &[u8], bits: Range<usize>) -> u64 {
    let first = bits.start / 8;
    let behind = bits.end.div_ceil(8);
    let inside = bytes.get(first..behind).unwrap_or_default();
    let (words, rest) = inside.as_chunks::<8>();
    let ones = words.iter().map(|word| u64::from_ne_bytes(*word).count_ones());
    let whole: u64 = ones.chain(rest.iter().map(|byte| byte.count_ones())).map(u64::from).sum();
    let before = inside.first().map_or(0, |byte| byte & !(0xff >> (bits.start % 8)));
    let after =
        inside.last().map_or(0, |byte| byte & ((1_u16 << (behind * 8 - bits.end)) - 1) as u8);
    whole - u64::from(before.count_ones()) - u64::from(after.count_ones())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PageSizes;
    use crate::testing::Client;

    #[test]
    fn setting_a_bit_of_a_short_bitmap_logs_little() {
        let mut client = Client::paging(PageSizes::DEFAULT);
        client.call([&b"SET"[..], b"k", &[0x0f; 12_000]]);
        client.check(&[("SETBIT k 0 1", "0")]);
        client.gathers = true;
        for byte in (1..12_000).step_by(500) {
            client.check(&[(&format!("SETBIT k {} 1", 8 * byte), "0")]);
            assert!(client.apply() < 500);
        }
        client.check(&[("BITCOUNT k", "48025"), ("STRLEN k", "12000")]);
    }

    #[test]
    fn count_and_find_match_naive_scan() {
        let bytes = [0b1010_1010, 0b1111_0000, 0b0000_1111];
        let set = |bit: usize| bytes[bit / 8] & (0x80 >> (bit % 8)) != 0;
        for start in 0..24 {
            for end in start + 1..=24 {
                let expected = (start..end).filter(|&bit| set(bit)).count() as u64;
                assert_eq!(count(&bytes, start..end), expected, "{start}..{end}");
                for on in [false, true] {
                    let expected = (start..end).find(|&bit| set(bit) == on);
                    assert_eq!(find(&bytes, start..end, on), expected, "{start}..{end}");
                }
            }
        }
    }
}
