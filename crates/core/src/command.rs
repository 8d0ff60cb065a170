//! Redis commands that the leader interprets: those on collections, and scripts.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::{Denial, DeniedCall, Frame, NodeId, Permissions, Verbs};

/// Upper bound on the encoding of a denial, without its object.
const DENIAL_OVERHEAD: usize = 64;

/// The pseudo keyspace on which grants for pub/sub channels are given.
pub const CHANNELS: &str = "@channels";

/// A command as a [step](crate::Action::Command) of a transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Command {
    /// Its words, the name first. EVAL travels as EVALSHA, and FCALL with the SHA-1 of the library before
    /// the function's name.
    pub args: Vec<Bytes>,
    /// The keys that it declares, and the permissions that it needs on each.
    pub keys: Vec<(Bytes, Verbs)>,
    /// Whether it must go through the log: it may write, publish or block.
    pub writes: bool,
    /// The source of its script, unless an earlier step of the transaction has it.
    pub script: Option<Bytes>,
    /// The caller's permissions, for keys that are not declared. `None` allows everything.
    pub access: Option<Arc<Access>>,
    /// Lets the leader hold a command that would block, if it is alone in its request.
    pub wait: Option<Wait>,
}

impl Command {
    /// The key of a step whose command declares none. It only routes the request.
    pub const NO_KEY: Bytes = Bytes::from_static(b"\0");

    /// Whether it is EVAL, FCALL or one of their variants.
    #[must_use]
    pub fn is_script(&self) -> bool {
        self.name_starts_with(&["eval", "fcall"])
    }

    /// Whether it is FCALL or its read-only variant.
    #[must_use]
    pub fn is_function(&self) -> bool {
        self.name_starts_with(&["fcall"])
    }

    /// Whether it may give a key or a hash field an expiry time.
    #[must_use]
    pub fn may_set_expiry(&self) -> bool {
        let names = ["hexpire", "hpexpire", "hsetex", "hgetex", "increx", "restore", "kv.set-if"];
        self.writes && (self.is_script() || self.name_starts_with(&names))
    }

    fn name_starts_with(&self, prefixes: &[&str]) -> bool {
        prefixes.iter().any(|prefix| {
            let start = self.args.first().and_then(|name| name.get(..prefix.len()));
            start.is_some_and(|start| start.eq_ignore_ascii_case(prefix.as_bytes()))
        })
    }

    /// Bytes of its words and script.
    #[must_use]
    pub fn weight(&self) -> usize {
        self.args.iter().chain(&self.script).map(|word| word.len() + 2).sum()
    }
}

/// A user's permissions on the keys of one keyspace, and on channels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Access {
    /// The name of the keyspace.
    pub keyspace: String,
    /// The grants that cover it or [`CHANNELS`].
    pub permissions: Permissions,
    /// The names of the commands that a script may not call, separated by spaces.
    pub denied_commands: Bytes,
}

impl Access {
    /// Whether a script may not call a command.
    #[must_use]
    pub fn denies(&self, command: &str) -> bool {
        self.denied_commands.split(|byte| *byte == b' ').any(|name| name == command.as_bytes())
    }
}

/// One round of a blocking command. A client that waits longer sends another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wait {
    /// The same in every round.
    pub waiter: WaiterId,
    /// The cluster time at which the client began to wait. It orders waiters on a new leader.
    pub since_ms: u64,
    /// How long this round lasts, at most [`Wait::ROUND`]. Zero cancels it: it is not executed.
    pub duration: Duration,
    /// Another round follows, so the waiter keeps its place in the queue.
    pub renews: bool,
}

impl Wait {
    /// The longest round. The replies of the node's later writes stay cached until it ends.
    pub const ROUND: Duration = Duration::from_secs(5);
    /// The request's deadline lies this far after the round, to outlast a failover.
    pub const GRACE: Duration = Duration::from_secs(10);
}

/// Identifies a blocked command in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WaiterId {
    /// The node or gateway of the client.
    pub node: NodeId,
    /// Not used twice on that node, even after a restart.
    pub number: u64,
}

/// The result of a [`Command`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandReply {
    /// The reply; for a blocked command, the one it gives on timeout.
    pub frame: Frame,
    /// Set if the command would block: the words of its next round, with `$` resolved. There are
    /// none if they stay the same.
    pub blocked: Option<Vec<Bytes>>,
    /// Messages that the requesting node must deliver.
    pub published: Vec<Publication>,
    /// Whether it flushed the keyspace, which only the leader can tell of a script.
    pub flushed: bool,
    /// The last call that the user lacked a permission for, also if a script caught the error.
    pub denied: Option<DeniedCall>,
}

impl CommandReply {
    /// Upper bound on its encoded size.
    #[must_use]
    pub fn weight(&self) -> usize {
        let words = self.blocked.iter().flatten().map(|word| word.len() + Frame::OVERHEAD);
        words.chain(self.published.iter().map(Publication::weight)).sum::<usize>()
            + self.frame.weight()
            + self.denied.as_ref().map_or(0, |denied| denied.object.name().len() + DENIAL_OVERHEAD)
    }
}

/// A pub/sub message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publication {
    /// Its channel.
    pub channel: Bytes,
    /// Its payload.
    pub message: Bytes,
    /// Whether it is for a shard channel (SPUBLISH).
    pub sharded: bool,
}

impl Publication {
    /// Checks that a user may publish on a channel. Those of Sentinel are for administrators, because its
    /// clients connect and log in wherever a message tells them to.
    ///
    /// # Errors
    /// The permission that is missing.
    pub fn check_channel(permissions: &Permissions, channel: &[u8]) -> Result<(), Denial> {
        permissions.check_key(CHANNELS, channel, Verbs::WRITE)?;
        match channel {
            b"+switch-master" | b"+sentinel" | b"+reboot" => {
                permissions.check_prefix("*", b"", Verbs::ADMIN)
            }
            _ => Ok(()),
        }
    }

    /// Upper bound on its encoded size.
    #[must_use]
    pub const fn weight(&self) -> usize {
        self.channel.len() + self.message.len() + Frame::OVERHEAD
    }
}
