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
use crate::sink::{Event, Events, Sink};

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
    cluster: &Cluster,
    keyspace: Option<&str>,
    existing: Existing,
    events: &mut dyn FnMut(Event<'_>),
) -> Result<(), Error> {
    let databases = file.contents.keys.keys().copied().collect();
    let advice = "choose one with --source-database";
    let destinations = cluster.destinations(&databases, keyspace, advice).await?;
    file.contents.load_globals(cluster, existing, events).await?;
    let mut keys = Keys::new(file.input)?;
    while let Some(database) = keys.database()? {
        match destinations.get(&database) {
            Some(name) => {
                keys.copy_database(&mut Importer::new(cluster.keyspace(name)?, existing, events))
                    .await?;
            }
            None => keys.skip_database()?,
        }
    }
    Ok(())
}

/// The second pass, which takes the consecutive keys of one database at a time.
pub(crate) struct Keys<R> {
    reader: Reader<R>,
    next: Option<Key>,
}

impl<R: Read> Keys<R> {
    pub(crate) fn new(input: R) -> Result<Keys<R>> {
        let mut reader = Reader::new(input, MAX_STRING_BYTES)?;
        Ok(Keys { next: next_key(&mut reader)?, reader })
    }

    /// The database of the next key.
    pub(crate) fn database(&self) -> Result<Option<u32>> {
        self.next.as_ref().map(|key| number(key.db)).transpose()
    }

    pub(crate) fn skip_database(&mut self) -> Result<()> {
        let database = self.database()?;
        while database.is_some() && self.database()? == database {
            self.next = next_key(&mut self.reader)?;
        }
        Ok(())
    }

    pub(crate) async fn copy_database(&mut self, importer: &mut Importer<'_>) -> Result<()> {
        let database = self.next.as_ref().map(|key| key.db);
        while let Some(key) = self.next.take_if(|key| Some(key.db) == database) {
            if let Err(error) =
                value::copy(&mut self.reader, &key, importer.expiry_ms(), importer).await
            {
                importer.abandon().await;
                match error {
                    Error::Key(reason) => importer.skip(&key.name, &reason),
                    error => return Err(error),
                }
            }
            self.next = next_key(&mut self.reader)?;
        }
        importer.flush().await
    }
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

    /// Loads the libraries, and reports the data of modules.
    pub(crate) async fn load_globals(
        &self,
        cluster: &Cluster,
        existing: Existing,
        events: Events<'_>,
    ) -> Result<()> {
        functions::load(&self.libraries, cluster, existing, events).await?;
        self.modules.iter().for_each(|module| events(Event::SkippedModuleData(module)));
        Ok(())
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
