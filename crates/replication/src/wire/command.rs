//! Wire format of interpreted commands and their replies. Replies are also stored, in the Raft
//! reply cache.
//!
//! ```text
//! command: words | (key | verbs u8)* | writes u8 | [script] | [keyspace | grant*] | [wait]
//! reply:   frame | [words] | (channel | message | sharded u8)*
//! ```

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::codec::{
    get_bytes, get_duration, get_flag, get_optional, get_size, put_bytes, put_duration, put_flag,
    put_optional, put_size,
};
use kvorum_core::{
    Access, Command, CommandReply, DeniedCall, DeniedObject, Frame, Grant, Header, Item, NodeId,
    Permissions, Publication, ValueType, Verbs, Version, Wait, WaiterId,
};

use super::WireError;
use super::txn::PutValue;

/// [`Access::denied_commands`] is encoded as the prefix of a last grant, without verbs, on this pseudo
/// keyspace. That keeps the format readable for releases without the field.
const DENIED_COMMANDS: &str = "@denied";

pub(super) fn put_command(out: &mut BytesMut, command: &Command, put_value: &mut PutValue<'_>) {
    put_size(out, command.args.len());
    command.args.iter().for_each(|arg| put_value(out, arg));
    put_all(out, &command.keys, |out, (key, verbs)| {
        put_bytes(out, key);
        out.put_u8(verbs.bits());
    });
    put_flag(out, command.writes);
    put_optional(out, command.script.as_deref(), put_bytes);
    put_optional(out, command.access.as_deref(), put_access);
    put_optional(out, command.wait, |out, wait| {
        put_waiter(out, wait.waiter);
        out.put_u64_le(wait.since_ms);
        put_duration(out, wait.duration);
        put_flag(out, wait.renews);
    });
}

pub(super) fn get_command(input: &mut Bytes) -> Result<Command, WireError> {
    Ok(Command {
        args: get_all(input, get_bytes)?,
        keys: get_all(input, |input| Ok((get_bytes(input)?, get_verbs(input)?)))?,
        writes: get_flag(input)?,
        script: get_optional(input, get_bytes)?,
        access: get_optional(input, get_access)?.map(Arc::new),
        wait: get_optional(input, |input| {
            Ok(Wait {
                waiter: get_waiter(input)?,
                since_ms: input.try_get_u64_le()?,
                duration: get_duration(input)?,
                renews: get_flag(input)?,
            })
        })?,
    })
}

pub(super) fn put_waiter(out: &mut BytesMut, waiter: WaiterId) {
    out.put_u32_le(waiter.node.get());
    out.put_u64_le(waiter.number);
}

pub(super) fn get_waiter(input: &mut Bytes) -> Result<WaiterId, WireError> {
    let node = NodeId::new(input.try_get_u32_le()?).ok_or(WireError("invalid node of a waiter"))?;
    Ok(WaiterId { node, number: input.try_get_u64_le()? })
}

pub(super) fn put_command_reply(out: &mut BytesMut, reply: &CommandReply) {
    reply.frame.encode(out);
    put_optional(out, reply.blocked.as_deref(), put_words);
    put_all(out, &reply.published, |out, publication| {
        put_bytes(out, &publication.channel);
        put_bytes(out, &publication.message);
        put_flag(out, publication.sharded);
    });
}

/// `flushed` and `denied` are encoded in the enclosing step.
pub(super) fn get_command_reply(
    input: &mut Bytes,
    flushed: bool,
    denied: Option<DeniedCall>,
) -> Result<CommandReply, WireError> {
    Ok(CommandReply {
        frame: Frame::decode(input)?,
        blocked: get_optional(input, |input| get_all(input, get_bytes))?,
        published: get_all(input, |input| {
            Ok(Publication {
                channel: get_bytes(input)?,
                message: get_bytes(input)?,
                sharded: get_flag(input)?,
            })
        })?,
        flushed,
        denied,
    })
}

/// A denial in the shape of a step's previous item, which a command has none of and released nodes
/// ignore. The key is the object, and the value its kind and whether a script made the call.
pub(super) fn denial_to_item(denied: &DeniedCall) -> Item {
    let kind = match denied.object {
        DeniedObject::Command(_) => 1,
        DeniedObject::Key(_) => 2,
        DeniedObject::Channel(_) => 3,
    };
    let value = Bytes::copy_from_slice(&[kind, denied.in_script.into()]);
    let header = Header {
        version: Version::default(),
        tombstone: false,
        value_type: ValueType::STRING,
        tag: 0,
        expire_ms: 0,
        value_len: 2,
    };
    Item { key: Bytes::copy_from_slice(denied.object.name().as_bytes()), header, value }
}

pub(super) fn denial_from_item(item: &Item) -> Option<DeniedCall> {
    let name = String::from_utf8_lossy(&item.key).into_owned();
    let object = match item.value.first()? {
        1 => DeniedObject::Command(name),
        2 => DeniedObject::Key(name),
        3 => DeniedObject::Channel(name),
        _ => return None,
    };
    Some(DeniedCall { object, in_script: *item.value.get(1)? != 0 })
}

fn put_access(out: &mut BytesMut, access: &Access) {
    let put_grant = |out: &mut BytesMut, keyspaces: &str, prefix: &[u8], verbs: Verbs| {
        put_bytes(out, keyspaces.as_bytes());
        put_bytes(out, prefix);
        out.put_u8(verbs.bits());
    };
    let grants = access.permissions.grants();
    let has_denied = !access.denied_commands.is_empty();
    put_bytes(out, access.keyspace.as_bytes());
    put_size(out, grants.len() + usize::from(has_denied));
    for grant in grants {
        put_grant(out, &grant.keyspaces, &grant.prefix, grant.verbs);
    }
    if has_denied {
        put_grant(out, DENIED_COMMANDS, &access.denied_commands, Verbs::NONE);
    }
}

fn get_access(input: &mut Bytes) -> Result<Access, WireError> {
    let keyspace = get_name(input)?;
    let mut grants = get_all(input, |input| {
        Ok(Grant {
            keyspaces: get_name(input)?.into(),
            prefix: get_bytes(input)?,
            verbs: get_verbs(input)?,
        })
    })?;
    let denied = grants.iter().rposition(|grant| &*grant.keyspaces == DENIED_COMMANDS);
    let denied_commands = denied.map(|index| grants.remove(index).prefix).unwrap_or_default();
    Ok(Access { keyspace, permissions: Permissions::new(grants), denied_commands })
}

fn get_name(input: &mut Bytes) -> Result<String, WireError> {
    String::from_utf8(get_bytes(input)?.into()).map_err(|_| WireError("a name is not UTF-8"))
}

fn get_verbs(input: &mut Bytes) -> Result<Verbs, WireError> {
    Ok(Verbs::from_bits(input.try_get_u8()?))
}

fn put_words(out: &mut BytesMut, words: &[Bytes]) {
    put_all(out, words, |out, word| put_bytes(out, word));
}

fn put_all<T>(out: &mut BytesMut, items: &[T], put: impl Fn(&mut BytesMut, &T)) {
    put_size(out, items.len());
    items.iter().for_each(|item| put(out, item));
}

fn get_all<T>(
    input: &mut Bytes,
    get: impl Fn(&mut Bytes) -> Result<T, WireError>,
) -> Result<Vec<T>, WireError> {
    (0..get_size(input)?).map(|_| get(input)).collect()
}
