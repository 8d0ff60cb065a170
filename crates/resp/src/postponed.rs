//! Queued commands that cannot be part of a transaction's log entry, because they concern the connection
//! or the server. They run once the transaction has committed, and their replies complete the array of EXEC.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::arg::Arg;
use crate::encoder::Encoder;
use crate::table::Command;

/// Whether a command is postponed. None of these changes which keys the commands behind it read or write.
pub(crate) fn is_postponed(command: &Command) -> bool {
    matches!(
        command.name,
        "auth"
            | "client|info"
            | "client|list"
            | "client|pause"
            | "client|setinfo"
            | "client|setname"
            | "client|unpause"
            | "config|resetstat"
            | "punsubscribe"
            | "sunsubscribe"
            | "unsubscribe"
    ) || matches!(command.top_name(), "commandlog" | "latency" | "slowlog")
}

/// Whether a command that would reply at once must show the effects of postponed ones before it.
pub(crate) fn observes(command: &Command) -> bool {
    matches!(command.name, "client|getname" | "info") || command.top_name() == "pubsub"
}

/// A part of the reply to EXEC.
pub(crate) enum Piece {
    Command(Vec<Arg>),
    /// The replies of the other commands up to the next postponed one.
    Replies(Bytes),
}

impl Piece {
    /// Its memory, in bytes.
    pub(crate) fn weight(&self) -> usize {
        match self {
            Piece::Command(args) => args.iter().map(|arg| arg.len() + size_of::<Arg>()).sum(),
            Piece::Replies(replies) => replies.len(),
        }
    }
}

/// The rest of the reply to EXEC, from the first postponed command on. It ends with replies, even if there
/// are none, and so is not empty before the last command has replied.
pub(crate) type Rest = VecDeque<Piece>;

/// Diverts what is written behind the first postponed command into a [`Rest`].
#[derive(Default)]
pub(crate) struct Diversion {
    /// The encoder that was in place before.
    original: Option<Encoder>,
    rest: Rest,
}

impl Diversion {
    pub(crate) fn postpone(&mut self, args: Vec<Arg>, out: &mut Encoder) {
        if self.original.is_some() {
            self.rest.push_back(Piece::Replies(out.take()));
        } else {
            let original = std::mem::take(out);
            out.version = original.version;
            self.original = Some(original);
        }
        self.rest.push_back(Piece::Command(args));
    }

    pub(crate) fn end(mut self, out: &mut Encoder) -> Rest {
        if let Some(original) = self.original {
            self.rest.push_back(Piece::Replies(std::mem::replace(out, original).take()));
        }
        self.rest
    }
}
