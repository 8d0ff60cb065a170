//! What a user lacks for a request, and the texts that name it.

use std::fmt;

use super::Verbs;
use crate::{CHANNELS, Error};

/// Bytes of a key or prefix that a denial repeats.
const EXCERPT: usize = 64;

/// The permission that a denied request lacks. It is displayed as, for example,
/// `write permission on key "k" in keyspace default`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denial {
    missing: Verbs,
    keyspace: String,
    scope: Scope,
    /// The key or prefix, escaped and quoted; `None` if it must not be shown.
    excerpt: Option<String>,
}

/// The keys that a permission is needed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    Key,
    Prefix,
    All,
}

impl Denial {
    pub(super) fn new(missing: Verbs, keyspace: &str, scope: Scope, key: &[u8]) -> Denial {
        let start = key.get(..EXCERPT).unwrap_or(key).escape_ascii();
        let ellipsis = if key.len() > EXCERPT { "..." } else { "" };
        let excerpt = Some(format!("\"{start}\"{ellipsis}"));
        Denial { missing, keyspace: keyspace.to_owned(), scope, excerpt }
    }

    /// The same without the key, for logs and for users who may not learn it.
    #[must_use]
    pub fn redacted(&self) -> Denial {
        Denial { excerpt: None, ..self.clone() }
    }

    /// The sentence that a user lacks this permission.
    #[must_use]
    pub fn describe(&self, user: &str) -> String {
        format!("user {user} lacks {self}")
    }

    /// The error that a user gets.
    #[must_use]
    pub fn error(&self, user: &str) -> Error {
        Error::Forbidden(self.describe(user))
    }
}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Denial { missing, keyspace, scope, excerpt } = self;
        let verbs = missing.to_string();
        match verbs.rsplit_once(' ') {
            Some((first, last)) => write!(f, "{} and {last}", first.replace(' ', ", "))?,
            None => f.write_str(&verbs)?,
        }
        f.write_str(" permission on ")?;
        let noun = if keyspace == CHANNELS { "channel" } else { "key" };
        match (scope, excerpt) {
            (Scope::All, _) if keyspace == "*" => return f.write_str("all keyspaces"),
            (Scope::All, _) => write!(f, "all {noun}s"),
            (Scope::Key, Some(key)) => write!(f, "{noun} {key}"),
            (Scope::Key, None) => write!(f, "a {noun}"),
            (Scope::Prefix, Some(prefix)) => write!(f, "the {noun}s with prefix {prefix}"),
            (Scope::Prefix, None) => write!(f, "the {noun}s with a prefix"),
        }?;
        write!(f, " in keyspace {keyspace}")
    }
}
