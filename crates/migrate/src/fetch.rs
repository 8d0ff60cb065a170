//! Reads keys over RESP from a live server: small ones in pipelines, large ones page by page.

mod pages;
mod stream;

use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use kvorum_core::ValueType;
use kvorum_core::limits::HARD_MAX_STRONG_VALUE;
use kvorum_rdb::EXPIRING_SET;
use redis::Cmd;

use crate::cluster::Clock;
use crate::error::{Error, Result};
use crate::link::{Reply, Server, command};
use crate::record::{Record, Value};
use crate::sink::Sink;

use pages::{Count, MAX_COUNT, PAGE_BYTES, Pages};

/// The expected size of the replies to one pipeline.
const PIPELINE_BYTES: usize = 4 << 20;
/// The size assumed where `MEMORY USAGE` is not available.
const ASSUMED_BYTES: usize = 64 << 10;
/// How often a key that changes is read.
const ATTEMPTS: usize = 4;
/// A list up to this size that changes between pages is read in one command.
const MAX_WHOLE_LIST_BYTES: usize = 64 << 20;

pub(crate) struct Fetcher<S> {
    pub server: S,
    pub clock: Clock,
    /// The server has `PEXPIRETIME` and its clock agrees with `clock`. Otherwise remaining TTLs are
    /// copied.
    pub absolute_expiry: bool,
    /// Its hashes may have fields with a TTL.
    pub field_ttls: bool,
    /// Its sets may have members with a TTL.
    pub member_ttls: bool,
}

impl<S: Server> Fetcher<S> {
    /// Pushes these keys into a sink, or reports why not.
    pub(crate) async fn copy(&mut self, keys: &[Bytes], sink: &mut impl Sink) -> Result<()> {
        let probes: Vec<Cmd> = keys.iter().flat_map(|key| probe(key)).collect();
        let mut replies = self.server.pipeline(&probes).await?.into_iter();
        let mut small = Vec::new();
        let mut bytes = 0;
        for key in keys {
            let name = next(&mut replies);
            let size = next(&mut replies);
            let size = size.parse().unwrap_or(ASSUMED_BYTES);
            match name.bytes().ok().and_then(|name| ValueType::named(&name)) {
                Some(value_type) if value_type != ValueType::STREAM && size <= PAGE_BYTES => {
                    small.push((key, value_type));
                    bytes += size;
                }
                _ => self.copy_alone(key, sink).await?,
            }
            if bytes >= PIPELINE_BYTES {
                self.copy_small(&std::mem::take(&mut small), sink).await?;
                bytes = 0;
            }
        }
        self.copy_small(&small, sink).await
    }

    /// Reads one page of each key. Those that have more, or anything unusual, are then read alone.
    async fn copy_small(
        &mut self,
        keys: &[(&Bytes, ValueType)],
        sink: &mut impl Sink,
    ) -> Result<()> {
        let pages = |&(key, value_type)| Pages::new(key, value_type, Count(MAX_COUNT));
        let reads = keys.iter().flat_map(|one| [pages(one).command(MAX_COUNT), self.expiry(one.0)]);
        let reads = reads.collect::<Vec<_>>();
        let sent_ms = self.clock.now_ms();
        let mut replies = self.server.pipeline(&reads).await?.into_iter();
        let mut records = Vec::new();
        let mut others = Vec::new();
        for one in keys {
            let mut pages = pages(one);
            match (pages.accept(next(&mut replies)), self.expires_at(next(&mut replies), sent_ms)) {
                (Ok(value), Ok(expiry)) if pages.is_done() && !value.is_void() => {
                    records.push(Record::last(one.0, value, expiry));
                }
                _ => others.push(one.0),
            }
        }
        let checks: Vec<_> =
            records.iter().map(|one| self.field_check(&one.key, &one.value)).collect();
        let commands: Vec<Cmd> = checks.iter().flatten().cloned().collect();
        let sent_ms = self.clock.now_ms();
        let mut replies = self.server.pipeline(&commands).await?.into_iter();
        for (mut record, check) in records.into_iter().zip(checks) {
            if check.is_some()
                && self.add_field_expiries(&mut record.value, next(&mut replies), sent_ms).is_err()
            {
                self.copy_alone(&record.key, sink).await?;
            } else {
                sink.push(record).await?;
            }
        }
        for key in others {
            self.copy_alone(key, sink).await?;
        }
        Ok(())
    }

    async fn copy_alone(&mut self, key: &Bytes, sink: &mut impl Sink) -> Result<()> {
        let mut list_count = Count::CAUTIOUS;
        let mut attempts = 0;
        while let Err(error) = self.attempt(key, &mut list_count, sink).await {
            sink.abandon().await;
            attempts += 1;
            if !error.concerns_one_key() {
                return Err(error);
            }
            if !error.is_change() || attempts == ATTEMPTS {
                sink.skip(key, &error.to_string());
                break;
            }
        }
        Ok(())
    }

    async fn attempt(
        &mut self,
        key: &Bytes,
        list_count: &mut Count,
        sink: &mut impl Sink,
    ) -> Result<()> {
        let [name, size] = self.server.call(probe(key)).await?;
        let name = name.bytes()?;
        let last = match ValueType::named(&name) {
            None if name == "none" => {
                sink.expired();
                None
            }
            None => return Err(Error::unknown_type(&String::from_utf8_lossy(&name))),
            // Redis may allocate twice the length of a string.
            Some(ValueType::STRING) if size.parse().unwrap_or(0) > 2 * HARD_MAX_STRONG_VALUE => {
                return Err(Error::Key(format!("its value exceeds {HARD_MAX_STRONG_VALUE} bytes")));
            }
            Some(ValueType::STREAM) => {
                stream::copy(&mut self.server, self.clock, key, sink).await?
            }
            Some(value_type) => self.copy_pages(key, value_type, list_count, sink).await?,
        };
        let Some(value) = last else { return Ok(()) };
        // A key that is deleted between pages only seems to end there.
        let check = [command(&[b"TYPE", key]), self.expiry(key)];
        let sent_ms = self.clock.now_ms();
        let [name_now, expiry] = self.server.call(check).await?;
        if name_now.bytes()? != name {
            return Err(Error::Changed);
        }
        sink.push(Record::last(key, value, self.expires_at(expiry, sent_ms)?)).await.map(drop)
    }

