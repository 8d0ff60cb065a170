//! The chunks and buckets by which the reference systems compare and copy data. They are views of a
//! keyspace, unrelated to kvorum's placement.
//!
//! A part is read in two steps to bound memory: a keys-only scan collects and sorts its keys, then
//! their values are read in batches. Both are ordinary coordinated reads, so without concurrent
//! writes all nodes return the same. Collections, and keys and values that are not UTF-8, do not
//! fit these messages and are omitted.

use bytes::Bytes;
use kvorum_core::{Chunk, Error, Identity, Item, Op, Outcome, Want};
use sha2::{Digest, Sha256};

use super::{Call, Data, Lookup, Scan};

/// How many items a page of the first step has at most.
const PAGE_ITEMS: usize = 1000;
/// How many keys are read at once at most.
const READ_KEYS: usize = 128;
/// Bytes of values after which no more are read at once.
const READ_BYTES: usize = 1 << 20;
/// Bytes of the keys of a part, beyond which it is not read.
const MAX_KEY_BYTES: usize = 64 << 20;
/// Bytes that a key takes in memory beside its own.
const KEY_OVERHEAD: usize = 64;

/// A chunk or bucket of a keyspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// One of the sixteen chunks in which a3.store compares its nodes.
    Chunk(Chunk),
    /// One of the sixteen parts that Cloud-Distributed-DB copies, by its number.
    Sixteenth(u8),
}

impl Part {
    /// The part of Cloud-Distributed-DB with a number.
    ///
    /// # Errors
    /// [`Error::Invalid`] unless it is 0 to 15.
    pub fn sixteenth(id: i32) -> Outcome<Part> {
        let number = u8::try_from(id).ok().filter(|number| *number < 16).map(Part::Sixteenth);
        number.ok_or_else(|| Error::invalid(format!("bucket_id is {id}; buckets are 0 to 15")))
    }

    fn holds(self, key: &[u8]) -> bool {
        match self {
            Part::Chunk(chunk) => Chunk::of(key) == chunk,
            Part::Sixteenth(number) => sixteenth(key) == number,
        }
    }
}

/// The number of the part into which Cloud-Distributed-DB would put a key: its SHA-256 as a
/// number, modulo sixteen.
#[must_use]
pub fn sixteenth(key: &[u8]) -> u8 {
    Sha256::digest(key).last().map_or(0, |byte| byte % 16)
}

/// A UTF-8 key and value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pair {
    /// The key.
    pub key: String,
    /// The value.
    pub value: String,
    /// When it was stored, in milliseconds since 1970, as its version tells.
    pub modified_at: i64,
    /// The tag: the client's own version.
    pub tag: u32,
}

/// The keys of a part, to be read in their order.
#[derive(Debug)]
pub struct PartReader {
    data: Data,
    identity: Identity,
    keys: std::vec::IntoIter<SizedKey>,
}

/// A key and the length of its value, as it was when the keys were gathered.
#[derive(Debug)]
struct SizedKey {
    key: String,
    value_len: usize,
}

impl Data {
    /// Gathers the keys of a part of the keyspace of the reference systems.
    ///
    /// # Errors
    /// Those of a scan; [`Error::Invalid`] if the keys of the part take more than 64 MiB.
    pub async fn part(&self, identity: &Identity, part: Part) -> Outcome<PartReader> {
        let mut scan = Scan {
            keyspace: self.compat_keyspace().to_owned(),
            prefix: Bytes::new(),
            from: None,
            limit: PAGE_ITEMS,
            want: Want::Header,
            consistency: None,
            timeout: None,
        };
        let mut keys = Vec::new();
        let mut bytes = 0;
        loop {
            let page = self.scan(identity, &scan).await?;
            for place in page.items.iter().filter_map(|item| place_in(part, item)) {
                bytes += place.key.len() + KEY_OVERHEAD;
                keys.push(place);
            }
            if bytes > MAX_KEY_BYTES {
                return Err(TOO_LONG);
            }
            scan.from = page.next;
            if scan.from.is_none() {
                break;
            }
        }
        keys.sort_unstable_by(|one, other| one.key.cmp(&other.key));
        Ok(PartReader { data: self.clone(), identity: identity.clone(), keys: keys.into_iter() })
    }
}

/// The refusal of a part whose keys take too much memory.
const TOO_LONG: Error = Error::Invalid(std::borrow::Cow::Borrowed(
    "the keys of this part take more than 64 MiB; read the keyspace with kvorum.v1.Kv/Scan",
));

impl PartReader {
    /// Leaves out the keys before the place `start`, and those after the first `limit` from there.
    #[must_use]
    pub fn between(self, start: usize, limit: usize) -> PartReader {
        let keys: Vec<SizedKey> = self.keys.skip(start).take(limit).collect();
        PartReader { keys: keys.into_iter(), ..self }
    }

    /// The next pairs, sorted by key; nothing at the end. Keys that were deleted or got a value
    /// that is no text meanwhile are left out.
    ///
    /// # Errors
    /// Those of a read.
    pub async fn next(&mut self) -> Outcome<Option<Vec<Pair>>> {
        let mut keys = Vec::new();
        let mut bytes = 0;
        while keys.len() < READ_KEYS && bytes < READ_BYTES {
            let Some(SizedKey { key, value_len }) = self.keys.next() else { break };
            bytes += value_len;
            keys.push(key);
        }
        if keys.is_empty() {
            return Ok(None);
        }
        let keyspace = self.data.compat_keyspace();
        let get = |key: &String| {
            let op = Op::Get { key: Bytes::copy_from_slice(key.as_bytes()), want: Want::Value };
            self.data.request(&self.identity, Call::new(keyspace, op))
        };
        let requests = keys.iter().map(get).collect::<Outcome<_>>()?;
        let replies = self.data.backend.run_all(requests).await;
        let mut pairs = Vec::with_capacity(keys.len());
        for (key, reply) in keys.into_iter().zip(replies) {
            if let Lookup::Found(item) = Lookup::try_from(reply?)? {
                pairs.extend(pair(key, item));
            }
        }
        Ok(Some(pairs))
    }
}

/// The place of an item if its key is a text of this part.
fn place_in(part: Part, item: &Item) -> Option<SizedKey> {
    if !part.holds(&item.key) || item.header.value_type.is_collection() {
        return None;
    }
    // A text of its own: the key of the item keeps a whole page in memory.
    let key = std::str::from_utf8(&item.key).ok()?.to_owned();
    let value_len = usize::try_from(item.header.value_len).unwrap_or(usize::MAX);
    Some(SizedKey { key, value_len })
}

fn pair(key: String, item: Item) -> Option<Pair> {
    if item.header.value_type.is_collection() {
        return None;
    }
    let modified_at = i64::try_from(item.header.version.hlc.wall_ms()).unwrap_or(i64::MAX);
    let tag = item.header.tag;
    let value = String::from_utf8(item.value.into()).ok()?;
    Some(Pair { key, value, modified_at, tag })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As `int(hashlib.sha256(key).hexdigest(), 16) % 16` of Python says.
    #[test]
    fn sixteenths_are_those_of_the_reference_system() {
        assert_eq!([&b""[..], b"a", b"hello"].map(sixteenth), [5, 11, 4]);
        assert_eq!(Part::sixteenth(15), Ok(Part::Sixteenth(15)));
        for id in [-1, 16] {
            assert!(Part::sixteenth(id).unwrap_err().to_string().contains("0 to 15"));
        }
    }
}
