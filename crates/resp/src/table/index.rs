//! Finds commands by their names.

use std::sync::LazyLock;

use kvorum_commands::Names;

use super::{COMMANDS, Command};

static INDEX: LazyLock<Names<usize>> =
    LazyLock::new(|| COMMANDS.iter().map(|command| command.name).zip(0..).collect());

/// The index of the command with this name, in any case.
pub(crate) fn index_of(name: &[u8]) -> Option<usize> {
    INDEX.get(name)
}

/// The command with this name, in any case.
pub(crate) fn find(name: &[u8]) -> Option<&'static Command> {
    COMMANDS.get(index_of(name)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_lookup_is_case_insensitive() {
        for (index, command) in COMMANDS.iter().enumerate() {
            assert_eq!(index_of(command.name.as_bytes()), Some(index), "{}", command.name);
            assert_eq!(index_of(command.name.to_uppercase().as_bytes()), Some(index));
        }
        for name in ["", "ge", "gets", "PSYNC", "get\0", &"get".repeat(100)] {
            assert_eq!(index_of(name.as_bytes()), None, "{name:?}");
        }
    }
}
