//! Reads a stream in parts.
//!
//! Groups are read before entries. So a consumer of the copy may get an entry again that was delivered
//! meanwhile, but misses none.

use bytes::Bytes;
use kvorum_rdb::IdmpLimits;

use super::pages::{self, Count, MAX_COUNT};
use crate::cluster::Clock;
use crate::error::Result;
use crate::link::{Reply, Server, command};
use crate::record::{Blob, Entry, Group, Id, Pending, Record, Stream, Value};
use crate::sink::Sink;

/// Pushes the groups and entries, and returns the last part; nothing if the sink skips the key.
pub(super) async fn copy(
    server: &mut impl Server,
    clock: Clock,
    key: &Bytes,
    sink: &mut impl Sink,
) -> Result<Option<Value>> {
    let [groups] = server.call([command(&[b"XINFO", b"GROUPS", key])]).await?;
    for group in groups.list()? {
        let mut group = read_group(server, key, group).await?;
        let mut start = Some(Id::MIN);
        while let Some(id) = start {
            let pending = read_pending(server, clock, key, &group.name, id).await?;
            start = pending.get(MAX_COUNT - 1).and_then(|last| last.id.next());
            let consumers = std::mem::take(&mut group.consumers);
            let groups = vec![Group { consumers, pending, ..group.clone() }];
            let part = Value::Stream(Box::new(Stream { groups, ..Stream::default() }));
            if !sink.push(Record::part(key, part)).await? {
                return Ok(None);
            }
        }
    }

    let [mut info] = server.call([command(&[b"XINFO", b"STREAM", key])]).await?;
    if info.error().is_some_and(|error| error.is_generic()) {
        // That reply has the first and the last entry, which may be too long together.
        [info] =
            server.call([command(&[b"XINFO", b"STREAM", key, b"FULL", b"COUNT", b"1"])]).await?;
    }
    let [last_id, added, deleted, seconds, messages, tracked] = info.fields([
        "last-generated-id",
        "entries-added",
        "max-deleted-entry-id",
        "idmp-duration",
        "idmp-maxsize",
        "iids-tracked",
    ])?;
    let differs = |field: Reply, default| field.parse::<u64>().is_ok_and(|value| value != default);
    if differs(seconds, IdmpLimits::DEFAULT.seconds)
        || differs(messages, IdmpLimits::DEFAULT.messages)
        || differs(tracked, 0)
    {
        sink.skip_idmp_state(key);
    }
    let last_id: Id = last_id.parse()?;
    let mut start = Some(Id::MIN);
    let mut count = Count::CAUTIOUS;
    while let Some(id) = start.filter(|id| *id <= last_id) {
        let range = count.request(server, |count| {
            let mut range = command(&[b"XRANGE", key]);
            range.arg(id.to_string()).arg(last_id.to_string()).arg("COUNT").arg(count);
            range
        });
        let entries: Vec<_> = range.await?.list()?.into_iter().map(entry).collect::<Result<_>>()?;
        let Some(last) = entries.last() else { break };
        start = last.id.next();
        let part = Value::Stream(Box::new(Stream { entries, ..Stream::default() }));
        count.adapt(part.size());
        if !sink.push(Record::part(key, part)).await? {
            return Ok(None);
        }
    }
    // Redis has these counters since 7.0.
    Ok(Some(Value::Stream(Box::new(Stream {
        last_id: Some(last_id),
        entries_added: added.parse().ok(),
        max_deleted_id: deleted.parse().ok().filter(|id| *id != Id::MIN && *id <= last_id),
        ..Stream::default()
    }))))
}

async fn read_group(server: &mut impl Server, key: &[u8], info: Reply) -> Result<Group> {
    let [name, delivered, read] = info.fields(["name", "last-delivered-id", "entries-read"])?;
    let name = name.bytes()?;
    let [consumers] = server.call([command(&[b"XINFO", b"CONSUMERS", key, &name])]).await?;
    let consumers = consumers.list()?.into_iter().map(|consumer| {
        let [name] = consumer.fields(["name"])?;
        name.bytes().map(Blob)
    });
    Ok(Group {
        name: Blob(name),
        last_delivered_id: delivered.parse()?,
        entries_read: read.parse().ok(),
        consumers: consumers.collect::<Result<_>>()?,
        pending: Vec::new(),
    })
}

async fn read_pending(
    server: &mut impl Server,
    clock: Clock,
    key: &[u8],
    group: &Blob,
    start: Id,
) -> Result<Vec<Pending>> {
    let mut range = command(&[b"XPENDING", key, &group.0]);
    range.arg(start.to_string()).arg("+").arg(MAX_COUNT);
    let [reply] = server.call([range]).await?;
    let now_ms = clock.now_ms();
    let pending = reply.list()?.into_iter().map(|pending| {
        let [id, consumer, idle_ms, deliveries] = pending.tuple()?;
        Ok(Pending {
            id: id.parse()?,
            consumer: Blob(consumer.bytes()?),
            delivered_at_ms: now_ms.saturating_sub(idle_ms.parse::<i64>()?.max(0).unsigned_abs()),
            deliveries: deliveries.parse()?,
        })
    });
    pending.collect()
}

fn entry(reply: Reply) -> Result<Entry> {
    let [id, fields] = reply.tuple()?;
    Ok(Entry { id: id.parse()?, fields: pages::fields(fields)? })
}
