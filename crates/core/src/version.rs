//! Versions: the total order of all mutations of a key.
//!
//! A version is a hybrid logical clock reading (Kulkarni et al., "Logical Physical Clocks", 2014)
//! and the writer that stamped it. Two mutations never share a version, because a writer stamps
//! strictly increasing readings and its start number is new (and durable) at every start.

use std::fmt;
use std::str::FromStr;

use crate::NodeId;

/// Milliseconds from 1970-01-01 to 2020-01-01 UTC, the epoch of [`Hlc`].
const EPOCH_MS: u64 = 1_577_836_800_000;
const COUNTER_BITS: u32 = 16;
/// The upper bits of the counter, which hold the mark of a recovery epoch.
const MARK_MASK: u64 = 0xfc00;
/// The first bit of every mark. A plain counter gets there only after 32,768 readings in 1 ms.
const MARKED: u64 = 0x8000;
/// A marked counter carries here. The readings above are left to log entries without a stamp of
/// their own, which add one to the previous entry's.
const MARKED_COUNTER_LIMIT: u64 = 0x200;

/// A hybrid logical clock reading: 48 bits of milliseconds since 2020-01-01 UTC, then a 16-bit
/// counter that carries into the milliseconds when it overflows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Hlc(pub u64);

impl Hlc {
    /// The number of marks: recovery epochs that differ by this much have the same one.
    pub const MARKS: u64 = 32;

    /// The first reading of the wall-clock millisecond `wall_ms` (since 1970).
    #[must_use]
    pub const fn from_wall_ms(wall_ms: u64) -> Hlc {
        Hlc(wall_ms.saturating_sub(EPOCH_MS) << COUNTER_BITS)
    }

    /// The wall-clock millisecond (since 1970) this reading lies in.
    #[must_use]
    pub const fn wall_ms(self) -> u64 {
        (self.0 >> COUNTER_BITS) + EPOCH_MS
    }

    /// The next reading.
    #[must_use]
    pub const fn next(self) -> Hlc {
        Hlc(self.0.saturating_add(1))
    }

    /// The first reading from this one on that has the mark of a recovery epoch. It differs from
    /// the stamps that the recovery lost, whatever their time. Epoch 0 has no mark.
    #[must_use]
    pub fn with_mark(self, epoch: u64) -> Hlc {
        if epoch == 0 {
            return self;
        }
        let first = (self.0 >> COUNTER_BITS << COUNTER_BITS) | mark(epoch);
        if self.0 < first + MARKED_COUNTER_LIMIT {
            Hlc(self.0.max(first))
        } else {
            Hlc(first.saturating_add(1 << COUNTER_BITS))
        }
    }

    /// Whether a partition that knows this recovery epoch may have stamped the reading.
    #[must_use]
    pub const fn has_mark(self, epoch: u64) -> bool {
        epoch == 0 || self.0 & MARK_MASK == mark(epoch)
    }
}

/// The counter bits of a recovery epoch.
const fn mark(epoch: u64) -> u64 {
    MARKED | ((epoch % Hlc::MARKS) << MARK_MASK.trailing_zeros())
}

/// The origin of a version: a node's short id (20 bits) and its start number (12 bits).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Writer(pub u32);

impl Writer {
    /// The number of start numbers; after the last the count begins again at zero.
    pub const STARTS: u32 = 1 << 12;

    /// The writer for node `node` in its start number `start` (taken modulo [`Writer::STARTS`]).
    #[must_use]
    pub const fn new(node: NodeId, start: u32) -> Writer {
        Writer((node.get() << 12) | (start % Self::STARTS))
    }

    /// Its node, unless it is the default.
    #[must_use]
    pub const fn node(self) -> Option<NodeId> {
        NodeId::new(self.0 >> 12)
    }

    /// The start number, below [`Writer::STARTS`].
    #[must_use]
    pub const fn start(self) -> u32 {
        self.0 % Self::STARTS
    }
}

/// The version of a record; larger wins, everywhere and for ever.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version {
    /// When, by the writer's hybrid clock.
    pub hlc: Hlc,
    /// By whom.
    pub writer: Writer,
}

impl Version {
    /// Encoded length in bytes.
    pub const LEN: usize = 12;
}

/// Sixteen and eight hexadecimal digits with a dash between: sorts like the version itself.
impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Every reply has one. Written in pieces, its string would grow twice.
        let mut text = [b'-'; 25];
        let mut bits = u128::from(self.hlc.0) << 32 | u128::from(self.writer.0);
        for (_, place) in text.iter_mut().enumerate().rev().filter(|(at, _)| *at != 16) {
            let digit = (bits & 0xf) as u8;
            *place = if digit < 10 { b'0' + digit } else { b'a' + digit - 10 };
            bits >>= 4;
        }
        f.write_str(str::from_utf8(&text).map_err(|_| fmt::Error)?)
    }
}

/// Reads what [`Display`](fmt::Display) wrote.
impl FromStr for Version {
    type Err = InvalidVersion;

    fn from_str(text: &str) -> Result<Version, InvalidVersion> {
        let (hlc, writer) = text.split_once('-').ok_or(InvalidVersion)?;
        if hlc.len() != 16 || writer.len() != 8 {
            return Err(InvalidVersion);
        }
        let hlc = u64::from_str_radix(hlc, 16).map_err(|_| InvalidVersion)?;
        let writer = u32::from_str_radix(writer, 16).map_err(|_| InvalidVersion)?;
        Ok(Version { hlc: Hlc(hlc), writer: Writer(writer) })
    }
}

/// A version parse error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a version is 16 hexadecimal digits, a dash and 8 hexadecimal digits")]
pub struct InvalidVersion;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_form_round_trips_and_preserves_order() {
        let older = Version { hlc: Hlc::from_wall_ms(1_700_000_000_000), writer: Writer(7) };
        let newer = Version { hlc: older.hlc.next(), writer: Writer(1) };
        assert!(older < newer);
        assert!(older.to_string() < newer.to_string());
        assert_eq!(newer.to_string().parse(), Ok(newer));
        assert_eq!("+00000000000001-00000000".parse::<Version>(), Err(InvalidVersion));
    }

    #[test]
    fn marked_readings_increase_and_belong_to_one_epoch() {
        let start = Hlc::from_wall_ms(1_700_000_000_000);
        assert_eq!(start.with_mark(0), start);
        for epoch in 1..70 {
            let mut previous = start.with_mark(epoch - 1);
            assert!(!previous.has_mark(epoch));
            for _ in 0..2000 {
                let stamp = previous.next().with_mark(epoch);
                assert!(stamp > previous);
                assert!(stamp.has_mark(epoch) && !stamp.has_mark(epoch + 1));
                assert!(Hlc(stamp.0 + 500).has_mark(epoch));
                previous = stamp;
            }
            assert!(previous.wall_ms() <= start.wall_ms() + 4);
        }
    }

    #[test]
    fn a_reading_keeps_its_millisecond() {
        assert_eq!(Hlc::from_wall_ms(1_700_000_000_123).wall_ms(), 1_700_000_000_123);
    }
}
