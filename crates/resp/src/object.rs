//! OBJECT where there are only strings: in eventual keyspaces, and in a cluster that has not enabled
//! collections. Elsewhere the leader interprets it.

use kvorum_commands::string_encoding;
use kvorum_core::{Op, Want};

use crate::call::{Call, Handled};
use crate::error::ErrorReply;
use crate::plan;
use crate::queue::Render;
use crate::strings::string;

/// `OBJECT ENCODING key`
pub(crate) fn encoding(call: &mut Call<'_, '_>) -> Handled {
    inspect(call, Want::Value, |reply, finish| {
        match string(reply)? {
            Some(item) => finish.out.bulk(string_encoding(&item.value).as_bytes()),
            None => finish.out.null(),
        }
        Ok(())
    })
}

/// `OBJECT REFCOUNT key`: values are not shared.
pub(crate) fn refcount(call: &mut Call<'_, '_>) -> Handled {
    inspect(call, Want::Header, |reply, finish| {
        match string(reply)? {
            Some(_) => finish.out.integer(1),
            None => finish.out.null(),
        }
        Ok(())
    })
}

/// `OBJECT FREQ key`
pub(crate) fn freq(call: &mut Call<'_, '_>) -> Handled {
    inspect(call, Want::Header, |reply, finish| {
        if string(reply)?.is_some() {
            return Err(ErrorReply::err(
                "An LFU maxmemory policy is not selected, access frequency not tracked. Please \
                 note that when switching between policies at runtime LRU and LFU data will take \
                 some time to adjust.",
            ));
        }
        finish.out.null();
        Ok(())
    })
}

fn inspect(call: &mut Call<'_, '_>, want: Want, render: Render) -> Handled {
    if call.is_strong() {
        return plan::run(call);
    }
    let key = call.key(2)?;
    call.one(Op::Get { key, want }, render)
}
