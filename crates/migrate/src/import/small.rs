//! Writes a batch of small keys, each in one step.
//!
//! **Invariant:** in a strong keyspace, a key that must be kept is never overwritten, also if a client
//! creates it during the import.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_rdb::{Element, Kind, encode_value};
use redis::Cmd;

use super::Existing;
use crate::cluster::Keyspace;
use crate::error::{Error, Result};
use crate::link::{Reply, Server, command};
use crate::record::{Record, Value};
use crate::retry::{per_key, retry};

const GROUP_KEYS: usize = 250;

/// Returns for each record whether it was written; false if its key exists and is kept.
pub(super) async fn write(
    keyspace: &mut Keyspace,
    records: &[Record],
    existing: Existing,
) -> Result<Vec<Result<bool>>> {
    // An eventual keyspace has no conditional write.
    let is_conditional = existing == Existing::Keep && keyspace.is_strong();
    let mut results: Vec<Result<bool>> = records.iter().map(|_| Ok(true)).collect();
    let mut puts = (Vec::new(), Vec::new());
    let mut commands = (Vec::new(), Vec::new());
    let is_done =
        if is_conditional { create_together(keyspace, records).await? } else { Vec::new() };
    let is_done = is_done.into_iter().chain(std::iter::repeat(false));
    for ((record, result), _) in
        records.iter().zip(&mut results).zip(is_done).filter(|(_, done)| !done)
    {
        match as_string(record) {
            Some(string) if !is_conditional => puts.extend([(string, result)]),
            // Only gRPC stores a tag.
            Some(string) if string.tag != 0 => {
                *result = retry(async || Ok(keyspace.client.create_record(&string).await?)).await;
            }
            _ => commands.extend([(store(record, is_conditional)?, result)]),
        }
    }
    if !puts.0.is_empty() {
        let outcomes =
            match retry(async || per_key(keyspace.client.put_records(&puts.0).await?)).await {
                Err(error) if puts.0.len() == 1 => vec![Err(error)],
                outcomes => outcomes?,
            };
        for (result, outcome) in puts.1.into_iter().zip(outcomes) {
            *result = outcome.map(|()| true);
        }
    }
    if !commands.0.is_empty() {
        let replies = keyspace.session.pipeline(&commands.0).await?;
        for (result, reply) in commands.1.into_iter().zip(replies) {
            *result = is_written(&reply);
        }
    }
    Ok(results)
}

/// Creates plain strings in groups, which costs the cluster far less than a condition for each. Returns for
/// each record whether that has succeeded; a group fails whole if one of its keys exists.
async fn create_together(keyspace: &mut Keyspace, records: &[Record]) -> Result<Vec<bool>> {
    let mut is_done = vec![false; records.len()];
    if keyspace.is_sharded() {
        return Ok(is_done);
    }
    let plain = records.iter().zip(&mut is_done).filter_map(|(record, is_done)| match record {
        Record { key, value: Value::String(value), expires_at_ms: None, tag: 0, .. } => {
            Some(([key, &value.0], is_done))
        }
        _ => None,
    });
    let mut plain = Vec::from_iter(plain);
    let commands = plain.chunks(GROUP_KEYS).map(|group| {
        let mut create = command(&[b"MSETNX"]);
        for word in group.iter().flat_map(|(pair, _)| pair) {
            create.arg(word.as_ref());
        }
        create
    });
    let replies = keyspace.session.pipeline(&Vec::from_iter(commands)).await?;
    for (group, reply) in plain.chunks_mut(GROUP_KEYS).zip(replies) {
        let is_created = reply.parse::<u8>().is_ok_and(|created| created == 1);
        group.iter_mut().for_each(|(_, is_done)| **is_done = is_created);
    }
    Ok(is_done)
}

/// The record as gRPC takes it. Only the Redis protocol has the empty key.
fn as_string(record: &Record) -> Option<kvorum_client::Record> {
    let Record { key, value: Value::String(value), expires_at_ms, tag, .. } = record else {
        return None;
    };
    (!key.is_empty()).then(|| kvorum_client::Record {
        key: key.clone(),
        value: value.0.clone(),
        expires_at_ms: *expires_at_ms,
        tag: *tag,
    })
}

/// The one command that stores a record. It can be repeated.
fn store(record: &Record, is_conditional: bool) -> Result<Cmd> {
    let Record { key, value, expires_at_ms, .. } = record;
    if let Value::String(string) = value {
        let mut set = command(&[b"SET", key, &string.0]);
        set.arg(is_conditional.then_some("NX")).arg(expires_at_ms.map(|ms| ("PXAT", ms)));
        return Ok(set);
    }
    let payload =
        payload(value).ok_or_else(|| Error::Failed("a value cannot be encoded".to_owned()))?;
    let mut restore = command(&[b"RESTORE", key]);
    restore
        .arg(expires_at_ms.unwrap_or(0))
        .arg(&*payload)
        .arg("ABSTTL")
        .arg((!is_conditional).then_some("REPLACE"));
    Ok(restore)
}

/// A collection as `RESTORE` takes it. Of repeated members and fields the last counts, as with `HSET`.
fn payload(value: &Value) -> Option<bytes::Bytes> {
    let (kind, elements): (Kind, Vec<Element>) = match value {
        Value::List(list) => {
            (Kind::List, list.iter().map(|one| Element::Value(one.0.clone())).collect())
        }
        Value::Set(set) => {
            let members: BTreeSet<_> = set.iter().map(|one| one.0.clone()).collect();
            (Kind::Set, members.into_iter().map(Element::Value).collect())
        }
        Value::SortedSet(set) => {
            let scores: BTreeMap<_, _> =
                set.0.iter().map(|(member, score)| (member.0.clone(), score.0)).collect();
            (
                Kind::SortedSet,
                scores
                    .into_iter()
                    .map(|(member, score)| Element::Scored { member, score })
                    .collect(),
            )
        }
        Value::Hash(hash) => {
            let fields: BTreeMap<_, _> = hash
                .fields
                .0
                .iter()
                .map(|(name, value)| (name.0.clone(), value.0.clone()))
                .collect();
            let expiries: BTreeMap<_, _> =
                hash.expiries.iter().map(|(name, ms)| (&name.0, *ms)).collect();
            let field = |(name, value)| {
                let expires_at_ms = expiries.get(&name).copied();
                Element::Field { name, value, expires_at_ms }
            };
            (Kind::Hash, fields.into_iter().map(field).collect())
        }
        Value::String(_) | Value::Stream(_) => return None,
    };
    encode_value(&kind, &elements, &mut |_| true)
}

fn is_written(reply: &Reply) -> Result<bool> {
    match reply.error() {
        Some(Error::Reply { code, .. }) if code == "BUSYKEY" => Ok(false),
        Some(error) => Err(error),
        None => Ok(!reply.is_nil()),
    }
}
