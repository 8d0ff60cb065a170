//! The failure of a Redis command that one front end runs for another.

use kvorum_core::Executed;

/// The error reply of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandFailure {
    /// The Redis error code.
    pub code: &'static str,
    /// The message, which ends with the outcome.
    pub text: String,
    /// Whether the command may have changed anything.
    pub executed: Executed,
}

impl CommandFailure {
    /// The end of the text of a command that has changed nothing.
    const NOT_EXECUTED: &str = "nothing was executed";
    const UNKNOWN: &str = "the outcome is unknown";

    /// A failure whose text ends with its outcome.
    #[must_use]
    pub fn new(code: &'static str, text: &str, executed: Executed) -> CommandFailure {
        let outcome = if executed == Executed::No { Self::NOT_EXECUTED } else { Self::UNKNOWN };
        let text = text.trim_end_matches(Self::NOT_EXECUTED).trim_end_matches(Self::UNKNOWN);
        let text = format!("{}; {outcome}", text.trim_end_matches([';', ' ', '.']));
        CommandFailure { code, text, executed }
    }
}
