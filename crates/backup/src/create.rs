//! Creation of a backup: a fuzzy dump, and the changes made meanwhile, which make it consistent.

use kvorum_client::backup::BackupReport;
use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use kvorum_client::Client;
use kvorum_client::backup::{Catalog, CatalogKeyspace};

use crate::dump::Dump;
use crate::file::Codec;
use crate::manifest::{Keyspace, Manifest};
use crate::names;
use crate::reads::Reads;
use crate::tail::{Tail, check_cluster};
use crate::traffic::Traffic;
use crate::uploads::{QueuedBytes, Uploads};
use crate::{Error, Event, Keys, Location, Observer, Rate, Summary, prune};

/// The limit for steps whose failure does not harm a backup.
pub(crate) const OPTIONAL_STEP: Duration = Duration::from_secs(10);

/// What to back up, and how.
#[derive(Debug, Default)]
pub struct CreateOptions {
    /// The keyspaces; if empty, all of them and the users.
    pub keyspaces: Vec<String>,
    /// Encrypts the backup.
    pub keys: Option<Keys>,
    /// Limits the dump.
    pub rate: Rate,
}

/// Creates one backup. If it fails or `stop` completes first, its files are deleted.
///
/// # Errors
/// [`Error::Invalid`] for an unknown keyspace or a missing key, [`Error::Interrupted`], and those of
/// the cluster and the location.
pub async fn create(
    client: &Client,
    location: &Location,
    options: &CreateOptions,
    observer: Observer<'_>,
    stop: impl Future<Output = ()>,
) -> Result<(), Error> {
    let creator = Creator::new(client, location, options, observer);
    let created = tokio::select! {
        created = creator.create(false) => created,
        () = stop => Err(Error::Interrupted),
    };
    creator.discard_unfinished().await;
    let created = created?;
    creator.report(&created.coverage, created.coverage.started_ms, false).await;
    Ok(())
}

/// A complete backup.
pub(crate) struct Created<'a> {
    pub(crate) coverage: Coverage,
    pub(crate) manifest: Manifest,
    /// Of the catalog that the manifest has.
    pub(crate) catalog: Catalog,
    pub(crate) tail: Tail<'a>,
}

/// What a backup holds, for the metric of the last backup's time.
#[derive(Clone)]
pub(crate) struct Coverage {
    started_ms: u64,
    /// The ids of its keyspaces, each with whether it is strong.
    keyspaces: Vec<(u32, bool)>,
}

/// Creates backups, one at a time.
pub(crate) struct Creator<'a> {
    client: &'a Client,
    location: &'a Location,
    options: &'a CreateOptions,
    observer: Observer<'a>,
    /// The id of a backup whose manifest has not been begun.
    unfinished: Cell<Option<String>>,
    /// The cluster of the first backup.
    cluster_id: OnceCell<String>,
    reads: Rc<Reads>,
    queued: QueuedBytes,
}

