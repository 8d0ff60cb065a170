//! Typed replies to reads and writes.

use kvorum_core::{Error, Executed, Item, Op, Outcome, Reply, Version, Want};

/// The reply to a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// There is a live value.
    Found(Item),
    /// There is none; the version of the deletion or of the expired value, if any.
    Missing(Option<Version>),
}

impl TryFrom<Reply> for Lookup {
    type Error = Error;

    fn try_from(reply: Reply) -> Outcome<Lookup> {
        match reply {
            Reply::Found(item) => Ok(Lookup::Found(item)),
            Reply::Missing(version) => Ok(Lookup::Missing(version)),
            _ => Err(lost(false)),
        }
    }
}

/// The reply to a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    /// The version under which it took effect.
    pub version: Version,
    /// How many replicas had it durable by then.
    pub acked: u32,
    /// Whether the key was live before.
    pub was_live: bool,
}

impl TryFrom<Reply> for Written {
    type Error = Error;

    fn try_from(reply: Reply) -> Outcome<Written> {
        match reply {
            Reply::Written { version, acked, was_live } => {
                Ok(Written { version, acked: u32::try_from(acked).unwrap_or(u32::MAX), was_live })
            }
            _ => Err(lost(true)),
        }
    }
}

/// Whether an operation reads the value of a key, and so needs a string.
pub const fn needs_string(op: &Op) -> bool {
    matches!(op, Op::Get { want: Want::Value, .. })
}

/// Refuses a collection, which the shard returns with an empty value.
///
/// # Errors
/// [`Error::WrongType`] if the reply found one.
pub fn string_only(reply: Reply) -> Outcome<Reply> {
    match &reply {
        Reply::Found(item) if item.header.value_type.is_collection() => {
            Err(Error::WrongType(item.header.value_type))
        }
        _ => Ok(reply),
    }
}

/// Zeroes the length of each collection in a reply: it is that of internal metadata.
pub fn without_metadata(mut reply: Reply) -> Reply {
    let hide = |item: &mut Item| {
        if item.header.value_type.is_collection() {
            item.header.value_len = 0;
        }
    };
    match &mut reply {
        Reply::Found(item) => hide(item),
        Reply::Page(items, _) => items.iter_mut().for_each(hide),
        Reply::Txn(answer) => {
            answer.steps.iter_mut().filter_map(|done| done.previous.as_mut()).for_each(hide);
        }
        _ => {}
    }
    reply
}

/// The error for an answer that never came or that belongs to another question.
pub const fn lost(was_write: bool) -> Error {
    let executed = if was_write { Executed::Unknown } else { Executed::No };
    Error::CoordinatorLost { executed }
}
