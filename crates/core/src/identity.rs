//! The authenticated identity of a request and its permissions.

use std::sync::Arc;

use crate::{Denial, Op, Permissions, Verbs};

/// The authenticated user of a request; passed with every request from the front end on.
///
/// Between nodes the name travels alone: whether a request is allowed is decided once, where it
/// comes in.
#[derive(Clone, Debug, Default)]
pub struct Identity(Option<Arc<User>>);

#[derive(Debug)]
struct User {
    name: Box<str>,
    permissions: Permissions,
    claimed_since_ms: Option<u64>,
}

impl Identity {
    /// Nobody in particular, who may do everything: a client of a cluster without users, or the
    /// node itself.
    pub const ANONYMOUS: Identity = Identity(None);

    /// The user `name`, who may do nothing.
    #[must_use]
    pub fn named(name: impl Into<Box<str>>) -> Identity {
        Identity::new(name, Permissions::default())
    }

    /// The user `name` with these permissions.
    #[must_use]
    pub fn new(name: impl Into<Box<str>>, permissions: Permissions) -> Identity {
        Identity(Some(Arc::new(User { name: name.into(), permissions, claimed_since_ms: None })))
    }

    /// The user `name` with permissions that a token has claimed since a time.
    #[must_use]
    pub fn claimed(name: &str, permissions: Permissions, since_ms: u64) -> Identity {
        let claimed_since_ms = Some(since_ms);
        Identity(Some(Arc::new(User { name: name.into(), permissions, claimed_since_ms })))
    }

    /// The time that [`Identity::claimed`] was given.
    #[must_use]
    pub fn claimed_since_ms(&self) -> Option<u64> {
        self.0.as_deref()?.claimed_since_ms
    }

    /// The user's name, if one is known.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        self.0.as_deref().map(|user| &*user.name)
    }

    /// What the user may do; nothing for [`Identity::ANONYMOUS`], who is not limited.
    #[must_use]
    pub fn permissions(&self) -> Option<&Permissions> {
        self.0.as_deref().map(|user| &user.permissions)
    }

    /// Whether these operations are allowed on a key.
    #[must_use]
    pub fn may(&self, keyspace: &str, key: &[u8], verbs: Verbs) -> bool {
        self.permissions().is_none_or(|permissions| permissions.allow(keyspace, key, verbs))
    }

    /// Lets an operation on a keyspace pass, or narrows it to what may be seen.
    ///
    /// # Errors
    /// The permission that is missing.
    pub fn admit(&self, keyspace: &str, op: &mut Op) -> Result<(), Denial> {
        let check = Permissions::check_transaction;
        self.permissions().map_or(Ok(()), |permissions| permissions.admit(keyspace, op, check))
    }

    /// As [`Identity::admit`], for an operation that stands for one Redis command.
    ///
    /// # Errors
    /// The permission that is missing.
    pub fn admit_command(&self, keyspace: &str, op: &mut Op) -> Result<(), Denial> {
        let check = Permissions::check_command;
        self.permissions().map_or(Ok(()), |permissions| permissions.admit(keyspace, op, check))
    }
}

/// Two identities are equal if they are the same user.
impl PartialEq for Identity {
    fn eq(&self, other: &Identity) -> bool {
        self.user() == other.user()
    }
}

impl Eq for Identity {}
