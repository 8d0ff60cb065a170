//! Imports an RDB file in two passes: the first checks it to its checksum, the second writes its keys.

mod stream;
mod value;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;

use kvorum_rdb::{Item, Key, Reader};

use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::functions::{self, Libraries};
use crate::import::{Existing, Importer};
use crate::sink::{Event, Sink};

/// The most bytes of a string, a listpack or a group's pending entries that are held in memory.
const MAX_STRING_BYTES: usize = kvorum_core::limits::HARD_MAX_STRONG_VALUE;

/// An RDB file that has been checked.
pub struct Rdb {
    contents: Contents,
    input: Box<dyn Read>,
}

impl Rdb {
    pub(crate) fn new(contents: Contents, input: Box<dyn Read>) -> Rdb {
        Rdb { contents, input }
    }

    /// Leaves out all databases but one.
    ///
    /// # Errors
    /// [`Error::Usage`] if the file has no keys in it.
    pub fn select(&mut self, database: u32) -> Result<(), Error> {
        let keys = &mut self.contents.keys;
        if !keys.contains_key(&database) {
            let all: BTreeSet<_> = keys.keys().collect();
            return Err(Error::Usage(format!("the file has no database {database}, only {all:?}")));
        }
        keys.retain(|other, _| *other == database);
        Ok(())
    }

    /// The number of keys to import, including those that have expired.
    #[must_use]
    pub fn keys(&self) -> u64 {
        self.contents.keys.values().sum()
    }
}

/// Imports each database of a file into the keyspace with its number. `keyspace` names another
/// destination for a single database.
///
/// # Errors
/// [`Error`]. The keys that were reported as copied stay.
pub async fn import_rdb(
    file: Rdb,
    cluster: &mut Cluster,
    keyspace: Option<&str>,
    existing: Existing,
    events: &mut dyn FnMut(Event<'_>),
) -> Result<(), Error> {
    let Contents { keys, libraries, modules } = file.contents;
    let advice = "choose one with --source-database";
    let destinations = cluster.destinations(&keys.into_keys().collect(), keyspace, advice).await?;
    functions::load(&libraries, cluster, existing, events).await?;
    for module in &modules {
        events(Event::SkippedModuleData(module));
    }
    let mut reader = Reader::new(file.input, MAX_STRING_BYTES)?;
    let mut next = next_key(&mut reader)?;
    while let Some(database) = next.as_ref().map(|key| key.db) {
        let Some(name) = destinations.get(&number(database)?) else {
            next = next_key(&mut reader)?;
            continue;
        };
        let keyspace = cluster.keyspace(name)?;
        let clock = keyspace.clock;
        let mut importer = Importer::new(keyspace, existing, events);
        while let Some(key) = next.take_if(|key| key.db == database) {
            if let Err(error) = value::copy(&mut reader, &key, clock, &mut importer).await {
                importer.abandon().await;
                match error {
                    Error::Key(reason) => importer.skip(&key.name, &reason),
                    error => return Err(error),
                }
            }
            next = next_key(&mut reader)?;
        }
        importer.flush().await?;
    }
    Ok(())
}

/// What the first pass has found.
#[derive(Default)]
pub(crate) struct Contents {
    /// The number of keys in each database that has any.
    keys: BTreeMap<u32, u64>,
    libraries: Libraries,
    /// Those with data that is not the value of a key.
    modules: BTreeSet<String>,
}

impl Contents {
    /// Decodes a whole file.
    pub(crate) fn check(input: impl Read) -> Result<Contents> {
        let mut reader = Reader::new(input, MAX_STRING_BYTES)?;
        let mut contents = Contents::default();
        while let Some(item) = reader.next_item()? {
            match item {
                Item::Key(key) => *contents.keys.entry(number(key.db)?).or_default() += 1,
                Item::Library { name, code } => contents.libraries.extend([(name.into(), code)]),
                Item::ModuleData { module } => contents.modules.extend([module]),
            }
        }
        Ok(contents)
    }
}

fn next_key(reader: &mut Reader<impl Read>) -> Result<Option<Key>> {
    while let Some(item) = reader.next_item()? {
        if let Item::Key(key) = item {
            return Ok(Some(key));
        }
    }
    Ok(None)
}

fn number(database: u64) -> Result<u32> {
    u32::try_from(database).map_err(|_| {
        Error::Failed(format!("database {database} exceeds the limit of {}", u32::MAX))
    })
}
