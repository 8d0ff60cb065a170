//! Which keyspace notifications a write causes, and their buffer for the open entry.

use bytes::{Bytes, BytesMut};
use kvorum_core::{
    Action, Expiry, Hlc, KeyspaceId, NodeId, Notification, NotifyEvent, Slot, Version, Writer,
};

use crate::action::Value;
use crate::overlay::FullKey;

/// The notifications of the open entry.
#[derive(Debug, Default)]
pub(crate) struct Notifications {
    /// The partition's first slot and its leader, while notifications are enabled.
    source: Option<(Slot, NodeId)>,
    /// In the order of the writes, for each keyspace.
    lists: Vec<(KeyspaceId, Vec<Notification>)>,
    /// The list that each was added to, for rolling back.
    added: Vec<usize>,
}

impl Notifications {
    pub(crate) const fn enable(&mut self, source: Option<(Slot, NodeId)>) {
        self.source = source;
    }

    pub(crate) const fn is_enabled(&self) -> bool {
        self.source.is_some()
    }

    pub(crate) const fn len(&self) -> usize {
        self.added.len()
    }

    /// Adds one, and returns its weight. Pages and the metadata have no history to carry it.
    pub(crate) fn push(&mut self, (keyspace, _, key): &FullKey, event: NotifyEvent) -> usize {
        if !self.is_enabled() || keyspace.holds_pages() || !keyspace.history().holds_history() {
            return 0;
        }
        let at = self.lists.iter().position(|(own, _)| own == keyspace).unwrap_or_else(|| {
            self.lists.push((*keyspace, Vec::new()));
            self.lists.len() - 1
        });
        let Some((_, list)) = self.lists.get_mut(at) else { return 0 };
        // A rename ends with the deletion of its source, which it has announced already.
        if let [.., from, _] = &**list
            && (event, from.event, &from.key) == (NotifyEvent::Del, NotifyEvent::RenameFrom, key)
        {
            return 0;
        }
        let notification = Notification { event, key: key.clone() };
        let record = if list.is_empty() { Notification::RECORD_WEIGHT } else { 0 };
        let weight = record + notification.weight(list.last());
        list.push(notification);
        self.added.push(at);
        weight
    }

    /// Changes the event of the newest one.
    pub(crate) fn relabel(&mut self, event: NotifyEvent) {
        let newest = self.added.last().and_then(|at| self.lists.get_mut(*at)?.1.last_mut());
        if let Some(newest) = newest {
            newest.event = event;
        }
    }

    pub(crate) fn truncate(&mut self, len: usize) {
        for at in self.added.drain(len..) {
            if let Some((_, list)) = self.lists.get_mut(at) {
                list.pop();
            }
        }
    }

    /// Moves them to the effects of the entry with this timestamp, in records that end once they have
    /// `record_bytes`.
    pub(crate) fn take(&mut self, stamp: Hlc, record_bytes: usize, effects: &mut BytesMut) {
        self.added = Vec::new();
        for (keyspace, list) in self.lists.drain(..) {
            let Some((slot, leader)) = self.source else { continue };
            let version = Version { hlc: stamp, writer: Writer::new(leader, 0) };
            let mut bytes = 0;
            let ends_record = |one: &Notification| {
                bytes += one.weight(None);
                let is_full = bytes >= record_bytes;
                if is_full {
                    bytes = 0;
                }
                is_full
            };
            for record in list.split_inclusive(ends_record) {
                Notification::encode_record(record, (keyspace, slot), version, effects);
            }
        }
    }
}

