//! A hash table of command names.

use std::sync::LazyLock;

use super::{COMMANDS, Command};

/// Places of the index: a power of two, several times the number of commands.
const PLACES: usize = 1024;
/// An empty place.
const NONE: u16 = u16::MAX;

/// For each hash of a name the index of the command, found by linear probing.
static INDEX: LazyLock<[u16; PLACES]> = LazyLock::new(index);

/// FNV-1a over the name in lower case.
const fn hash(name: &[u8]) -> usize {
    let mut hash: u32 = 0x811c_9dc5;
    let mut rest = name;
    while let [byte, behind @ ..] = rest {
        hash = (hash ^ byte.to_ascii_lowercase() as u32).wrapping_mul(0x0100_0193);
        rest = behind;
    }
    (hash ^ (hash >> 16)) as usize % PLACES
}

fn index() -> [u16; PLACES] {
    let mut places = [NONE; PLACES];
    for (at, command) in (0..).zip(COMMANDS.iter()) {
        let (before, from) = places.split_at_mut(hash(command.name.as_bytes()));
        if let Some(place) = from.iter_mut().chain(before).find(|place| **place == NONE) {
            *place = at;
        }
    }
    places
}

/// The index of the command with this name, in any case.
pub(crate) fn index_of(name: &[u8]) -> Option<usize> {
    let (before, from) = INDEX.split_at(hash(name));
    for &place in from.iter().chain(before).take_while(|&&place| place != NONE) {
        let index = usize::from(place);
        if COMMANDS.get(index)?.name.as_bytes().eq_ignore_ascii_case(name) {
            return Some(index);
        }
    }
    None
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
        assert!(COMMANDS.len() < PLACES / 2);
        for (index, command) in COMMANDS.iter().enumerate() {
            assert_eq!(index_of(command.name.as_bytes()), Some(index), "{}", command.name);
            assert_eq!(index_of(command.name.to_uppercase().as_bytes()), Some(index));
        }
        for name in ["", "ge", "gets", "PSYNC", "get\0"] {
            assert_eq!(index_of(name.as_bytes()), None, "{name:?}");
        }
    }
}
