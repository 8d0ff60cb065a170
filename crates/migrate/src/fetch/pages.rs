//! Reads the value of a key, other than a stream, page by page.

use bytes::Bytes;
use kvorum_core::ValueType;
use redis::Cmd;

use crate::error::{Error, Result};
use crate::link::{Reply, Server, command};
use crate::record::{Blob, Hash, Pairs, Score, Value};

/// The most elements that a page asks for.
pub(super) const MAX_COUNT: usize = 1000;
/// The size that pages aim at.
pub(super) const PAGE_BYTES: usize = 1 << 20;

/// How many elements to ask for, adapted to the size of those before.
#[derive(Clone, Copy)]
pub(super) struct Count(pub usize);

impl Count {
    /// For a key whose elements may be large.
    pub(super) const CAUTIOUS: Count = Count(8);

    /// Sends a command for so many elements, or for one if that reply would exceed a limit.
    pub(super) async fn request(
        &mut self,
        server: &mut impl Server,
        command: impl Fn(usize) -> Cmd,
    ) -> Result<Reply> {
        loop {
            let [reply] = server.call([command(self.0)]).await?;
            match reply.ok() {
                Err(Error::Reply { code, .. }) if code == "ERR" && self.0 > 1 => self.0 = 1,
                result => return result,
            }
        }
    }

    pub(super) fn adapt(&mut self, page_bytes: usize) {
        let fitting = self.0.saturating_mul(PAGE_BYTES) / page_bytes.max(1);
        self.0 = fitting.min(self.0.saturating_mul(4)).clamp(1, MAX_COUNT);
    }
}

pub(super) struct Pages<'a> {
    key: &'a Bytes,
    value_type: ValueType,
    /// An index of a list, or the cursor of a scan; nothing after the last page.
    cursor: Option<u64>,
    count: Count,
}

impl<'a> Pages<'a> {
    pub(super) const fn new(key: &'a Bytes, value_type: ValueType, count: Count) -> Pages<'a> {
        Pages { key, value_type, cursor: Some(0), count }
    }

    pub(super) const fn is_done(&self) -> bool {
        self.cursor.is_none()
    }

    /// The next page, which may be empty.
    pub(super) async fn next(&mut self, server: &mut impl Server) -> Result<Option<Value>> {
        if self.is_done() {
            return Ok(None);
        }
        let mut count = self.count;
        let reply = count.request(server, |count| self.command(count)).await?;
        self.count = count;
        self.accept(reply).map(Some)
    }

    /// The command that reads the next page.
    pub(super) fn command(&self, count: usize) -> Cmd {
        let cursor = self.cursor.unwrap_or(0);
        let scan: &[u8] = match self.value_type {
            ValueType::HASH => b"HSCAN",
            ValueType::SET => b"SSCAN",
            ValueType::ZSET => b"ZSCAN",
            ValueType::LIST => {
                let mut range = command(&[b"LRANGE", self.key]);
                range.arg(cursor).arg(cursor + count as u64 - 1);
                return range;
            }
            _ => return command(&[b"GET", self.key]),
        };
        let mut scan = command(&[scan, self.key]);
        scan.arg(cursor).arg("COUNT").arg(count);
        scan
    }

    /// Takes the reply to that command.
    pub(super) fn accept(&mut self, reply: Reply) -> Result<Value> {
        let cursor = self.cursor.take().unwrap_or(0);
        let value = match self.value_type {
            ValueType::STRING if reply.is_nil() => return Err(Error::Changed),
            ValueType::STRING => Value::String(Blob(reply.bytes()?)),
            ValueType::LIST => {
                let elements = blobs(reply)?;
                let len = elements.len();
                self.cursor = (len >= self.count.0).then_some(cursor + len as u64);
                Value::List(elements)
            }
            scanned => {
                let [cursor, elements] = reply.tuple()?;
                self.cursor = Some(cursor.parse()?).filter(|cursor| *cursor != 0);
                match scanned {
                    ValueType::HASH => Value::Hash(Hash::new(fields(elements)?)),
                    ValueType::SET => Value::Set(blobs(elements)?),
                    _ => Value::SortedSet(pairs(elements, |score| score.parse().map(Score))?),
                }
            }
        };
        self.count.adapt(value.size());
        Ok(value)
    }
}

/// The fields of a hash or of a stream entry.
pub(super) fn fields(reply: Reply) -> Result<Pairs<Blob>> {
    pairs(reply, |value| value.bytes().map(Blob))
}

fn pairs<V>(reply: Reply, value: impl Fn(Reply) -> Result<V>) -> Result<Pairs<V>> {
    let pairs = reply.pairs()?.into_iter().map(|(name, reply)| Ok((Blob(name), value(reply)?)));
    pairs.collect::<Result<_>>().map(Pairs)
}

fn blobs(reply: Reply) -> Result<Vec<Blob>> {
    reply.list()?.into_iter().map(|element| element.bytes().map(Blob)).collect()
}
