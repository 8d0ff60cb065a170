//! Key specifications: where a command's keys are, in the terms of Redis's COMMAND reply.

use bytes::Bytes;
use kvorum_core::Verbs;

use crate::args::{is, parse_integer};

/// A run of keys among the words of a command.
#[derive(Clone, Copy, Debug)]
pub struct KeySpec {
    /// How the keys are used: one of `RO`, `RW`, `OW` and `RM`, then `access`, `update` and so on.
    pub flags: &'static [&'static str],
    /// Where the search starts.
    pub begin: BeginSearch,
    /// Which words from there on are keys.
    pub find: FindKeys,
}

/// The start of a [`KeySpec`].
#[derive(Clone, Copy, Debug)]
pub enum BeginSearch {
    /// This index.
    Index(usize),
    /// After the first occurrence of a keyword from an index on.
    Keyword(&'static str, usize),
    /// Where the command's own parser finds it; "unknown" in COMMAND.
    Parsed(fn(&[&[u8]]) -> Option<usize>),
}

/// The extent of a [`KeySpec`].
#[derive(Clone, Copy, Debug)]
pub enum FindKeys {
    /// Every `step`th word up to `last`, which counts from the start or, if negative, from the end.
    /// With a `limit` of 2, only the first half of the remaining words counts.
    Range {
        /// The last key.
        last: isize,
        /// The distance between keys.
        step: usize,
        /// The divisor of the remaining words; 0 for none.
        limit: usize,
    },
    /// A count, then so many keys.
    Counted {
        /// The distance between keys.
        step: usize,
    },
}

impl KeySpec {
    /// The value is returned.
    pub const READ: &'static [&'static str] = &["RO", "access"];
    /// Only metadata such as the length is returned.
    pub const INSPECT: &'static [&'static str] = &["RO"];
    /// Elements are added.
    pub const INSERT: &'static [&'static str] = &["RW", "insert"];
    /// Elements are added or changed.
    pub const UPDATE: &'static [&'static str] = &["RW", "update"];
    /// Elements are removed.
    pub const REMOVE: &'static [&'static str] = &["RW", "delete"];
    /// Elements are removed and returned.
    pub const POP: &'static [&'static str] = &["RW", "access", "delete"];
    /// The value is changed and returned.
    pub const MODIFY: &'static [&'static str] = &["RW", "access", "update"];
    /// The key is replaced.
    pub const OVERWRITE: &'static [&'static str] = &["OW", "update"];
    /// The key is deleted.
    pub const DELETE: &'static [&'static str] = &["RM", "delete"];

    /// One key.
    #[must_use]
    pub const fn at(index: usize, flags: &'static [&'static str]) -> KeySpec {
        KeySpec::range(index, 0, 1, flags)
    }

    /// Keys from `index` on; see [`FindKeys::Range`].
    #[must_use]
    pub const fn range(
        index: usize,
        last: isize,
        step: usize,
        flags: &'static [&'static str],
    ) -> KeySpec {
        let find = FindKeys::Range { last, step, limit: 0 };
        KeySpec { flags, begin: BeginSearch::Index(index), find }
    }

    /// A count at `index`, then so many keys.
    #[must_use]
    pub const fn counted(index: usize, flags: &'static [&'static str]) -> KeySpec {
        KeySpec { flags, begin: BeginSearch::Index(index), find: FindKeys::Counted { step: 1 } }
    }

    /// The indexes of its keys; none if the words are malformed.
    pub fn indexes<W: AsRef<[u8]>>(&self, words: &[W]) -> impl Iterator<Item = usize> + use<W> {
        let (range, step) = self.locate(words).unwrap_or((0..0, 1));
        range.step_by(step)
    }

    /// The permissions that its keys need.
    #[must_use]
    pub fn verbs(&self) -> Verbs {
        match self.flags {
            ["RO", ..] => Verbs::READ,
            ["RM", "access", ..] => Verbs::READ | Verbs::DELETE,
            ["RM", ..] => Verbs::DELETE,
            [_, "access", ..] => Verbs::READ | Verbs::WRITE,
            _ => Verbs::WRITE,
        }
    }

    /// Its keys, each with the permissions that it needs.
    pub(crate) fn keys(&self, words: &[Bytes]) -> impl Iterator<Item = (Bytes, Verbs)> {
        let verbs = self.verbs();
        self.indexes(words).filter_map(move |index| Some((words.get(index)?.clone(), verbs)))
    }

    fn locate(&self, words: &[impl AsRef<[u8]>]) -> Option<(std::ops::Range<usize>, usize)> {
        let first = match self.begin {
            BeginSearch::Index(index) => index,
            BeginSearch::Parsed(find) => {
                find(&words.iter().map(AsRef::as_ref).collect::<Vec<_>>())?
            }
            BeginSearch::Keyword("STREAMS", _) => {
                // A group or consumer may be named like the keyword.
                let mut index = 1;
                while !is(words.get(index)?.as_ref(), "STREAMS") {
                    index += if is(words.get(index)?.as_ref(), "GROUP") { 3 } else { 1 };
                }
                index + 1
            }
            BeginSearch::Keyword(keyword, from) => {
                from + 1 + words.get(from..)?.iter().position(|word| is(word.as_ref(), keyword))?
            }
        };
        let (range, step) = match self.find {
            FindKeys::Range { last, step, .. } if last >= 0 => {
                (first..first.checked_add_signed(last + 1)?, step)
            }
            FindKeys::Range { last, step, limit } => {
                let end = first + words.len().checked_sub(first)? / limit.max(1);
                (first..end.checked_add_signed(last + 1)?, step)
            }
            FindKeys::Counted { step } => {
                let count = usize::try_from(parse_integer(words.get(first)?.as_ref())?).ok()?;
                (first + 1..count.checked_mul(step)?.checked_add(first + 1)?, step)
            }
        };
        (range.end <= words.len()).then_some((range, step))
    }
}
