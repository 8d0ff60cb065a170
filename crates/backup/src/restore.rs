//! Restore: a backup is loaded into staging keyspaces, which one call then publishes.

mod selection;
mod settings;

use std::collections::BTreeMap;
use std::pin::pin;

use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt};
use kvorum_client::Client;
use kvorum_client::backup::{
    Backup, BeginRestoreRequest, CommitRestoreRequest, LoadRequest, RestoredKeyspace,
};
use kvorum_core::KeyspaceId;
use kvorum_core::moves::UnfinishedMoves;

use self::settings::Settings;
use crate::manifest::Keyspace;
use crate::reader::Reader;
use crate::{Error, Event, Keys, Listing, Location, Observer, format_time};

/// How many pages of a dump are loaded at once.
const LOADS_AT_ONCE: usize = 4;
/// Changes are merged into calls of up to this size.
const LOAD_BYTES: usize = 512 << 10;

/// What to restore.
#[derive(Debug, Default)]
pub struct RestoreOptions {
    /// The backup; by default the newest that fits the other options.
    pub id: Option<String>,
    /// The time to restore strong keyspaces to; by default the end of the backup.
    pub at_ms: Option<u64>,
    /// Only this keyspace, and no users.
    pub keyspace: Option<String>,
    /// The new name of that keyspace.
    pub rename: Option<String>,
    /// The number of partitions of the strong keyspaces, instead of that in the backup.
    pub partitions: Option<u32>,
    /// Replaces keyspaces that hold keys.
    pub replace: bool,
    /// Sets users and roles back to the backup, removed ones included.
    pub replace_users: bool,
    /// Replaces a keyspace even if unreachable replicas could go on serving it.
    pub accept_data_loss: bool,
    /// Decrypts the backup.
    pub keys: Option<Keys>,
}

/// A restore that has been checked and has changed nothing yet.
pub struct Restore<'a> {
    service: Backup,
    observer: Observer<'a>,
    options: &'a RestoreOptions,
    listing: Listing,
    reader: Reader<'a>,
    /// Under their final names.
    keyspaces: Vec<Keyspace>,
    users: Bytes,
    cluster_users: Bytes,
    settings: Settings,
    /// The eventual keyspaces that the backup does not cover at the time.
    skipped: Vec<String>,
    occupied: Vec<(String, u64)>,
}

/// The result of a restore, or its plan.
#[derive(Clone, Debug, serde::Serialize)]
pub struct Restored {
    /// The backup.
    pub id: String,
    /// The names of the restored keyspaces.
    pub keyspaces: Vec<String>,
    /// Whether it included users.
    pub users: bool,
    /// The time that strong keyspaces were restored to, in RFC 3339.
    pub time: String,
    /// What differs from the backup or from the request, one sentence each.
    pub notes: Vec<String>,
}