impl<'a> Creator<'a> {
    pub(crate) fn new(
        client: &'a Client,
        location: &'a Location,
        options: &'a CreateOptions,
        observer: Observer<'a>,
    ) -> Creator<'a> {
        let unfinished = Cell::new(None);
        let cluster_id = OnceCell::new();
        let reads = Rc::new(Reads::new());
        let queued = QueuedBytes::default();
        Creator { client, location, options, observer, unfinished, cluster_id, reads, queued }
    }

    /// Writes a backup. With `follows`, the caller continues its tail.
    pub(crate) async fn create(&self, follows: bool) -> Result<Created<'a>, Error> {
        let service = self.client.backup();
        let location = self.location;
        let mut catalog = service.catalog().await?;
        check_cluster(
            self.cluster_id.get_or_init(|| catalog.cluster_id.clone()),
            &catalog.cluster_id,
        )?;
        let selected = self.select(&catalog)?;
        let (codec, mut summary) = self.prepare(&catalog)?;
        let total = selected.iter().map(|one| one.keys).sum();
        let mut keyspaces: Vec<_> = selected.into_iter().map(Keyspace::of).collect();
        let codec = Rc::new(codec);

        let strong = strong_names(&keyspaces);
        let reads = Rc::clone(&self.reads);
        let uploads = Uploads::new(location, Rc::clone(&self.queued));
        let mut tail =
            Tail::start(self.client, reads, uploads, Rc::clone(&codec), strong, &summary).await?;
        self.unfinished.set(Some(codec.id.clone()));
        // Finds out at once whether the location is writable, and makes the backup show in it.
        tail.seal(false)?;
        tail.flush().await?;
        let mut dumped = 0;
        while let Some(new) = keyspaces.get_mut(dumped..).filter(|new| !new.is_empty()) {
            dumped += new.len();
            tokio::select! {
            dumped = self.dump(&codec, new, &mut summary, total) => dumped?,
            error = tail.run() => return Err(error),
            }
            tail.catch_up().await?;
            // The names, users and settings must be those of the same moment, and a key may have been moved
            // to a database that is new.
            catalog = service.catalog().await?;
            check_cluster(&summary.cluster_id, &catalog.cluster_id)?;
            let is_new = |one: &&CatalogKeyspace| {
                !summary.partial && keyspaces.iter().all(|known| known.id != one.id)
            };
            let new: Vec<_> = catalog.keyspaces.iter().filter(is_new).map(Keyspace::of).collect();
            if !new.is_empty() {
                tail.add(strong_names(&new)).await?;
                keyspaces.extend(new);
            }
        }
        tail.seal(!follows)?;

        let (segments, last_segment) = tail.segments();
        (summary.segments, summary.consistent_ms) = (segments, tail.latest_ms());
        let ids: Vec<_> = keyspaces.iter().map(|one| one.id).collect();
        // One that was dropped or replaced meanwhile would share its name with another.
        keyspaces.retain(|one| catalog.keyspaces.iter().any(|listed| listed.id == one.id));
        let coverage = Coverage {
            started_ms: summary.started_ms,
            keyspaces: keyspaces.iter().map(|one| (one.id, one.is_strong())).collect(),
        };
        let mut body = Manifest { keyspaces, last_segment, ..Manifest::default() };
        body.update(Manifest::of(&catalog, &ids, summary.partial), None);
        tail.follow_catalog(&catalog, ids, summary.partial);
        tail.flush().await?;
        let manifest = codec.seal_manifest(&summary, &body)?;
        // A write that fails or is cancelled may still arrive, and then needs the other files.
        self.unfinished.set(None);
        let mut writing = pin!(location.write(&manifest));
        tokio::select! {
            written = &mut writing => written?,
            // The backup is whole without later changes. The follower meets a lasting error again.
            _ = tail.run(), if follows => writing.await?,
        }
        (self.observer)(Event::Created { id: &codec.id, summary: &summary });
        Ok(Created { coverage, manifest: body, catalog, tail })
    }

    /// `total` is an estimate of the keys.
    async fn dump(
        &self,
        codec: &Codec,
        keyspaces: &mut [Keyspace],
        summary: &mut Summary,
        total: u64,
    ) -> Result<(), Error> {
        let has_paused = Cell::new(false);
        let progress = &|done, pauses| {
            if pauses && !has_paused.replace(true) {
                let text = "the backup pauses between pages while the cluster is busy; --rate \
                            overrides that";
                (self.observer)(Event::Note(text));
            }
            (self.observer)(Event::Progress { done, total });
        };
        let traffic = &Traffic::start(self.client).await;
        let service = &self.client.backup();
        let rate = self.options.rate;
        let dump = Dump { service, location: self.location, codec, rate, traffic, progress };
        let dumping = async {
            for keyspace in keyspaces {
                dump.run(keyspace, summary).await?;
            }
            Ok(())
        };
        tokio::select! {
            dumped = dumping => dumped,
            never = traffic.watch(self.client) => match never {},
        }
    }

    /// Deletes the files of a backup that failed. What remains is pruned as abandoned.
    pub(crate) async fn discard_unfinished(&self) {
        if let Some(id) = self.unfinished.take() {
            let _ = tokio::time::timeout(OPTIONAL_STEP, self.location.settle()).await;
            let _ = tokio::time::timeout(OPTIONAL_STEP, prune::delete(self.location, &id)).await;
        }
    }

    /// Updates the metric of the last backup's time. Its strong keyspaces are archived up to `archived_ms`.
    /// While a backup is `following`, a drop or a replacing restore waits for its next poll.
    pub(crate) async fn report(&self, coverage: &Coverage, archived_ms: u64, following: bool) {
        let time = |&(id, is_strong): &(u32, bool)| {
            (id, if is_strong { archived_ms } else { coverage.started_ms })
        };
        let times = coverage.keyspaces.iter().map(time);
        let oldest = times.clone().map(|(_, time_ms)| time_ms).min();
        let time_ms = oldest.filter(|_| self.options.keyspaces.is_empty()).unwrap_or(0);
        let report = BackupReport { time_ms, following, keyspaces: times.collect() };
        let why =
            match tokio::time::timeout(OPTIONAL_STEP, self.client.backup().report(report)).await {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error.to_string(),
                Err(_) => "timeout".to_owned(),
            };
        (self.observer)(Event::Note(&format!("the backup metric was not updated: {why}")));
    }

    fn select<'c>(&self, catalog: &'c Catalog) -> Result<Vec<&'c CatalogKeyspace>, Error> {
        let wanted = &self.options.keyspaces;
        let is_named = |one: &CatalogKeyspace, name: &String| {
            one.definition.as_ref().is_some_and(|definition| definition.name == *name)
        };
        let exists = |name: &&String| catalog.keyspaces.iter().any(|one| is_named(one, name));
        if let Some(name) = wanted.iter().find(|name| !exists(name)) {
            return Err(Error::Invalid(format!("there is no keyspace {name:?}")));
        }
        let is_wanted = |one: &&CatalogKeyspace| {
            wanted.is_empty() || wanted.iter().any(|name| is_named(one, name))
        };
        Ok(catalog.keyspaces.iter().filter(is_wanted).collect())
    }

    /// Chooses the id and the data key.
    fn prepare(&self, catalog: &Catalog) -> Result<(Codec, Summary), Error> {
        if catalog.encrypted && self.options.keys.is_none() {
            let text = "the cluster is encrypted, so its backup must be too; pass --key-file with \
                        the master key or one from `kvorum key new`";
            return Err(Error::Invalid(text.to_owned()));
        }
        let id = names::new_id(catalog.time_ms)?;
        let generated = self.options.keys.as_ref().map(|keys| keys.generate(&id));
        let (cipher, key) = generated.transpose()?.unzip();
        let summary = Summary {
            cluster_id: catalog.cluster_id.clone(),
            started_ms: catalog.time_ms,
            partial: !self.options.keyspaces.is_empty(),
            key,
            ..Summary::default()
        };
        Ok((Codec { id, cipher }, summary))
    }
}

fn strong_names(keyspaces: &[Keyspace]) -> BTreeMap<u32, String> {
    let strong = keyspaces.iter().filter(|one| one.is_strong());
    strong.map(|one| (one.id, one.name.clone())).collect()
}
