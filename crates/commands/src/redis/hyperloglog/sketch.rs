//! The registers of a HyperLogLog, in Redis's encodings and with Redis's hash function.
//!
//! ```text
//! header: "HYLL" | 0 for dense, 1 for sparse | 3 unused bytes | cached cardinality u64
//! dense:  six bits per register, lowest bit first
//! sparse: runs of registers; lengths and ranks are stored less one
//!         00llllll, or 01llllll llllllll: zeros
//!         1rrrrrll: a rank
//! ```

use crate::error::ErrorReply;

/// The bits of a hash that select a register, and those that determine its rank.
const INDEX_BITS: usize = 14;
const RANK_BITS: usize = 64 - INDEX_BITS;
pub(super) const REGISTERS: usize = 1 << INDEX_BITS;
const HEADER_BYTES: usize = 16;
const DENSE_BYTES: usize = REGISTERS * 6 / 8;
/// Redis's default `hll-sparse-max-bytes`.
const MAX_SPARSE_BYTES: usize = 3000;
const MAX_SPARSE_RANK: u8 = 32;
/// A cached cardinality with the bit that marks it as outdated.
const NO_CARDINALITY: u64 = 1 << 63;
/// The header and the length of a dense sketch that was encoded here.
pub(super) const DENSE_HEADER: [u8; HEADER_BYTES] = *b"HYLL\0\0\0\0\0\0\0\0\0\0\0\x80";
pub(super) const DENSE_LEN: usize = HEADER_BYTES + DENSE_BYTES;

/// The rank that a register must have at least.
#[derive(Clone, Copy)]
pub(super) struct Register {
    index: usize,
    rank: u8,
}

impl Register {
    pub(super) fn of(element: &[u8]) -> Register {
        let hash = murmur_64a(element);
        let rank = (hash >> INDEX_BITS | 1 << RANK_BITS).trailing_zeros() + 1;
        Register { index: hash as usize % REGISTERS, rank: rank as u8 }
    }

    /// The offset of the three bytes that hold it in a dense sketch.
    pub(super) const fn group_offset(self) -> usize {
        HEADER_BYTES + self.index / 4 * 3
    }

    /// Those bytes with its rank, unless they have as high a one.
    pub(super) fn raised(self, group: &[u8; 3]) -> Option<[u8; 3]> {
        let mut ranks = unpack(group);
        *ranks.get_mut(self.index % 4).filter(|old| **old < self.rank)? = self.rank;
        let [a, b, c, d] = ranks;
        Some([a | b << 6, b >> 2 | c << 4, c >> 4 | d << 2])
    }
}

pub(super) enum Sketch {
    /// The indexes and ranks of the registers that are not zero, in order.
    Sparse(Vec<(u16, u8)>),
    Dense(Vec<u8>),
}

impl Default for Sketch {
    fn default() -> Sketch {
        Sketch::Sparse(Vec::new())
    }
}

impl Sketch {
    pub(super) fn decode(value: &[u8]) -> Result<Sketch, ErrorReply> {
        match value.split_at_checked(HEADER_BYTES) {
            Some(([b'H', b'Y', b'L', b'L', 0, ..], body)) if body.len() == DENSE_BYTES => {
                Ok(Sketch::Dense(body.to_vec()))
            }
            Some(([b'H', b'Y', b'L', b'L', 1, ..], body)) => decode_runs(body)
                .map(Sketch::Sparse)
                .ok_or_else(|| ErrorReply::new("INVALIDOBJ", "Corrupted HLL object detected")),
            _ => Err(ErrorReply::new("WRONGTYPE", "Key is not a valid HyperLogLog string value.")),
        }
    }

    pub(super) fn encode(mut self) -> Vec<u8> {
        let with_header = |encoding: u8, body: &[u8]| {
            [b"HYLL", &[encoding, 0, 0, 0], &NO_CARDINALITY.to_le_bytes()[..], body].concat()
        };
        match &self {
            Sketch::Dense(body) => with_header(0, body),
            Sketch::Sparse(registers) => {
                let value = with_header(1, &encode_runs(registers));
                if value.len() <= MAX_SPARSE_BYTES {
                    return value;
                }
                self.promote();
                self.encode()
            }
        }
    }

    /// Returns whether a register has changed.
    pub(super) fn add(&mut self, element: &[u8]) -> bool {
        let Register { index, rank } = Register::of(element);
        self.raise(index, rank)
    }

    pub(super) fn merge(&mut self, other: &Sketch) {
        if matches!(other, Sketch::Dense(_)) {
            self.promote();
        }
        other.for_each(|index, rank| _ = self.raise(index, rank));
    }

    /// The runs of a sparse sketch, as PFDEBUG DECODE prints them.
    pub(super) fn describe_runs(&self) -> Option<String> {
        let Sketch::Sparse(registers) = self else { return None };
        let mut bytes = encode_runs(registers).into_iter();
        let mut runs = Vec::new();
        while let Some(byte) = bytes.next() {
            runs.push(match byte {
                ..0x40 => format!("z:{}", byte + 1),
                0x40..0x80 => format!("Z:{}", u16::from_be_bytes([byte & 0x3f, bytes.next()?]) + 1),
                _ => format!("v:{},{}", (byte >> 2 & 0x1f) + 1, (byte & 3) + 1),
            });
        }
        Some(runs.join(" "))
    }

    /// Makes it dense, and returns whether it was sparse.
    pub(super) fn promote(&mut self) -> bool {
        let is_sparse = matches!(self, Sketch::Sparse(_));
        if is_sparse {
            let sparse = std::mem::replace(self, Sketch::Dense(vec![0; DENSE_BYTES]));
            self.merge(&sparse);
        }
        is_sparse
    }

