//! Continuous archiving: a series of backups, each of which follows the change feed until the next
//! is complete.

use crate::create::Coverage;
use kvorum_client::backup::Catalog;
use kvorum_core::format::NEW_FORMATS_LEVEL;
use std::cell::Cell;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::time::{Duration, Instant};

use kvorum_client::Client;
use kvorum_client::backup::ChangesRequest;
use kvorum_core::Keyspace;
use tokio::time::{sleep, timeout};

use crate::create::{Created, Creator, OPTIONAL_STEP};
use crate::manifest::Manifest;
use crate::tail::Tail;
use crate::{CreateOptions, Error, Event, Location, Observer};

/// Each report writes to the metadata. The nodes take a follower for stopped after 150 s without one.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
const KEYSPACE_CHECK_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Creates a backup and archives changes until `stop` completes. A new backup begins after
/// `interval`, when the set of keyspaces changes, and when the feed has a gap. Once the first is
/// complete, outages of the cluster or the location are waited out.
///
/// # Errors
/// As [`create`](crate::create).
pub async fn follow(
    client: &Client,
    location: &Location,
    options: &CreateOptions,
    interval: Duration,
    observer: Observer<'_>,
    stop: impl Future<Output = ()>,
) -> Result<(), Error> {
    let follower = Follower {
        creator: Creator::new(client, location, options, observer),
        client,
        observer,
        interval,
        is_partial: !options.keyspaces.is_empty(),
        archived_ms: Cell::new(None),
        coverage: RefCell::new(None),
        next_catalog_read: Cell::new(Instant::now()),
    };
    let mut current = None;
    let outcome = tokio::select! {
        Err(error) = follower.run(&mut current) => Err(error),
        () = stop => follower.archived_ms.get().map(drop).ok_or(Error::Interrupted),
    };
    let closed = follower.close(current).await;
    follower.creator.discard_unfinished().await;
    follower.report(false).await;
    outcome.and(closed)
}

struct Follower<'a> {
    creator: Creator<'a>,
    client: &'a Client,
    observer: Observer<'a>,
    interval: Duration,
    is_partial: bool,
    /// The time up to which the location holds every change; `None` before the first backup.
    archived_ms: Cell<Option<u64>>,
    /// What the newest complete backup holds.
    coverage: RefCell<Option<Coverage>>,
    next_catalog_read: Cell<Instant>,
}

impl<'a> Follower<'a> {
    /// `current` is the tail of the newest complete backup, unless it has met a gap.
    async fn run(&self, current: &mut Option<Tail<'a>>) -> Result<Infallible, Error> {
        loop {
            let mut creating = pin!(self.create());
            let Created { coverage, manifest, catalog, tail } = loop {
                if let Some(created) = self.archive_during(current, creating.as_mut()).await? {
                    break created?;
                }
            };
            self.archived_ms.set(Some(tail.archived_ms()));
            self.coverage.replace(Some(coverage));
            // The last read of the old tail makes the two windows overlap.
            let old = current.replace(tail);
            let waiting = async {
                if let Err(error) = self.close(old).await {
                    self.note(&error.to_string());
                }
                self.report(true).await;
                self.until_next_backup(&manifest, &catalog).await;
            };
            self.archive_during(current, pin!(waiting)).await?;
        }
    }

