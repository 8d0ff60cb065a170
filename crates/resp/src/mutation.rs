//! Mutation testing of sessions. The code asks with [`mutated!`](kvorum_core::mutated).

/// A rule to break.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// Start later commands before a command on many keys has submitted its last one.
    OvertakeLongCommands,
}
