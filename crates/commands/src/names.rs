//! A table of command names, in which case does not matter.

use std::collections::HashMap;

use foldhash::fast::FixedState;

/// The length of a name, and the name in lower case. Keys of one size are cheap to hash and compare.
type Key = [u8; 32];

/// Values by the names of commands.
#[derive(Debug)]
pub struct Names<T>(HashMap<Key, T, FixedState>);

impl<T: Copy> Names<T> {
    /// The value of a name.
    #[must_use]
    pub fn get(&self, name: &[u8]) -> Option<T> {
        self.0.get(&key(name)?).copied()
    }
}

impl<'a, T> FromIterator<(&'a str, T)> for Names<T> {
    fn from_iter<I: IntoIterator<Item = (&'a str, T)>>(rows: I) -> Names<T> {
        let keyed = |(name, value): (&str, T)| Some((key(name.as_bytes())?, value));
        Names(rows.into_iter().filter_map(keyed).collect())
    }
}

#[inline]
fn key(name: &[u8]) -> Option<Key> {
    let mut key = Key::default();
    key.get_mut(1..=name.len())?.copy_from_slice(name);
    key.make_ascii_lowercase();
    key[0] = name.len() as u8;
    Some(key)
}