    /// Visits the registers that are not zero.
    pub(super) fn for_each(&self, mut visit: impl FnMut(usize, u8)) {
        match self {
            Sketch::Sparse(registers) => {
                registers.iter().for_each(|&(index, rank)| visit(index.into(), rank));
            }
            Sketch::Dense(body) => {
                let ranks = body.as_chunks().0.iter().flat_map(unpack);
                ranks
                    .enumerate()
                    .filter(|(_, rank)| *rank > 0)
                    .for_each(|(index, rank)| visit(index, rank));
            }
        }
    }

    /// The improved estimator of Otmar Ertl (2017), which needs no table of biases.
    pub(super) fn estimate(&self) -> u64 {
        let total = REGISTERS as f64;
        let mut histogram = [0.0; 64];
        self.for_each(|_, rank| {
            if let Some(count) = histogram.get_mut(usize::from(rank)) {
                *count += 1.0;
            }
        });
        let zeros = total - histogram.iter().sum::<f64>();
        let saturated = total * tau((total - histogram[RANK_BITS + 1]) / total);
        let sum =
            histogram[1..=RANK_BITS].iter().rfold(saturated, |sum, count| (sum + count) * 0.5);
        let alpha = 0.5 / std::f64::consts::LN_2;
        (alpha * total * total / (sum + total * sigma(zeros / total))).round() as u64
    }

    fn raise(&mut self, index: usize, rank: u8) -> bool {
        if rank > MAX_SPARSE_RANK {
            self.promote();
        }
        match self {
            Sketch::Sparse(registers) => {
                let at = registers.partition_point(|(own, _)| usize::from(*own) < index);
                match registers.get_mut(at).filter(|(own, _)| usize::from(*own) == index) {
                    Some((_, old)) if *old >= rank => return false,
                    Some((_, old)) => *old = rank,
                    None => registers.insert(at, (index as u16, rank)),
                }
            }
            Sketch::Dense(body) => {
                let Some(group) = body.as_chunks_mut().0.get_mut(index / 4) else { return false };
                let Some(raised) = (Register { index, rank }).raised(group) else { return false };
                *group = raised;
            }
        }
        true
    }
}

/// Three bytes hold four dense registers.
fn unpack(&[low, middle, high]: &[u8; 3]) -> [u8; 4] {
    [low, low >> 6 | middle << 2, middle >> 4 | high << 4, high >> 2].map(|bits| bits & 0x3f)
}

/// `None` unless the runs cover exactly all registers.
fn decode_runs(mut runs: &[u8]) -> Option<Vec<(u16, u8)>> {
    let mut registers = Vec::new();
    let mut next = 0;
    while usize::from(next) < REGISTERS {
        let byte = *runs.split_off_first()?;
        next += match byte {
            ..0x40 => u16::from(byte) + 1,
            0x40..0x80 => u16::from_be_bytes([byte & 0x3f, *runs.split_off_first()?]) + 1,
            _ => {
                let len = u16::from(byte & 3) + 1;
                registers.extend((next..next + len).map(|index| (index, (byte >> 2 & 0x1f) + 1)));
                len
            }
        };
    }
    (usize::from(next) == REGISTERS && runs.is_empty()).then_some(registers)
}

fn encode_runs(registers: &[(u16, u8)]) -> Vec<u8> {
    let put_zeros = |out: &mut Vec<u8>, len: u16| match len {
        0 => {}
        1..=64 => out.push(len as u8 - 1),
        _ => out.extend((0x4000 | (len - 1)).to_be_bytes()),
    };
    let mut out = Vec::new();
    let mut next = 0;
    let runs = registers.chunk_by(|one, other| (one.0 + 1, one.1) == *other);
    for run in runs.flat_map(|run| run.chunks(4)) {
        let Some(&(index, rank)) = run.first() else { continue };
        put_zeros(&mut out, index - next);
        out.push(0x80 | (rank - 1) << 2 | (run.len() as u8 - 1));
        next = index + run.len() as u16;
    }
    put_zeros(&mut out, REGISTERS as u16 - next);
    out
}

/// The correction for empty registers: x + the sum of x^(2^k) * 2^(k - 1).
fn sigma(x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    let mut power = x;
    (0..64).fold(x, |sum, k| {
        power *= power;
        sum + power * 2_f64.powi(k)
    })
}

/// The correction for saturated registers: (1 - x - the sum of (1 - x^(2^-k))^2 * 2^-k) / 3.
fn tau(x: f64) -> f64 {
    let mut root = x;
    let sum = (1..64).fold(1.0 - x, |sum, k| {
        root = root.sqrt();
        sum - (1.0 - root).powi(2) * 0.5_f64.powi(k)
    });
    sum / 3.0
}

/// MurmurHash64A with Redis's seed.
fn murmur_64a(bytes: &[u8]) -> u64 {
    let multiply = |word: u64| word.wrapping_mul(0xc6a4_a793_5bd1_e995);
    let fold = |word: u64| word ^ word >> 47;
    let (words, tail) = bytes.as_chunks();
    let mut hash = 0xadc8_3b19 ^ multiply(bytes.len() as u64);
    for word in words {
        hash = multiply(hash ^ multiply(fold(multiply(u64::from_le_bytes(*word)))));
    }
    if !tail.is_empty() {
        hash = multiply(hash ^ tail.iter().rfold(0, |word, byte| word << 8 | u64::from(*byte)));
    }
    fold(multiply(fold(hash)))
}
