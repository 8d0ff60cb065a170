//! Redis keyspace notifications: their names, their flags, and the record that carries them.
//!
//! Effects do not tell which command caused them, so the leader adds one record to each entry,
//! which the change feed returns with the effects.
//!
//! ```text
//! record:       format u8 | notification…
//! notification: event u8 | key length varint, zero for the key before | key
//! ```
//!
//! From format 2 on, the top bit of the event marks the empty key. The writer of the record's version is the
//! leader that executed the writes. Release 0.2 left it zero.

use std::collections::BTreeMap;
use std::fmt;

use bytes::{BufMut, Bytes, BytesMut};

use crate::codec::{DecodeError, Reader, get_bytes, put_bytes};
use crate::format::NOTIFICATIONS;
use crate::{
    BatchOp, BatchOpKind, Header, KeyspaceId, NodeId, Slot, ValueType, Version, WriteBatch,
};

/// The record's key in the keyspace's history.
const RECORD: &[u8] = &[0, 1];
const EMPTY_KEY: u8 = 0x80;

/// One event of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notification {
    /// What happened.
    pub event: NotifyEvent,
    /// The key.
    pub key: Bytes,
}

impl Notification {
    /// Upper bound on the log bytes of a record without notifications.
    pub const RECORD_WEIGHT: usize = crate::batch::OVERHEAD + RECORD.len() + 1;

    /// Upper bound on its bytes in the record.
    #[must_use]
    pub fn weight(&self, previous: Option<&Notification>) -> usize {
        if self.repeats_key(previous) { 2 } else { 4 + self.key.len() }
    }

    /// Appends the operation that stores an entry's notifications. `slot` is the partition's first.
    pub fn encode_record(
        notifications: &[Notification],
        (keyspace, slot): (KeyspaceId, Slot),
        version: Version,
        out: &mut BytesMut,
    ) {
        let mut value = BytesMut::new();
        let mut previous = None;
        let fits_format_1 = |one: &Notification| one.event.is_in_format_1() && !one.key.is_empty();
        value.put_u8(if notifications.iter().all(fits_format_1) { 1 } else { 2 });
        for one in notifications {
            value.put_u8(one.event as u8 | if one.key.is_empty() { EMPTY_KEY } else { 0 });
            put_bytes(&mut value, if one.repeats_key(previous) { &[] } else { &one.key });
            previous = Some(one);
        }
        let header = Header {
            version,
            tombstone: false,
            value_type: ValueType::STRING,
            tag: 0,
            expire_ms: 0,
            value_len: u32::try_from(value.len()).unwrap_or(u32::MAX),
        };
        let kind = BatchOpKind::Put { key: RECORD, header, value: &value };
        BatchOp { keyspace: keyspace.history(), slot, kind }.encode(out);
    }

    /// The notifications of a keyspace among the effects of an entry, in order.
    ///
    /// # Errors
    /// [`DecodeError`] if the record is malformed or of an unknown format.
    pub fn of(keyspace: KeyspaceId, batch: &WriteBatch) -> Result<Vec<Notification>, DecodeError> {
        // Only a part of a write that spans entries may have several.
        let mut notifications = Vec::new();
        for (_, record) in records(keyspace, batch) {
            notifications
                .append(&mut Notification::decode_record(batch.bytes().slice_ref(record))?);
        }
        Ok(notifications)
    }

    /// The leader that executed the writes of an entry with notifications.
    #[must_use]
    pub fn leader(keyspace: KeyspaceId, batch: &WriteBatch) -> Option<NodeId> {
        records(keyspace, batch).next()?.0.writer.node()
    }

    fn decode_record(record: Bytes) -> Result<Vec<Notification>, DecodeError> {
        let mut input = Reader(record);
        NOTIFICATIONS
            .check(input.u8()?.into())
            .map_err(|_| DecodeError("unknown format version"))?;
        let mut notifications: Vec<Notification> = Vec::new();
        while !input.0.is_empty() {
            let byte = input.u8()?;
            let event =
                EVENTS.get(usize::from(byte & !EMPTY_KEY)).ok_or(DecodeError("unknown event"))?;
            let own = Some(get_bytes(&mut input.0)?)
                .filter(|key| !key.is_empty() || byte & EMPTY_KEY != 0);
            let key = own.or_else(|| Some(notifications.last()?.key.clone()));
            let key = key.ok_or(DecodeError("a notification has no key"))?;
            notifications.push(Notification { event: *event, key });
        }
        Ok(notifications)
    }

