//! The database that a connection has selected, and the keyspace that it currently stands for.

use kvorum_core::{KeyspaceId, Layout};

/// Numbers below this can be selected even if no keyspace has them.
pub(crate) const DATABASES: u16 = 16;
/// The ids from here on stand for unassigned databases. They never reach the shard.
const FIRST_PLACEHOLDER: u32 = 0xffff_0000;

/// What a client asked for. It is resolved again in every layout, so that an old connection and a
/// new one of the same pool always reach the same keyspace.
pub(crate) enum Selection {
    /// `SELECT number`
    Number(u16),
    /// `AUTH user@name`
    Name(String),
}

impl Selection {
    /// The keyspace, or the placeholder of an unassigned database; `None` if there is neither.
    pub(crate) fn resolve(&self, layout: Option<&Layout>) -> Option<KeyspaceId> {
        match *self {
            Selection::Name(ref name) => {
                Some(layout?.keyspace_named(name).filter(|one| !one.is_staging())?.id)
            }
            Selection::Number(0) if layout.is_none() => Some(KeyspaceId::DEFAULT),
            Selection::Number(number) => match layout.and_then(|layout| layout.database(number)) {
                Some(keyspace) => Some(keyspace.id),
                None => {
                    (number < DATABASES).then(|| KeyspaceId(FIRST_PLACEHOLDER + u32::from(number)))
                }
            },
        }
    }
}

/// The number of the database, if the id is a placeholder.
pub(crate) fn unassigned_number(keyspace: KeyspaceId) -> Option<u16> {
    let number = u16::try_from(keyspace.0.checked_sub(FIRST_PLACEHOLDER)?).ok()?;
    (number < DATABASES).then_some(number)
}

/// The name of a keyspace, or the name that an unassigned database will get.
pub(crate) fn name_of(keyspace: KeyspaceId, layout: Option<&Layout>) -> Option<String> {
    match unassigned_number(keyspace) {
        Some(number) => {
            let alternatives = (2..u32::MAX).map(|suffix| format!("db{number}-{suffix}"));
            let mut names = std::iter::once(format!("db{number}")).chain(alternatives);
            names.find(|name| layout.is_none_or(|layout| layout.keyspace_named(name).is_none()))
        }
        None => Some(layout?.keyspace(keyspace)?.name.clone()),
    }
}
