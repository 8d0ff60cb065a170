//! Consistency levels.

use std::fmt;
use std::str::FromStr;

use crate::{Error, Mode, Op};

/// A consistency level: the number of replicas involved in an eventual keyspace, or the read
/// protocol in a strong one. [`Consistency::check`] rejects levels that do not apply to a keyspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Consistency {
    /// Eventual keyspaces: one replica.
    One,
    /// A majority of the assigned replicas, whether they are alive or not. Writes of strong
    /// keyspaces always have it; a read of one is [`Consistency::Safe`] by it.
    Quorum,
    /// Eventual keyspaces: every assigned replica.
    All,
    /// Reads of strong keyspaces: linearizable. The leader answers by itself while it has a lease,
    /// which rests on clocks that measure half a second alike.
    Lease,
    /// Reads of strong keyspaces: linearizable whatever clocks do. The leader asks a majority
    /// whether it still leads.
    Safe,
    /// Reads of strong keyspaces: linearizable. Any replica answers when it has what the leader
    /// had committed.
    Follower,
    /// Reads of strong keyspaces: any replica answers with what was true at some moment at most so
    /// long before the read began, or later.
    Stale {
        /// How long, in milliseconds.
        max_ms: u32,
    },
    /// Eventual keyspaces: one replica in the region of the node that receives the request.
    LocalOne,
    /// Eventual keyspaces: a majority of the replicas in that region.
    LocalQuorum,
}

/// Those that are only a word.
const WORDS: [Consistency; 8] = [
    Consistency::One,
    Consistency::Quorum,
    Consistency::All,
    Consistency::Lease,
    Consistency::Safe,
    Consistency::Follower,
    Consistency::LocalOne,
    Consistency::LocalQuorum,
];

/// The word before the milliseconds of [`Consistency::Stale`].
const STALE: &str = "stale:";

impl Consistency {
    /// The number of replicas required out of `assigned`; a local level counts those of one region.
    #[must_use]
    pub const fn required(self, assigned: usize) -> usize {
        match self {
            Consistency::One | Consistency::LocalOne | Consistency::Stale { .. } => 1,
            Consistency::Quorum
            | Consistency::LocalQuorum
            | Consistency::Lease
            | Consistency::Safe
            | Consistency::Follower => assigned / 2 + 1,
            Consistency::All => assigned,
        }
    }

    /// Whether only the replicas of one region count.
    #[must_use]
    pub const fn is_local(self) -> bool {
        matches!(self, Consistency::LocalOne | Consistency::LocalQuorum)
    }

    /// Whether it is `ONE` or `LOCAL_ONE`.
    #[must_use]
    pub const fn is_one(self) -> bool {
        matches!(self, Consistency::One | Consistency::LocalOne)
    }

    /// The same level over the replicas of all regions.
    #[must_use]
    pub const fn global(self) -> Consistency {
        match self {
            Consistency::LocalOne => Consistency::One,
            Consistency::LocalQuorum => Consistency::Quorum,
            level => level,
        }
    }

    /// A majority of the replicas that this level counts.
    #[must_use]
    pub const fn majority(self) -> Consistency {
        if self.is_local() { Consistency::LocalQuorum } else { Consistency::Quorum }
    }

    /// Whether any replica of a strong partition may answer.
    #[must_use]
    pub const fn by_any_replica(self) -> bool {
        matches!(self, Consistency::Follower | Consistency::Stale { .. })
    }

    /// Whether it only says how to read.
    #[must_use]
    pub const fn is_of_reads(self) -> bool {
        matches!(self, Consistency::Lease | Consistency::Safe) || self.by_any_replica()
    }

    /// Checks whether it means something for an operation in a keyspace of a mode.
    ///
    /// # Errors
    /// [`Error::Invalid`] that names what does.
    pub fn check(self, mode: Mode, op: &Op) -> Result<(), Error> {
        let (fits, known) = match (mode, op.is_write()) {
            (Mode::Eventual, _) => (
                !self.is_of_reads(),
                "in an eventual keyspace the consistency levels are one, quorum and all, and \
                 local_one and local_quorum",
            ),
            (Mode::Strong, false) => (
                self.is_of_reads() || self == Consistency::Quorum,
                "in a strong keyspace the consistency levels of reads are lease, safe (or \
                 quorum), follower and stale:MILLISECONDS",
            ),
            (Mode::Strong, true) => (
                self == Consistency::Quorum,
                "in a strong keyspace the consistency level of every write is quorum",
            ),
        };
        if fits { Ok(()) } else { Err(Error::invalid(format!("{known}; {self} is none of them"))) }
    }
}

impl fmt::Display for Consistency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Consistency::One => "one",
            Consistency::Quorum => "quorum",
            Consistency::All => "all",
            Consistency::Lease => "lease",
            Consistency::Safe => "safe",
            Consistency::Follower => "follower",
            Consistency::LocalOne => "local_one",
            Consistency::LocalQuorum => "local_quorum",
            Consistency::Stale { max_ms } => return write!(f, "{STALE}{max_ms}"),
        })
    }
}

/// Reads the name of a level in any case; `stale` is followed by milliseconds: `stale:500`.
impl FromStr for Consistency {
    type Err = UnknownConsistency;

    fn from_str(text: &str) -> Result<Consistency, UnknownConsistency> {
        let text = text.to_ascii_lowercase().replace("local-", "local_");
        if let Some(max_ms) = text.strip_prefix(STALE) {
            let max_ms = max_ms.parse().map_err(|_| UnknownConsistency)?;
            return Ok(Consistency::Stale { max_ms });
        }
        WORDS.into_iter().find(|level| level.to_string() == text).ok_or(UnknownConsistency)
    }
}

/// A text that names no consistency level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the consistency levels are one, quorum and all, within a region local_one and local_quorum, \
     and for reads of strong keyspaces lease, safe, follower and stale:MILLISECONDS (up to \
     4294967295)"
)]
pub struct UnknownConsistency;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Want;

    fn all() -> impl Iterator<Item = Consistency> {
        WORDS.into_iter().chain([Consistency::Stale { max_ms: 500 }])
    }

    #[test]
    fn every_level_is_read_as_it_is_written() {
        for level in all() {
            assert_eq!(level.to_string().parse(), Ok(level));
            assert_eq!(level.to_string().to_uppercase().parse(), Ok(level));
        }
        for text in ["", "most", "stale", "stale:", "stale:-1", "stale:1s"] {
            assert_eq!(text.parse::<Consistency>(), Err(UnknownConsistency), "{text}");
        }
    }

    #[test]
    fn unsupported_level_error_lists_valid_levels() {
        let read = Op::Get { key: "k".into(), want: Want::Value };
        let write = Op::Delete { key: "k".into() };
        let known = |mode, op: &Op| {
            let known = all().filter(|level| level.check(mode, op).is_ok());
            known.map(|level| level.to_string()).collect::<Vec<_>>()
        };
        let eventual = ["one", "quorum", "all", "local_one", "local_quorum"];
        assert_eq!(known(Mode::Eventual, &read), eventual);
        assert_eq!(known(Mode::Eventual, &write), eventual);
        let reads = ["quorum", "lease", "safe", "follower", "stale:500"];
        assert_eq!(known(Mode::Strong, &read), reads);
        assert_eq!(known(Mode::Strong, &write), ["quorum"]);
        let error = Consistency::One.check(Mode::Strong, &read).unwrap_err();
        assert!(error.to_string().contains("lease, safe (or quorum), follower"), "{error}");
    }
}