/// The events of a step that stores `new` over the live value `old`. A move has its own.
pub(crate) fn of_step(
    action: &Action,
    old: Option<&Value>,
    new: &Value,
) -> impl Iterator<Item = NotifyEvent> + use<> {
    let event = match action {
        Action::Put { .. } => Some(NotifyEvent::Set),
        Action::Add(_) => Some(NotifyEvent::IncrBy),
        Action::AddDecimal(_) => Some(NotifyEvent::IncrByFloat),
        Action::Append(_) => Some(NotifyEvent::Append),
        Action::SetRange { .. } => Some(NotifyEvent::SetRange),
        Action::SetBit { .. } => {
            old.is_none_or(|old| old.bytes != new.bytes).then_some(NotifyEvent::SetBit)
        }
        Action::Expire { expiry: Expiry::Never, .. } => Some(NotifyEvent::Persist),
        Action::Expire { .. } => Some(NotifyEvent::Expire),
        Action::Copy { .. } => Some(NotifyEvent::CopyTo),
        Action::Read
        | Action::Watch
        | Action::Delete
        | Action::Txn(_)
        | Action::Command(_)
        | Action::ReadRange { .. }
        | Action::Recall { .. }
        | Action::Unblock(_) => None,
    };
    let expires =
        matches!(action, Action::Put { expiry: Some(_), .. }) && new.header.expire_ms != 0;
    event.into_iter().chain(expires.then_some(NotifyEvent::Expire))
}

/// The event with which a command saves a collection, unless it [chooses](crate::db::Db::announce)
/// one by its arguments. Most are named after their command.
pub(crate) fn of_command(args: &[Bytes]) -> Option<NotifyEvent> {
    Some(match crate::redis::find(args)?.name {
        "geoadd" => NotifyEvent::ZAdd,
        "hgetdel" => NotifyEvent::HDel,
        "hmset" | "hsetnx" => NotifyEvent::HSet,
        "lpushx" => NotifyEvent::LPush,
        "rpushx" => NotifyEvent::RPush,
        "sort" => NotifyEvent::SortStore,
        "xgroup|create" => NotifyEvent::XGroupCreate,
        "xgroup|setid" => NotifyEvent::XGroupSetId,
        "xgroup|destroy" => NotifyEvent::XGroupDestroy,
        "xgroup|delconsumer" => NotifyEvent::XGroupDelConsumer,
        name => return NotifyEvent::named(name),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Client;

    /// Runs each line in an entry of its own, and compares that entry's notifications.
    #[track_caller]
    fn check(client: &mut Client, dialogue: &[(&str, &str)]) {
        client.overlay.record_notifications(Some((Slot::default(), NodeId::FIRST)));
        for (line, expected) in dialogue {
            client.run(line);
            assert_eq!(client.notified.join(", "), *expected, "{line}");
        }
    }

    #[test]
    fn nothing_is_recorded_by_default() {
        let mut client = Client::default();
        client.run("SET a 1");
        assert!(client.notified.is_empty());
    }

    #[test]
    fn events_are_named_and_ordered_as_in_redis() {
        let dialogue = [
            ("SET a 1 EX 9", "new a, set a, expire a"),
            ("SET a 2 NX", ""),
            ("RENAME a b", "new b, rename_from a, rename_to b"),
            ("BITFIELD b SET u8 0 1", "setbit b"),
            ("LPUSH b x", ""),
            ("RPUSH l x", "new l, rpush l"),
            ("LMOVE l m RIGHT LEFT", "new m, lpush m, rpop l, del l"),
            ("SINTERSTORE m none", "del m"),
            ("SINTERSTORE m none", ""),
            ("XADD s MAXLEN 0 * f v", "new s, xadd s, xtrim s"),
        ];
        check(&mut Client::default(), &dialogue);
    }

    #[test]
    fn write_over_expired_key_emits_expired_first() {
        let mut client = Client::default();
        client.now_ms = 2_000_000_000_000;
        client.check(&[("PSETEX a 5 v", "OK"), ("PSETEX b 5 v", "OK"), ("PSETEX c 5 v", "OK")]);
        client.now_ms += 10;
        let dialogue = [
            ("INCR a", "expired a, new a, incrby a"),
            ("SADD b x", "expired b, new b, sadd b"),
            ("DEL c", "expired c"),
        ];
        check(&mut client, &dialogue);
    }

    #[test]
    fn writes_that_are_rolled_back_announce_nothing() {
        let mut client = Client::default();
        client.runtime.memory = kvorum_core::RequestMemory::new(0);
        let flood =
            ["a", "b"].map(|key| format!("redis.call('set','{key}',('x'):rep(2^23))")).join(";");
        let script = &format!("EVAL redis.call('sadd','s','x');{flood} 0");
        check(&mut client, &[(script, ""), ("SET a 1", "new a, set a")]);
    }
}
