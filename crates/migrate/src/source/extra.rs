//! Finds the keys that kvorum has and the source lacks, which a pass over the source does not meet.

use bytes::Bytes;

use super::servers::Servers;
use super::topology::required;
use crate::cluster::Keyspace;
use crate::error::Result;
use crate::follow::is_own_key;
use crate::link::{Server, command};
use crate::sink::{Event, Events};

/// What an import from a live server does with the keys that only kvorum has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extra {
    /// It does not look for them.
    Keep,
    /// It reports them, if there is a sign of an earlier pass.
    Report,
    /// It deletes them.
    Delete,
}

/// Reports or deletes the keys of a keyspace that a database of the source lacks.
pub(super) async fn prune(
    servers: &mut Servers<'_>,
    database: u32,
    keyspace: &mut Keyspace,
    deletes: bool,
    events: Events<'_>,
) -> Result<()> {
    let mut cursor = String::new();
    loop {
        let (mut keys, next) = keyspace.scan(&Bytes::new(), &cursor).await?;
        keys.retain(|key| deletes || !is_own_key(key));
        let probes =
            Vec::from_iter(keys.iter().map(|key| (key.clone(), command(&[b"EXISTS", key]))));
        let mut missing = Vec::new();
        for (key, count) in keys.into_iter().zip(servers.by_key(database, &probes).await?) {
            missing.extend((required("EXISTS", count)?.parse::<u8>()? == 0).then_some(key));
        }
        // One that has expired on both sides since the scan is no difference.
        let name: &[u8] = if deletes { b"DEL" } else { b"EXISTS" };
        let commands = Vec::from_iter(missing.iter().map(|key| command(&[name, key])));
        let counts = keyspace.session.pipeline(&commands).await?;
        for (key, count) in missing.iter().zip(counts) {
            match count.parse::<u8>()? {
                0 => {}
                _ if deletes => events(Event::Deleted),
                _ => events(Event::ExtraKey { keyspace: &keyspace.info.name, key }),
            }
        }
        let Some(next) = next else { return Ok(()) };
        cursor = next;
    }
}

/// Whether a keyspace has keys besides those in which a follower keeps its position.
pub(super) async fn has_data(keyspace: &Keyspace) -> Result<bool> {
    let mut cursor = Some(String::new());
    while let Some(from) = cursor {
        let keys;
        (keys, cursor) = keyspace.scan(&Bytes::new(), &from).await?;
        if !keys.iter().all(|key| is_own_key(key)) {
            return Ok(true);
        }
    }
    Ok(false)
}