    fn repeats_key(&self, previous: Option<&Notification>) -> bool {
        previous.is_some_and(|previous| previous.key == self.key)
    }
}

fn records(keyspace: KeyspaceId, batch: &WriteBatch) -> impl Iterator<Item = (Version, &[u8])> {
    batch.ops().filter_map(move |op| match op.kind {
        BatchOpKind::Put { key: RECORD, header, value } if op.keyspace == keyspace.history() => {
            Some((header.version, value))
        }
        _ => None,
    })
}

macro_rules! events {
    ($($class:literal: $($variant:ident $name:literal),+;)+) => {
        /// Redis's events. Records store their positions, so new ones go last.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum NotifyEvent {
            $($(#[doc = concat!("`", $name, "`")] $variant,)+)+
        }

        const EVENTS: &[NotifyEvent] = &[$($(NotifyEvent::$variant,)+)+];

        impl NotifyEvent {
            /// Its name in messages.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $($(NotifyEvent::$variant => $name,)+)+ }
            }

            /// The flag that enables it.
            const fn class(self) -> char {
                match self { $($(NotifyEvent::$variant)|+ => $class,)+ }
            }
        }
    };
}

events! {
    'n': New "new";
    'x': Expired "expired";
    'g': Del "del", Expire "expire", Persist "persist", RenameFrom "rename_from",
        RenameTo "rename_to", CopyTo "copy_to";
    '$': Set "set", SetRange "setrange", SetBit "setbit", IncrBy "incrby",
        IncrByFloat "incrbyfloat", Append "append";
    'h': HSet "hset", HIncrBy "hincrby", HIncrByFloat "hincrbyfloat", HDel "hdel";
    'l': LPush "lpush", RPush "rpush", LPop "lpop", RPop "rpop", LInsert "linsert", LSet "lset",
        LRem "lrem", LTrim "ltrim", SortStore "sortstore";
    's': SAdd "sadd", SRem "srem", SPop "spop", SInterStore "sinterstore",
        SUnionStore "sunionstore", SDiffStore "sdiffstore";
    'z': ZAdd "zadd", ZIncr "zincr", ZRem "zrem", ZPopMin "zpopmin", ZPopMax "zpopmax",
        ZRemRangeByRank "zremrangebyrank", ZRemRangeByScore "zremrangebyscore",
        ZRemRangeByLex "zremrangebylex", ZInterStore "zinterstore", ZUnionStore "zunionstore",
        ZDiffStore "zdiffstore", ZRangeStore "zrangestore";
    't': XAdd "xadd", XTrim "xtrim", XDel "xdel", XSetId "xsetid", XGroupCreate "xgroup-create",
        XGroupSetId "xgroup-setid", XGroupDestroy "xgroup-destroy",
        XGroupCreateConsumer "xgroup-createconsumer", XGroupDelConsumer "xgroup-delconsumer";
    'e': Evicted "evicted";
    'g': Restore "restore", MoveFrom "move_from", MoveTo "move_to";
    '$': PfAdd "pfadd";
    'h': HExpire "hexpire", HPersist "hpersist", HExpired "hexpired";
    'z': GeoRadiusStore "georadiusstore", GeoSearchStore "geosearchstore";
}

impl NotifyEvent {
    /// The event with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<NotifyEvent> {
        EVENTS.iter().copied().find(|event| event.name() == name)
    }

    /// Whether a record of format 1 can hold it.
    #[must_use]
    pub const fn is_in_format_1(self) -> bool {
        (self as u8) < NotifyEvent::Evicted as u8
    }
}

/// The value of `notify-keyspace-events`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NotifyFlags(u16);

impl NotifyFlags {
    /// Its name in CONFIG and in the cluster's settings, where it is absent if empty.
    pub const SETTING: &str = "notify-keyspace-events";
    /// The flags, in the order of their bits and of Redis's output.
    const LETTERS: &str = "g$lshzxetdnKEm";
    /// The classes that `A` stands for.
    const ALL: u16 = (1 << 10) - 1;