    async fn create(&self) -> Result<Created<'a>, Error> {
        loop {
            let is_established = self.archived_ms.get().is_some();
            match self.creator.create(true).await {
                Err(error) if error.is_gap() || (error.is_transient() && is_established) => {
                    self.note(&format!("the backup failed and will be retried: {error}"));
                    self.creator.discard_unfinished().await;
                    sleep(RETRY_INTERVAL).await;
                }
                outcome => return outcome,
            }
        }
    }

    /// Runs the current tail until `work` is done. Returns `None` if the tail ends first, at a gap.
    async fn archive_during<T>(
        &self,
        current: &mut Option<Tail<'a>>,
        work: Pin<&mut impl Future<Output = T>>,
    ) -> Result<Option<T>, Error> {
        let Some(tail) = current else { return Ok(Some(work.await)) };
        let error = tokio::select! {
            done = work => return Ok(Some(done)),
            error = self.archive(tail) => error,
            never = self.report_regularly() => match never {},
        };
        if !error.is_gap() {
            return Err(error);
        }
        let why = match &error {
            Error::Cluster(error) if error.code() == "NOKEYSPACE" => {
                "a keyspace was dropped or replaced".to_owned()
            }
            error => error.to_string(),
        };
        self.note(&format!("the change feed has a gap, so a new backup is needed: {why}"));
        if let Err(error) = tail.finish().await {
            self.note(&error.to_string());
        }
        *current = None;
        Ok(None)
    }

    async fn archive(&self, tail: &mut Tail<'a>) -> Error {
        loop {
            match tail.step().await {
                Ok(()) => self.archived_ms.set(Some(tail.archived_ms())),
                Err(error) if error.is_transient() => self.note(&format!("retrying: {error}")),
                Err(error) => return error,
            }
        }
    }

    async fn report_regularly(&self) -> Infallible {
        loop {
            sleep(REPORT_INTERVAL).await;
            self.report(true).await;
        }
    }

    async fn report(&self, following: bool) {
        let coverage = self.coverage.borrow().clone();
        if let Some((coverage, archived_ms)) = coverage.zip(self.archived_ms.get()) {
            self.creator.report(&coverage, archived_ms, following).await;
        }
    }

    async fn until_next_backup(&self, manifest: &Manifest, catalog: &Catalog) {
        let began = Instant::now();
        while let Some(left) = self.interval.checked_sub(began.elapsed()) {
            sleep(left.min(KEYSPACE_CHECK_INTERVAL)).await;
            if let Some(what) = self.change_since(manifest, catalog).await {
                return self.note(&format!("{what} has changed, so a new backup begins"));
            }
        }
    }

    /// A change that the tail does not archive.
    async fn change_since(&self, manifest: &Manifest, catalog: &Catalog) -> Option<&'static str> {
        let listed = self.client.keyspaces().await.ok()?;
        let ids =
            listed.iter().filter(|one| !one.name.starts_with(Keyspace::STAGING)).map(|one| one.id);
        if !self.is_partial
            && ids.collect::<BTreeSet<_>>() != manifest.keyspaces.iter().map(|one| one.id).collect()
        {
            return Some("the set of keyspaces");
        }
        let service = self.client.backup();
        let checksum = match manifest.keyspaces.iter().find(|one| one.is_strong()) {
            Some(_) if catalog.feature_level >= NEW_FORMATS_LEVEL.into() => return None,
            Some(strong) => {
                let head = ChangesRequest { keyspace_id: strong.id, ..ChangesRequest::default() };
                service.read_changes(head).await.ok()?.catalog_checksum
            }
            // Each read of the catalog counts keys and is audited.
            None if self.next_catalog_read.get() <= Instant::now() => {
                self.next_catalog_read.set(Instant::now() + REPORT_INTERVAL);
                service.catalog().await.ok()?.checksum
            }
            None => return None,
        };
        // Nodes of the previous release send none.
        (checksum != 0 && checksum != catalog.checksum).then_some("a user, function or setting")
    }

    /// Archives the last changes, and marks the backup as finished.
    async fn close(&self, tail: Option<Tail<'a>>) -> Result<(), Error> {
        let Some(mut tail) = tail else { return Ok(()) };
        if !matches!(timeout(OPTIONAL_STEP, tail.catch_up()).await, Ok(Ok(()))) {
            let end = crate::format_time(tail.complete_ms());
            self.note(&format!("the last changes could not be read; the backup ends at {end}"));
        }
        tail.finish().await?;
        self.archived_ms.set(self.archived_ms.get().max(Some(tail.complete_ms())));
        Ok(())
    }

    fn note(&self, text: &str) {
        (self.observer)(Event::Note(text));
    }
}