    /// Pushes all pages but the last, which it returns; nothing if the sink skips the key.
    async fn copy_pages(
        &mut self,
        key: &Bytes,
        value_type: ValueType,
        list_count: &mut Count,
        sink: &mut impl Sink,
    ) -> Result<Option<Value>> {
        let is_list = value_type == ValueType::LIST;
        let mut pages =
            Pages::new(key, value_type, if is_list { *list_count } else { Count::CAUTIOUS });
        let mut last = None;
        let mut digest = ListDigest::default();
        while let Some(mut page) = pages.next(&mut self.server).await? {
            digest.add(&page);
            if page.is_void() {
                continue;
            }
            if let Some(check) = self.field_check(key, &page) {
                let sent_ms = self.clock.now_ms();
                let [ttls] = self.server.call([check]).await?;
                self.add_field_expiries(&mut page, ttls, sent_ms)?;
            }
            if let Some(part) = last.replace(page)
                && !sink.push(Record::part(key, part)).await?
            {
                return Ok(None);
            }
        }
        // A push or pop between pages shifts the indexes, which repeats or drops elements.
        if is_list && digest.pages > 1 {
            let mut pages = Pages::new(key, value_type, *list_count);
            let mut again = ListDigest::default();
            while let Some(page) = pages.next(&mut self.server).await? {
                again.add(&page);
            }
            if again.hasher.finish() != digest.hasher.finish() {
                if digest.bytes <= MAX_WHOLE_LIST_BYTES {
                    *list_count = Count(MAX_WHOLE_LIST_BYTES);
                }
                return Err(Error::Changed);
            }
        }
        last.map(Some).ok_or(Error::Changed)
    }

    fn expiry(&self, key: &[u8]) -> Cmd {
        command(&[if self.absolute_expiry { b"PEXPIRETIME" } else { b"PTTL" }, key])
    }

    fn expires_at(&self, reply: Reply, sent_ms: u64) -> Result<Option<u64>> {
        match reply.parse::<i64>()? {
            -1 => Ok(None),
            ..0 => Err(Error::Changed),
            ms if self.absolute_expiry => Ok(Some(ms.unsigned_abs())),
            ms => Ok(Some(sent_ms.saturating_add(ms.unsigned_abs()))),
        }
    }

    /// The command that reads the TTLs of a hash's fields or a set's members, if they can have any.
    fn field_check(&self, key: &[u8], value: &Value) -> Option<Cmd> {
        if let (true, Value::Set(members)) = (self.member_ttls, value) {
            let mut ttls = command(&[b"SPTTL", key, b"MEMBERS"]);
            ttls.arg(members.len()).arg(Vec::from_iter(members.iter().map(|member| &*member.0)));
            return Some(ttls);
        }
        let (true, Value::Hash(hash)) = (self.field_ttls, value) else { return None };
        let fields = &hash.fields;
        let name: &[u8] = if self.absolute_expiry { b"HPEXPIRETIME" } else { b"HPTTL" };
        let mut ttls = command(&[name, key, b"FIELDS"]);
        ttls.arg(fields.0.len());
        for (field, _) in &fields.0 {
            ttls.arg(field.0.as_ref());
        }
        Some(ttls)
    }

    /// Takes the reply to that command.
    fn add_field_expiries(&mut self, value: &mut Value, reply: Reply, sent_ms: u64) -> Result<()> {
        let is_known =
            !reply.error().is_some_and(|error| error.to_string().contains("unknown command"));
        let Value::Hash(hash) = value else {
            self.member_ttls = is_known;
            let ttls = if is_known { reply.list()? } else { Vec::new() };
            let expires = ttls.into_iter().any(|ttl| ttl.parse::<i64>().is_ok_and(|ms| ms >= 0));
            return if expires { Err(Error::unknown_type(EXPIRING_SET)) } else { Ok(()) };
        };
        if !is_known {
            self.field_ttls = false;
            return Ok(());
        }
        for ((field, _), ttl) in hash.fields.0.iter().zip(reply.list()?) {
            let expiry = match self.expires_at(ttl, sent_ms) {
                // The field has expired or was deleted since it was read.
                Err(Error::Changed) => Some(sent_ms),
                expiry => expiry?,
            };
            hash.expiries.extend(expiry.map(|ms| (field.clone(), ms)));
        }
        Ok(())
    }
}

#[derive(Default)]
struct ListDigest {
    hasher: DefaultHasher,
    pages: usize,
    bytes: usize,
}

impl ListDigest {
    fn add(&mut self, page: &Value) {
        if let Value::List(elements) = page {
            Hash::hash_slice(elements, &mut self.hasher);
            (self.pages, self.bytes) = (self.pages + 1, self.bytes + page.size());
        }
    }
}

/// The commands that tell a key's type and estimate its size.
pub(crate) fn probe(key: &[u8]) -> [Cmd; 2] {
    [command(&[b"TYPE", key]), command(&[b"MEMORY", b"USAGE", key])]
}

fn next(replies: &mut impl Iterator<Item = Reply>) -> Reply {
    replies.next().unwrap_or_default()
}
