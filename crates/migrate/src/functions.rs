//! Copies function libraries.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::import::Existing;
use crate::link::{Server, command};
use crate::sink::{Event, Events};

/// The source of each library, by name.
pub(crate) type Libraries = BTreeMap<Bytes, Bytes>;

/// The libraries of a server; none if it cannot list any.
pub(crate) async fn list(server: &mut impl Server) -> Result<Libraries> {
    let [libraries] = server.call([command(&[b"FUNCTION", b"LIST", b"WITHCODE"])]).await?;
    let libraries = libraries.list().unwrap_or_default().into_iter().map(|library| {
        let [name, code] = library.fields(["library_name", "library_code"])?;
        Ok((name.bytes()?, code.bytes()?))
    });
    libraries.collect()
}

/// Loads the libraries that the cluster lacks, and reports those that it refuses.
pub(crate) async fn load(
    libraries: &Libraries,
    cluster: &Cluster,
    existing: Existing,
    events: Events<'_>,
) -> Result<()> {
    if libraries.is_empty() {
        return Ok(());
    }
    let mut session = cluster.session()?;
    let loaded = list(&mut session).await?;
    for (name, code) in libraries {
        let refusal = match loaded.get(name) {
            Some(same) if same == code => None,
            Some(_) if existing == Existing::Keep => Some(Error::exists()),
            found if existing == Existing::Compare => Some(Error::difference(found.is_some())),
            _ => match session.call([command(&[b"FUNCTION", b"LOAD", b"REPLACE", code])]).await {
                Ok([reply]) => reply.error(),
                Err(error) => Some(error),
            },
        };
        if let Some(error) = refusal {
            events(Event::SkippedLibrary { name, reason: &error.to_string() });
        }
    }
    Ok(())
}
