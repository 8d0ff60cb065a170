//! Channels and patterns, and tables keyed by them.

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_core::glob;
use kvorum_core::limits::MAX_KEY;

/// Bytes of the subscriptions on one process: each counts its name and 256.
pub const MAX_SUBSCRIPTIONS: usize = 64 << 20;
const OVERHEAD: usize = 256;

/// What a client subscribes to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Topic {
    /// Its namespace.
    pub kind: TopicKind,
    /// The channel or pattern.
    pub name: Bytes,
}

/// The namespaces of topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicKind {
    /// SUBSCRIBE
    Channel,
    /// PSUBSCRIBE: a glob over channels.
    Pattern,
    /// SSUBSCRIBE
    Shard,
}

impl TopicKind {
    /// All of them, in order.
    pub const ALL: [TopicKind; 3] = [TopicKind::Channel, TopicKind::Pattern, TopicKind::Shard];
}

/// The databases whose keyspace notifications a topic may match.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Databases {
    /// Any.
    All,
    /// The one with this number.
    One(u16),
}

impl Topic {
    /// What all its channels begin with.
    #[must_use]
    pub fn prefix(&self) -> Vec<u8> {
        if self.kind != TopicKind::Pattern {
            return self.name.to_vec();
        }
        let mut prefix = Vec::new();
        let mut pattern = &*self.name;
        loop {
            match pattern {
                [] | [b'*' | b'?' | b'[', ..] => return prefix,
                [b'\\', literal, rest @ ..] | [literal, rest @ ..] => {
                    prefix.push(*literal);
                    pattern = rest;
                }
            }
        }
    }

    /// Whose keyspace notifications it may match, going by its prefix.
    #[must_use]
    pub fn databases(&self) -> Option<Databases> {
        let prefix = (self.kind != TopicKind::Shard).then(|| self.prefix())?;
        [b"__keyspace@", b"__keyevent@"].into_iter().find_map(|start| {
            let rest = if start.starts_with(&prefix) { &[] } else { prefix.strip_prefix(start)? };
            match rest.iter().position(|byte| !byte.is_ascii_digit()) {
                None => (self.kind == TopicKind::Pattern).then_some(Databases::All),
                Some(end) => {
                    str::from_utf8(rest.get(..end)?).ok()?.parse().ok().map(Databases::One)
                }
            }
        })
    }

    pub(super) fn weight(&self) -> usize {
        // Every message is matched against all patterns, so their limit also bounds that work.
        let is_pattern = self.kind == TopicKind::Pattern;
        OVERHEAD + if is_pattern { glob::cost(&self.name, MAX_KEY) } else { self.name.len() }
    }

    /// A copy that does not keep the buffer alive that the name was read from.
    pub(super) fn detached(&self) -> Topic {
        Topic { kind: self.kind, name: Bytes::copy_from_slice(&self.name) }
    }
}

/// A value per topic.
#[derive(Debug, Default)]
pub(super) struct Table<V> {
    channels: BTreeMap<Bytes, V>,
    patterns: BTreeMap<Bytes, V>,
    shards: BTreeMap<Bytes, V>,
}

impl<V> Table<V> {
    pub(super) const fn of(&self, kind: TopicKind) -> &BTreeMap<Bytes, V> {
        match kind {
            TopicKind::Channel => &self.channels,
            TopicKind::Pattern => &self.patterns,
            TopicKind::Shard => &self.shards,
        }
    }

    pub(super) const fn of_mut(&mut self, kind: TopicKind) -> &mut BTreeMap<Bytes, V> {
        match kind {
            TopicKind::Channel => &mut self.channels,
            TopicKind::Pattern => &mut self.patterns,
            TopicKind::Shard => &mut self.shards,
        }
    }

    pub(super) fn get(&self, topic: &Topic) -> Option<&V> {
        self.of(topic.kind).get(&topic.name)
    }

    /// The entries that a message on a channel is for, each with its pattern if it is one.
    pub(super) fn matching(
        &self,
        channel: &[u8],
        sharded: bool,
    ) -> impl Iterator<Item = (Option<&Bytes>, &V)> {
        let exact = if sharded { &self.shards } else { &self.channels }.get(channel);
        let patterns = self.patterns.iter().take_while(move |_| !sharded);
        let patterns = patterns.filter(move |(pattern, _)| glob::matches(pattern, channel));
        let exact = exact.map(|value| (None, value));
        exact.into_iter().chain(patterns.map(|(pattern, value)| (Some(pattern), value)))
    }
}

/// The subscriber counts of a peer.
#[derive(Debug, Default)]
pub(super) struct Counts {
    table: Table<u32>,
    bytes: usize,
}

impl Counts {
    /// Sets a count. The peer keeps to the limit itself, so nothing that it sends is ignored.
    pub(super) fn set(&mut self, topic: &Topic, count: u32) {
        let names = self.table.of_mut(topic.kind);
        if names.remove(&topic.name).is_some() {
            self.bytes -= topic.weight();
        }
        if count > 0 && self.bytes + topic.weight() <= MAX_SUBSCRIPTIONS {
            names.insert(topic.detached().name, count);
            self.bytes += topic.weight();
        }
    }

    pub(super) fn get(&self, topic: &Topic) -> Option<u64> {
        self.table.get(topic).copied().map(u64::from)
    }

    pub(super) const fn of(&self, kind: TopicKind) -> &BTreeMap<Bytes, u32> {
        self.table.of(kind)
    }

    pub(super) fn receivers(&self, channel: &[u8], sharded: bool) -> u64 {
        self.table.matching(channel, sharded).map(|(_, count)| u64::from(*count)).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_tells_whose_notifications_it_may_match() {
        for (kind, name, databases) in [
            (TopicKind::Channel, "__keyevent@12__:del", Some(Databases::One(12))),
            (TopicKind::Channel, "__key", None),
            (TopicKind::Shard, "__keyspace@0__:k", None),
            (TopicKind::Pattern, "\\__keyspace@0__:*", Some(Databases::One(0))),
            (TopicKind::Pattern, "__keyspace@1*", Some(Databases::All)),
            (TopicKind::Pattern, "__key*__:*", Some(Databases::All)),
            (TopicKind::Pattern, "*:user", Some(Databases::All)),
            (TopicKind::Pattern, "news.*", None),
        ] {
            assert_eq!(Topic { kind, name: name.into() }.databases(), databases, "{name}");
        }
    }
}