impl<'a> Restore<'a> {
    /// Chooses the backup and checks the target.
    ///
    /// # Errors
    /// [`Error::Invalid`] if no backup fits or a keyspace needs replacing, and [`Error::File`].
    pub async fn prepare(
        client: &Client,
        location: &'a Location,
        options: &'a RestoreOptions,
        observer: Observer<'a>,
    ) -> Result<Restore<'a>, Error> {
        let (listing, reader) = selection::select(location, options, observer).await?;
        let mut keyspaces = reader.keyspaces().to_vec();
        let mut users = reader.users().clone();
        if let Some(name) = &options.keyspace {
            keyspaces.retain(|one| one.name == *name);
            users.clear();
            if let Some((keyspace, name)) = keyspaces.first_mut().zip(options.rename.clone()) {
                (keyspace.name, keyspace.database) = (name, None);
            }
        }
        // An eventual keyspace is as of the start of the backup, so it would lose writes from before the time.
        let is_uncovered = |one: &mut Keyspace| {
            options.at_ms.is_some() && options.keyspace.is_none() && !one.is_strong()
        };
        let skipped: Vec<_> = keyspaces.extract_if(.., is_uncovered).map(|one| one.name).collect();
        if keyspaces.is_empty() {
            let text = "--at restores only strong keyspaces, and the backup has none; name an eventual one with --keyspace";
            return Err(Error::Invalid(text.to_owned()));
        }
        for keyspace in
            keyspaces.iter_mut().filter(|one| one.is_strong() || options.keyspace.is_some())
        {
            keyspace.partitions = options.partitions.or(keyspace.partitions);
        }
        let service = client.backup();
        let catalog = service.catalog().await?;
        for name in &catalog.staging {
            observer(Event::Note(&leftover(name)));
        }
        let settings = Settings::plan(reader.settings(), &catalog, options);
        let existing = catalog.keyspaces.into_iter();
        let occupied: Vec<_> = existing
            .filter_map(|one| Some((one.definition?.name, one.keys)))
            .filter(|(name, keys)| *keys > 0 && keyspaces.iter().any(|one| one.name == *name))
            .collect();
        if !occupied.is_empty() && !options.replace {
            let names: Vec<_> = occupied.iter().map(|(name, _)| name.as_str()).collect();
            return Err(Error::Invalid(format!(
                "these keyspaces hold keys: {}; overwrite them with --replace, or restore one \
                 under a new name with --keyspace NAME --as NEW",
                names.join(", ")
            )));
        }
        Ok(Restore {
            service,
            observer,
            options,
            listing,
            reader,
            keyspaces,
            users,
            cluster_users: catalog.users,
            settings,
            skipped,
            occupied,
        })
    }

    /// The id of the chosen backup.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.listing.id
    }

    /// The keyspaces whose keys will be deleted, each with an estimate of their number.
    #[must_use]
    pub fn occupied(&self) -> &[(String, u64)] {
        &self.occupied
    }

    /// The users that the cluster has, in the stored format.
    #[must_use]
    pub const fn cluster_users(&self) -> &Bytes {
        &self.cluster_users
    }

    /// The users to restore, in the stored format; empty for none.
    #[must_use]
    pub const fn users(&self) -> &Bytes {
        &self.users
    }

    /// Restores these users instead.
    pub fn set_users(&mut self, users: Bytes) {
        self.users = users;
    }

    /// Loads and publishes. If that fails or `stop` completes first, the staging keyspaces are dropped.
    ///
    /// # Errors
    /// After any but [`Error::OutcomeUnknown`], nothing has changed.
    pub async fn run(&self, stop: impl Future<Output = ()>) -> Result<Restored, Error> {
        let mut staged = BTreeMap::new();
        let outcome = self.stage_and_publish(&mut staged, stop).await;
        if outcome.is_err() && !staged.is_empty() {
            let names: Vec<_> = staged.into_values().map(|one| one.staging).collect();
            if self.service.abort_restore(names.clone()).await.is_err() {
                names.iter().for_each(|name| (self.observer)(Event::Note(&leftover(name))));
            }
        }
        Ok(self.result(outcome?))
    }

    /// What [`Restore::run`] would return. It changes nothing, and reads no chunk.
    ///
    /// # Errors
    /// Those of the cluster, which refuses a keyspace that it could not create.
    pub async fn plan(&self) -> Result<Restored, Error> {
        let mut notes = Vec::new();
        for (name, value) in &self.settings.changes {
            notes.push(format!("it would set {name} to {value:?}"));
        }
        for keyspace in &self.keyspaces {
            notes.extend(self.service.plan_restore(keyspace.definition()).await?.notes);
        }
        Ok(self.result(notes))
    }

    fn result(&self, mut notes: Vec<String>) -> Restored {
        let started_ms = self.listing.summary.as_ref().map_or(0, |summary| summary.started_ms);
        notes.extend(self.keyspaces.iter().filter(|one| !one.is_strong()).map(|one| {
            let name = &one.name;
            let time = format_time(started_ms);
            format!("eventual keyspace {name} has no change feed; it is as of the backup at {time}")
        }));
        notes.extend(self.skipped.iter().map(|name| {
format!("eventual keyspace {name} is left as it is, since it has no change feed; --keyspace {name} restores it as of the start of the backup")
}));
        notes.extend_from_slice(&self.settings.notes);
        Restored {
            id: self.listing.id.clone(),
            keyspaces: self.keyspaces.iter().map(|one| one.name.clone()).collect(),
            users: !self.users.is_empty(),
            time: format_time(
                self.options.at_ms.or(self.listing.complete_ms()).unwrap_or_default(),
            ),
            notes,
        }
    }

    /// `staged` is keyed by the ids in the backup. Returns the cluster's notes.
    async fn stage_and_publish(
        &self,
        staged: &mut BTreeMap<u32, RestoredKeyspace>,
        stop: impl Future<Output = ()>,
    ) -> Result<Vec<String>, Error> {
        let mut notes = Vec::new();
        // Not interruptible: the name of a staging keyspace is known only from the response.
        for keyspace in &self.keyspaces {
            let archived = if keyspace.is_strong() { self.listing.end.newest } else { 0 };
            let definition = Some(keyspace.definition());
            let newest = keyspace.newest.max(archived);
            let begun =
                self.service.begin_restore(BeginRestoreRequest { definition, newest }).await?;
            let name = keyspace.name.clone();
            let database = keyspace.database;
            staged.insert(keyspace.id, RestoredKeyspace { staging: begun.staging, name, database });
            notes.extend(begun.notes);
        }
        tokio::select! {
            biased;
            () = stop => return Err(Error::Interrupted),
            loaded = self.load(staged) => loaded?,
        }
        let keyspaces = staged.values().cloned().collect();
        let users = self.users.clone();
        let RestoreOptions { replace, accept_data_loss, replace_users, .. } = *self.options;
        let is_whole = self.options.keyspace.is_none();
        let functions = self.reader.functions().clone().into_iter().filter(|_| is_whole).collect();
        let request = CommitRestoreRequest {
            keyspaces,
            users,
            replace,
            accept_data_loss,
            replace_users,
            functions,
            settings: self.settings.changes.iter().cloned().collect(),
        };
        notes.extend(self.service.commit_restore(request).await.map_err(|error| match error {
            kvorum_client::Error::Invalid { .. } => Error::Cluster(error),
            error => Error::OutcomeUnknown(error),
        })?);
        Ok(notes)
    }

    async fn load(&self, staged: &BTreeMap<u32, RestoredKeyspace>) -> Result<(), Error> {
        let send = async |keyspace: u32, records: Bytes| {
            let staging = staged.get(&keyspace).map(|one| one.staging.clone()).unwrap_or_default();
            self.service.load(LoadRequest { staging, records }).await.map_err(Error::from)
        };
        let mut moves = UnfinishedMoves::default();
        let mut without_moves = |keyspace, batch| {
            moves
                .extract(KeyspaceId(keyspace), batch)
                .map_err(|error| Error::malformed("the backup", error))
        };
        for keyspace in &self.keyspaces {
            let pages = self.reader.dump(keyspace);
            let loads = pages.map(|page| {
                Ok(send(keyspace.id, without_moves(keyspace.id, page?.batch)?.bytes().clone()))
            });
            loads.try_buffer_unordered(LOADS_AT_ONCE).try_collect::<()>().await?;
        }
        // One call at a time keeps the order; the node spreads each over the partitions.
        let mut changes = pin!(self.reader.changes(self.options.at_ms));
        let mut merged = BTreeMap::<u32, BytesMut>::new();
        let mut bytes = 0;
        let flush = async |merged: BTreeMap<u32, BytesMut>| {
            for (keyspace, records) in merged {
                send(keyspace, records.freeze()).await?;
            }
            Ok::<(), Error>(())
        };
        while let Some(block) = changes.try_next().await? {
            if !staged.contains_key(&block.keyspace) {
                continue;
            }
            // A node applies a load in one turn, so a large write is cut. Nobody reads a staging keyspace.
            for piece in without_moves(block.keyspace, block.batch)?.split(LOAD_BYTES) {
                if bytes + piece.bytes().len() > LOAD_BYTES {
                    flush(std::mem::take(&mut merged)).await?;
                    bytes = 0;
                }
                merged.entry(block.keyspace).or_default().extend_from_slice(piece.bytes());
                bytes += piece.bytes().len();
            }
        }
        flush(merged).await?;
        for (keyspace, deletion) in moves.deletions() {
            send(keyspace.0, deletion.bytes().clone()).await?;
        }
        Ok(())
    }
}

fn leftover(name: &str) -> String {
    format!(
        "{name} belongs to a restore that is running or has failed; if none is running, free its \
         space with `kvorum keyspace drop {name}`"
    )
}
