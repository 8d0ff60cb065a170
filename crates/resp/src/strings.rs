//! GET, SET and their variants as plain operations, which every keyspace supports.

use kvorum_commands::{SetOptions, TimeUnit, time_to_live};
use kvorum_core::{Expiry, Frame, Header, Item, Op, Reply, Want};

use crate::call::{Call, Handled};
use crate::error::{ErrorReply, unexpected};
use crate::queue::{Finish, Render};
use crate::{plan, strong_only};

/// `GET key`
pub(crate) fn get(call: &mut Call<'_, '_>) -> Handled {
    let key = call.key(1)?;
    call.one(Op::Get { key, want: Want::Value }, render_get)
}

pub(crate) fn render_get(reply: &Reply, finish: &mut Finish<'_>) -> Result<(), ErrorReply> {
    match string(reply)? {
        Some(item) if finish.is_large => finish.frame(Frame::Bulk(item.value.clone())),
        Some(item) => finish.out.bulk(&item.value),
        None => finish.out.null(),
    }
    Ok(())
}

/// `STRLEN key`
pub(crate) fn strlen(call: &mut Call<'_, '_>) -> Handled {
    // A read of the header would not count as a use of the key.
    if call.is_strong() {
        return plan::run(call);
    }
    header(call, |reply, finish| {
        finish.out.count(string(reply)?.map_or(0, |item| item.header.value_len.into()));
        Ok(())
    })
}

/// `TYPE key`
pub(crate) fn type_of(call: &mut Call<'_, '_>) -> Handled {
    header(call, |reply, finish| {
        finish.out.simple(found(reply)?.map_or("none", |item| item.header.value_type.name()));
        Ok(())
    })
}

/// `TTL key`
pub(crate) fn ttl(call: &mut Call<'_, '_>) -> Handled {
    header(call, |reply, finish| expiry(reply, finish, TimeUnit::Seconds))
}

/// `PTTL key`
pub(crate) fn pttl(call: &mut Call<'_, '_>) -> Handled {
    header(call, |reply, finish| expiry(reply, finish, TimeUnit::Milliseconds))
}

/// `EXPIRETIME key`
pub(crate) fn expiretime(call: &mut Call<'_, '_>) -> Handled {
    header(call, |reply, finish| expiry(reply, finish, TimeUnit::UnixSeconds))
}

/// `PEXPIRETIME key`
pub(crate) fn pexpiretime(call: &mut Call<'_, '_>) -> Handled {
    header(call, |reply, finish| expiry(reply, finish, TimeUnit::UnixMilliseconds))
}

/// `SET key value [NX | XX] [GET] [EX | PX | EXAT | PXAT time | KEEPTTL]`
pub(crate) fn set(call: &mut Call<'_, '_>) -> Handled {
    let option = match SetOptions::parse(call.args_from(3), call.calls.now().wall_ms)? {
        SetOptions { exists: Some(false), .. } => "NX",
        SetOptions { exists: Some(true), .. } => "XX",
        SetOptions { comparison: Some(_), .. } => "a comparison",
        SetOptions { get: true, .. } => "GET",
        SetOptions { expiry: None, .. } => "KEEPTTL",
        SetOptions { expiry: Some(expiry), .. } => return put(call, 2, expiry),
    };
    if call.is_strong() { plan::run(call) } else { Err(strong_only::option(call, option)) }
}

/// `SETEX key seconds value`
pub(crate) fn setex(call: &mut Call<'_, '_>) -> Handled {
    let expiry = TimeUnit::Seconds.expiry(call.arg(2), b"setex", call.calls.now().wall_ms)?;
    put(call, 3, expiry)
}

/// `PSETEX key milliseconds value`
pub(crate) fn psetex(call: &mut Call<'_, '_>) -> Handled {
    let expiry = TimeUnit::Milliseconds.expiry(call.arg(2), b"psetex", call.calls.now().wall_ms)?;
    put(call, 3, expiry)
}

fn put(call: &mut Call<'_, '_>, value: usize, expiry: Expiry) -> Handled {
    let key = call.key(1)?;
    let value = call.value(value)?;
    call.one(Op::Put { key, value, expiry, tag: 0 }, render_set)
}

pub(crate) fn render_set(reply: &Reply, finish: &mut Finish<'_>) -> Result<(), ErrorReply> {
    match reply {
        Reply::Written { acked, .. } => {
            finish.client.last_acked = *acked;
            finish.out.simple("OK");
            Ok(())
        }
        other => Err(unexpected(other)),
    }
}

/// Reads the header of the key.
fn header(call: &mut Call<'_, '_>, render: Render) -> Handled {
    let key = call.key(1)?;
    call.one(Op::Get { key, want: Want::Header }, render)
}

fn found(reply: &Reply) -> Result<Option<&Item>, ErrorReply> {
    match reply {
        Reply::Found(item) => Ok(Some(item)),
        Reply::Missing(_) => Ok(None),
        other => Err(unexpected(other)),
    }
}

/// The item that a get found; WRONGTYPE for a collection.
pub(crate) fn string(reply: &Reply) -> Result<Option<&Item>, ErrorReply> {
    match found(reply)? {
        Some(item) if item.header.value_type.is_collection() => Err(ErrorReply::wrong_type()),
        item => Ok(item),
    }
}

fn expiry(reply: &Reply, finish: &mut Finish<'_>, unit: TimeUnit) -> Result<(), ErrorReply> {
    let header: Option<&Header> = found(reply)?.map(|item| &item.header);
    finish.out.integer(time_to_live(header, unit, finish.node.now().wall_ms));
    Ok(())
}
