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
    /// The start of the key or prefix, escaped; `None` if it must not be shown.
    excerpt: Option<String>,
    /// Whether the key is longer than its excerpt.
    truncated: bool,
}

/// What a user was denied, as `ACL LOG` shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeniedObject {
    /// A command, by name.
    Command(String),
    /// A key or prefix, by its excerpt, or `*` for all.
    Key(String),
    /// A channel, named like a key.
    Channel(String),
}

impl DeniedObject {
    /// The name or excerpt.
    #[must_use]
    pub fn name(&self) -> &str {
        let (DeniedObject::Command(name) | DeniedObject::Key(name) | DeniedObject::Channel(name)) =
            self;
        name
    }
}

/// A denial on the leader, which the requesting node records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeniedCall {
    /// What was denied.
    pub object: DeniedObject,
    /// Whether a script made the call.
    pub in_script: bool,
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
        let excerpt = Some(key.get(..EXCERPT).unwrap_or(key).escape_ascii().to_string());
        let truncated = key.len() > EXCERPT;
        Denial { missing, keyspace: keyspace.to_owned(), scope, excerpt, truncated }
    }

    /// The key or channel that was denied.
    #[must_use]
    pub fn object(&self) -> DeniedObject {
        let excerpt = self.excerpt.clone().filter(|_| self.scope != Scope::All);
        let name = excerpt.unwrap_or_else(|| "*".to_owned());
        if self.keyspace == CHANNELS {
            DeniedObject::Channel(name)
        } else {
            DeniedObject::Key(name)
        }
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
        let Denial { missing, keyspace, scope, excerpt, truncated } = self;
        let verbs = missing.to_string();
        match verbs.rsplit_once(' ') {
            Some((first, last)) => write!(f, "{} and {last}", first.replace(' ', ", "))?,
            None => f.write_str(&verbs)?,
        }
        f.write_str(" permission on ")?;
        let noun = if keyspace == CHANNELS { "channel" } else { "key" };
        let ellipsis = if *truncated { "..." } else { "" };
        match (scope, excerpt) {
            (Scope::All, _) if keyspace == "*" => return f.write_str("all keyspaces"),
            (Scope::All, _) => write!(f, "all {noun}s"),
            (Scope::Key, Some(key)) => write!(f, "{noun} \"{key}\"{ellipsis}"),
            (Scope::Key, None) => write!(f, "a {noun}"),
            (Scope::Prefix, Some(prefix)) => {
                write!(f, "the {noun}s with prefix \"{prefix}\"{ellipsis}")
            }
            (Scope::Prefix, None) => write!(f, "the {noun}s with a prefix"),
        }?;
        write!(f, " in keyspace {keyspace}")
    }
}
