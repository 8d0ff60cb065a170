//! The Redis commands that build a collection, cut to fit kvorum's limits per request.

use std::collections::BTreeSet;

use bytes::Bytes;
use redis::{Arg, Cmd};

use crate::link::command;
use crate::record::{Group, Stream, Value};

/// The [`weight`] of one request, unless a single element has more.
pub(super) const REQUEST_WEIGHT: usize = 256 << 10;
/// With it a request has about 2,000 arguments, which the leader evaluates in milliseconds.
const ARGUMENT_WEIGHT: usize = 128;

pub(super) fn weight(command: &Cmd) -> usize {
    let len = |arg: Arg<&[u8]>| if let Arg::Simple(bytes) = arg { bytes.len() } else { 0 };
    command.args_iter().map(|arg| len(arg) + ARGUMENT_WEIGHT).sum()
}

/// Commands between `MULTI` and `EXEC`.
pub(super) fn transaction(commands: impl IntoIterator<Item = Cmd>) -> Vec<Cmd> {
    [command(&[b"MULTI"])].into_iter().chain(commands).chain([command(&[b"EXEC"])]).collect()
}

pub(super) fn expire_at(key: &[u8], ms: u64) -> Cmd {
    command(&[b"PEXPIREAT", key, ms.to_string().as_bytes()])
}

/// Turns the parts of one collection into commands.
pub(super) struct Builder {
    key: Bytes,
    is_created: bool,
    groups: BTreeSet<Bytes>,
}

impl Builder {
    pub(super) const fn new(key: Bytes) -> Builder {
        Builder { key, is_created: false, groups: BTreeSet::new() }
    }

    /// The commands that append a part.
    pub(super) fn commands(&mut self, value: &Value) -> Vec<Cmd> {
        match value {
            Value::String(value) => vec![command(&[b"SET", &self.key, &value.0])],
            Value::Hash(hash) => {
                let fields = hash.fields.0.iter().map(|(f, v)| [f.0.clone(), v.0.clone()]);
                let mut commands = self.variadic(b"HSET", fields);
                for (field, ms) in &hash.expiries {
                    let ms = ms.to_string();
                    commands.push(command(&[
                        b"HPEXPIREAT",
                        &self.key,
                        ms.as_bytes(),
                        b"FIELDS",
                        b"1",
                        &field.0,
                    ]));
                }
                commands
            }
            Value::List(elements) => {
                self.variadic(b"RPUSH", elements.iter().map(|e| [e.0.clone()]))
            }
            Value::Set(members) => self.variadic(b"SADD", members.iter().map(|m| [m.0.clone()])),
            Value::SortedSet(members) => {
                let scored =
                    members.0.iter().map(|(m, s)| [format!("{:?}", s.0).into(), m.0.clone()]);
                self.variadic(b"ZADD", scored)
            }
            Value::Stream(stream) => self.stream(stream),
        }
    }

    fn variadic<const N: usize>(
        &self,
        name: &[u8],
        elements: impl Iterator<Item = [Bytes; N]>,
    ) -> Vec<Cmd> {
        let mut commands = Vec::new();
        let mut room = 0;
        for words in elements {
            let weight = words.iter().map(|word| word.len() + ARGUMENT_WEIGHT).sum();
            if weight > room {
                commands.push(command(&[name, &self.key]));
                room = REQUEST_WEIGHT;
            }
            room = room.saturating_sub(weight);
            if let Some(command) = commands.last_mut() {
                for word in &words {
                    command.arg(word.as_ref());
                }
            }
        }
        commands
    }

    fn stream(&mut self, stream: &Stream) -> Vec<Cmd> {
        let mut commands = Vec::new();
        if !std::mem::replace(&mut self.is_created, true) {
            commands.extend(self.with_placeholder("0-1", None));
        }
        for group in &stream.groups {
            self.group(group, &mut commands);
        }
        for entry in &stream.entries {
            let mut add = command(&[b"XADD", &self.key, entry.id.to_string().as_bytes()]);
            for (field, value) in &entry.fields.0 {
                add.arg(field.0.as_ref()).arg(value.0.as_ref());
            }
            commands.push(add);
        }
        if let Some(id) = stream.last_id {
            let mut set = command(&[b"XSETID", &self.key, id.to_string().as_bytes()]);
            set.arg(stream.entries_added.map(|added| ("ENTRIESADDED", added)));
            set.arg(stream.max_deleted_id.map(|id| ("MAXDELETEDID", id.to_string())));
            commands.push(set);
        }
        commands
    }

    fn group(&mut self, group: &Group, commands: &mut Vec<Cmd>) {
        let name = &group.name.0;
        if self.groups.insert(name.clone()) {
            let mut create = command(&[b"XGROUP", b"CREATE", &self.key, name]);
            create.arg(group.last_delivered_id.to_string());
            create.arg(group.entries_read.map(|read| ("ENTRIESREAD", read)));
            commands.push(create);
        }
        for consumer in &group.consumers {
            commands.push(command(&[b"XGROUP", b"CREATECONSUMER", &self.key, name, &consumer.0]));
        }
        for pending in &group.pending {
            let id = pending.id.to_string();
            let mut claim = command(&[b"XCLAIM", &self.key, name, &pending.consumer.0, b"0"]);
            claim.arg(&id).arg("TIME").arg(pending.delivered_at_ms);
            claim.arg("RETRYCOUNT").arg(pending.deliveries).arg("FORCE").arg("JUSTID");
            commands.extend(self.with_placeholder(&id, Some(claim)));
        }
    }

    /// Runs a command while the still empty stream has an entry with this id, and resets the stream.
    /// `XCLAIM` needs the entry, which the source may have trimmed.
    fn with_placeholder(&self, id: &str, inner: Option<Cmd>) -> impl Iterator<Item = Cmd> + use<> {
        [command(&[b"XADD", &self.key, id.as_bytes(), b"", b""])].into_iter().chain(inner).chain([
            command(&[b"XTRIM", &self.key, b"MAXLEN", b"0"]),
            command(&[b"XSETID", &self.key, b"0-0", b"ENTRIESADDED", b"0"]),
        ])
    }
}