    /// Parses Redis's letters; `None` if there is another character.
    #[must_use]
    pub fn parse(text: &str) -> Option<NotifyFlags> {
        let bits = |letter| if letter == 'A' { Some(Self::ALL) } else { Self::bit(letter) };
        text.chars().try_fold(0, |flags, letter| Some(flags | bits(letter)?)).map(NotifyFlags)
    }

    /// The flags in a cluster's settings.
    #[must_use]
    pub fn of(settings: &BTreeMap<String, String>) -> NotifyFlags {
        settings.get(Self::SETTING).and_then(|text| Self::parse(text)).unwrap_or_default()
    }

    /// Whether no flag is set.
    #[must_use]
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The channels and payloads that announce a notification in a database.
    pub fn messages(
        self,
        database: u16,
        Notification { event, key }: &Notification,
    ) -> impl Iterator<Item = (Bytes, Bytes)> {
        let name = Bytes::from(event.name());
        [('K', "keyspace", key.clone(), name.clone()), ('E', "keyevent", name, key.clone())]
            .into_iter()
            .filter(move |(flag, ..)| self.has(*flag) && self.has(event.class()))
            .map(move |(_, kind, suffix, payload)| {
                ([format!("__{kind}@{database}__:").as_bytes(), &suffix].concat().into(), payload)
            })
    }

    fn has(self, letter: char) -> bool {
        Self::bit(letter).is_some_and(|bit| self.0 & bit != 0)
    }

    fn bit(letter: char) -> Option<u16> {
        Self::LETTERS.find(letter).map(|at| 1 << at)
    }
}

impl fmt::Display for NotifyFlags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (all, rest) = match self.0 & Self::ALL {
            Self::ALL => ("A", NotifyFlags(self.0 & !Self::ALL)),
            _ => ("", *self),
        };
        write!(f, "{all}{}", Self::LETTERS.replace(|letter| !rest.has(letter), ""))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{Hlc, Writer};

    #[test]
    fn flags_are_shown_in_the_order_of_redis() {
        for (given, shown) in
            [("", ""), ("KA", "AK"), ("EgKl", "glKE"), ("mEnA", "AnEm"), ("dtexzhsl$g", "A")]
        {
            assert_eq!(NotifyFlags::parse(given).unwrap().to_string(), shown);
        }
        assert_eq!(NotifyFlags::parse("Ka"), None);
    }

    #[test]
    fn message_needs_class_and_channel_flags() {
        let one = Notification { event: NotifyEvent::HSet, key: "k".into() };
        let messages = |flags| Vec::from_iter(NotifyFlags::parse(flags).unwrap().messages(3, &one));
        assert_eq!(messages("Kh"), [("__keyspace@3__:k".into(), "hset".into())]);
        assert_eq!(messages("EA"), [("__keyevent@3__:hset".into(), "k".into())]);
        assert_eq!([messages("KEl"), messages("A")], [[], []]);
    }

    proptest! {
        #[test]
        fn record_round_trips_within_its_weight(
            drawn in prop::collection::vec((prop::sample::select(EVENTS), "[ab]|c{200}"), 0..20),
        ) {
            let all = drawn.into_iter().map(|(event, key)| Notification { event, key: key.into() });
            let all = Vec::from_iter(all);
            let mut out = BytesMut::new();
            let version = Version { hlc: Hlc(1), writer: Writer::new(NodeId::FIRST, 0) };
            Notification::encode_record(&all, (KeyspaceId(7), Slot::default()), version, &mut out);
            let batch = WriteBatch::decode(out.freeze()).unwrap();
            prop_assert_eq!(Notification::leader(KeyspaceId(7), &batch), Some(NodeId::FIRST));
            let weights = all.iter().enumerate().map(|(at, one)| one.weight(all[..at].last()));
            prop_assert!(batch.weight() <= Notification::RECORD_WEIGHT + weights.sum::<usize>());
            prop_assert_eq!(Notification::of(KeyspaceId(8), &batch), Ok(Vec::new()));
            prop_assert_eq!(Notification::of(KeyspaceId(7), &batch), Ok(all));
        }
    }
}
