//! Mutation testing of sessions. The code asks with [`mutated!`](kvorum_core::mutated).

/// A rule to break.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// A gap in the change feed does not invalidate the caches of tracking clients.
    KeepCachesAfterGap,
    /// Start later commands before a command on many keys has submitted its last one.
    OvertakeLongCommands,
}
