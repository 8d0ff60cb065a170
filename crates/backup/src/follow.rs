//! Continuous archiving: a series of backups, each of which follows the change feed until the next
//! is complete.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::time::{Duration, Instant};

use kvorum_client::Client;
use kvorum_client::backup::ChangesRequest;
use kvorum_core::{FunctionLibrary, Keyspace};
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
        next_catalog_read: Cell::new(Instant::now()),
    };
    let mut current = None;
    let outcome = tokio::select! {
        Err(error) = follower.run(&mut current) => Err(error),
        () = stop => follower.archived_ms.get().map(drop).ok_or(Error::Interrupted),
    };
    let closed = follower.close(current).await;
    follower.creator.discard_unfinished().await;
    if let Some(time_ms) = follower.archived_ms.get() {
        follower.creator.report(time_ms).await;
    }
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
    next_catalog_read: Cell<Instant>,
}

impl<'a> Follower<'a> {
    /// `current` is the tail of the newest complete backup, unless it has met a gap.
    async fn run(&self, current: &mut Option<Tail<'a>>) -> Result<Infallible, Error> {
        loop {
            let mut creating = pin!(self.create());
            let Created { manifest, tail, .. } = loop {
                if let Some(created) = self.archive_during(current, creating.as_mut()).await? {
                    break created?;
                }
            };
            let archived_ms = tail.archived_ms();
            self.archived_ms.set(Some(archived_ms));
            // The last read of the old tail makes the two windows overlap.
            let old = current.replace(tail);
            let waiting = async {
                if let Err(error) = self.close(old).await {
                    self.note(&error.to_string());
                }
                self.creator.report_following(archived_ms).await;
                self.until_next_backup(&manifest).await;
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
            self.creator.report_following(self.archived_ms.get().unwrap_or_default()).await;
        }
    }

    async fn until_next_backup(&self, manifest: &Manifest) {
        let began = Instant::now();
        while let Some(left) = self.interval.checked_sub(began.elapsed()) {
            sleep(left.min(KEYSPACE_CHECK_INTERVAL)).await;
            if let Some(what) = self.change_since(manifest).await {
                return self.note(&format!("{what} has changed, so a new backup begins"));
            }
        }
    }

    /// A change that the feed does not carry.
    async fn change_since(&self, manifest: &Manifest) -> Option<&'static str> {
        let listed = self.client.keyspaces().await.ok()?;
        for old in &manifest.keyspaces {
            if listed.iter().any(|new| {
                new.id == old.id && (new.max_size != old.max_size || new.eviction != old.eviction)
            }) {
                return Some("a cache policy");
            }
        }
        if self.is_partial {
            return None;
        }
        let names =
            listed.iter().map(|one| &one.name).filter(|name| !name.starts_with(Keyspace::STAGING));
        if names.collect::<BTreeSet<_>>()
            != manifest.keyspaces.iter().map(|one| &one.name).collect()
        {
            return Some("the set of keyspaces");
        }
        let service = self.client.backup();
        let checksum = if let Some(strong) = manifest.keyspaces.iter().find(|one| one.is_strong()) {
            let head = ChangesRequest { keyspace_id: strong.id, ..ChangesRequest::default() };
            service.read_changes(head).await.ok()?.functions_checksum
        } else if self.next_catalog_read.get() <= Instant::now() {
            // Each read of the catalog counts keys and is audited.
            self.next_catalog_read.set(Instant::now() + REPORT_INTERVAL);
            FunctionLibrary::checksum(
                &service.catalog().await.ok()?.functions.into_iter().collect(),
            )
        } else {
            return None;
        };
        (checksum != FunctionLibrary::checksum(&manifest.functions)).then_some("a function library")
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
