//! Compact encoding of the replies that client sessions cache.

use bytes::{Bytes, BytesMut};
use kvorum_commands::command_version;
use kvorum_core::codec::{get_bytes, put_bytes};
use kvorum_core::{Error, Hlc, Outcome, Reply};

use crate::wire::WireError;
use crate::wire::txn::{get_answer, put_answer};

/// The longest cached reply. For a longer one, only the execution is recorded.
pub(crate) const LONGEST: usize = 1024;
/// The bits that tell kinds of answers apart.
pub(crate) const KINDS: u8 = 3;

/// Reply kinds.
mod kind {
    pub(crate) const WROTE_NEW: u8 = 0;
    pub(crate) const WROTE_OVER: u8 = 1;
    pub(crate) const ANSWERED: u8 = 2;
    pub(crate) const LOST: u8 = 3;
}

/// The position of a command in the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommandPosition {
    /// The index of its entry.
    pub(crate) index: u64,
    /// The stamp of its entry.
    pub(crate) stamp: Hlc,
    /// The number of the command in the entry.
    pub(crate) ordinal: u32,
}

/// A reply, reduced to the parts that its log position does not imply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CachedReply {
    kind: u8,
    answer: Bytes,
}

impl CachedReply {
    /// Encodes a reply in up to `most` bytes.
    pub(crate) fn of(reply: &Reply, most: usize) -> CachedReply {
        let mut answer = BytesMut::new();
        let mut kind = kind::LOST;
        match reply {
            Reply::Written { was_live: false, .. } => kind = kind::WROTE_NEW,
            Reply::Written { was_live: true, .. } => kind = kind::WROTE_OVER,
            Reply::Txn(told) => {
                put_answer(&mut answer, told);
                kind = kind::ANSWERED;
            }
            Reply::Found(_)
            | Reply::Missing(_)
            | Reply::Page(..)
            | Reply::Count(_)
            | Reply::Feed(_)
            | Reply::Dump(_)
            | Reply::Batch(_) => {}
        }
        if answer.len() > most.min(LONGEST) {
            return CachedReply { kind: kind::LOST, answer: Bytes::new() };
        }
        CachedReply { kind, answer: answer.freeze() }
    }

    /// The answer to the command with this stamp and number.
    ///
    /// # Errors
    /// [`WireError`] if a cached reply is malformed.
    pub(crate) fn outcome(
        &self,
        stamp: Hlc,
        ordinal: u32,
        majority: usize,
    ) -> Result<Outcome<Reply>, WireError> {
        let version = command_version(stamp, ordinal);
        let written = |was_live| Ok(Ok(Reply::Written { version, acked: majority, was_live }));
        match self.kind {
            kind::WROTE_NEW => written(false),
            kind::WROTE_OVER => written(true),
            kind::ANSWERED => Ok(Ok(Reply::Txn(get_answer(&mut self.answer.clone())?))),
            _ => Ok(Err(Error::SessionLost)),
        }
    }

    /// Bytes of the answer.
    pub(crate) const fn len(&self) -> usize {
        self.answer.len()
    }

    /// Its kind, as [`CachedReply::get`] wants it.
    pub(crate) const fn kind(&self) -> u8 {
        self.kind
    }

    /// Appends what goes after the kind.
    pub(crate) fn put(&self, out: &mut BytesMut) {
        if self.kind == kind::ANSWERED {
            put_bytes(out, &self.answer);
        }
    }

    /// Takes what [`CachedReply::put`] appended.
    ///
    /// # Errors
    /// [`WireError`] if it is none.
    pub(crate) fn get(kind: u8, input: &mut Bytes) -> Result<CachedReply, WireError> {
        let answer = if kind == kind::ANSWERED { get_bytes(input)? } else { Bytes::new() };
        Ok(CachedReply { kind, answer })
    }
}
