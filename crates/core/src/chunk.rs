//! The sixteen chunks by which a3.store compares nodes: a logical grouping of keys, unrelated to
//! placement.

use crate::{Error, Outcome};

/// One of the sixteen chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Chunk(u8);

impl Chunk {
    /// How many there are.
    pub const COUNT: u8 = 16;

    /// The chunk with a number.
    ///
    /// # Errors
    /// [`Error::Invalid`] unless it is 0 to 15.
    pub fn new(id: i32) -> Outcome<Chunk> {
        let chunk = u8::try_from(id).ok().filter(|id| *id < Chunk::COUNT).map(Chunk);
        chunk.ok_or_else(|| Error::invalid(format!("chunk_id is {id}; chunks are 0 to 15")))
    }

    /// The chunk of a key: its CRC-32 (ISO-HDLC, as in zlib) modulo sixteen.
    #[must_use]
    pub fn of(key: &[u8]) -> Chunk {
        Chunk(crc32(key) as u8 % Chunk::COUNT)
    }

    /// Its number, 0 to 15.
    #[must_use]
    pub const fn number(self) -> u8 {
        self.0
    }
}

/// Key counts per chunk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChunkCounts([u32; Chunk::COUNT as usize]);

impl ChunkCounts {
    /// Counts so many keys more of a chunk. Tells whether there were none of it before.
    pub fn add(&mut self, chunk: Chunk, keys: u32) -> bool {
        let Some(count) = self.0.get_mut(usize::from(chunk.0)) else { return false };
        let before = std::mem::replace(count, count.saturating_add(keys));
        before == 0
    }

    /// All chunks with their counts, in order.
    pub fn iter(&self) -> impl Iterator<Item = (Chunk, u32)> {
        (0..).map(Chunk).zip(self.0)
    }
}

const CRC32_TABLE: [u32; 256] = crc32_table();

// Constant evaluation: an index out of range would not compile.
#[allow(clippy::indexing_slicing)]
const fn crc32_table() -> [u32; 256] {
    let mut table = [0u32; 256];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = byte as u32;
        let mut bit = 0;
        while bit < 8 {
            crc = if crc & 1 != 0 { (crc >> 1) ^ 0xedb8_8320 } else { crc >> 1 };
            bit += 1;
        }
        table[byte] = crc;
        byte += 1;
    }
    table
}

// The index is one byte and the table has 256 entries.
#[allow(clippy::indexing_slicing)]
fn crc32(bytes: &[u8]) -> u32 {
    !bytes
        .iter()
        .fold(!0, |crc: u32, &byte| (crc >> 8) ^ CRC32_TABLE[usize::from(crc as u8 ^ byte)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_crc_matches_the_published_check_value() {
        assert_eq!(crc32(b"123456789"), 0xcbf4_3926);
    }

    /// As `zlib.crc32(key) % 16` of Python says.
    #[test]
    fn chunks_are_those_of_the_reference_system() {
        let chunks = ["", "k", "key-1", "user:42", "größe"].map(|key| Chunk::of(key.as_bytes()).0);
        assert_eq!(chunks, [0, 13, 10, 6, 9]);
    }

    #[test]
    fn a_number_that_no_chunk_has_is_refused() {
        assert_eq!(Chunk::new(15), Ok(Chunk(15)));
        for id in [-1, 16, i32::MIN, i32::MAX] {
            assert!(Chunk::new(id).unwrap_err().to_string().contains("0 to 15"));
        }
    }

    #[test]
    fn keys_are_counted_by_chunk() {
        let mut counts = ChunkCounts::default();
        assert!(counts.add(Chunk(15), 2));
        assert!(!counts.add(Chunk(15), 1));
        let counted: Vec<(Chunk, u32)> = counts.iter().filter(|(_, keys)| *keys > 0).collect();
        assert_eq!(counted, [(Chunk(15), 3)]);
        assert_eq!(counts.iter().count(), 16);
    }
}
