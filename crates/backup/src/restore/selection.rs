//! The choice of the backup that a restore reads.

use std::collections::VecDeque;

use futures::{StreamExt, TryStreamExt, stream};

use crate::manifest::Keyspace;
use crate::reader::Reader;
use crate::tail::check_cluster;
use crate::{Error, Event, Listing, Location, Observer, RestoreOptions, State, format_time};

/// How many backups are listed at once in the search for later changes.
const LISTINGS_AT_ONCE: usize = 8;

/// The backup with the newest data among those that have the id, the time and the keyspace that the
/// options ask for. A damaged or unreadable one is an error, never a reason to take older data or fewer
/// keyspaces.
pub(super) async fn select<'a>(
    location: &'a Location,
    options: &RestoreOptions,
    observer: Observer<'a>,
) -> Result<(Listing, Reader<'a>), Error> {
    let mut ids = location.ids().await?;
    if let Some(id) = &options.id {
        ids.retain(|one| one == id);
        if ids.is_empty() {
            return Err(Error::Invalid(format!("there is no backup {id} in {location}")));
        }
    }
    let mut candidates = Candidates {
        location,
        options,
        ids,
        ahead: VecDeque::new(),
        has_whole: false,
        unknown: None,
    };
    let mut passed = Vec::new();
    let mut lacking = None;
    while let Some(listing) = candidates.next().await? {
        if !fits(&listing, options, observer)? {
            passed.push(listing);
            continue;
        }
        if options.keyspace.is_none() && options.id.is_none() && listing.is_partial() {
            let text = format!("backup {} holds only some keyspaces", listing.id);
            if let Some(error) = &candidates.unknown {
                return Err(Error::Invalid(format!(
                    "{text}, and one that may hold all cannot be read: {error}; to restore only some, \
                     pass --id or --keyspace"
                )));
            }
            observer(Event::Note(&format!("{text}, and there is no complete backup of all")));
        }
        let mut reader = Reader::open(location, &listing, options.keys.as_ref(), observer).await?;
        reader.follow_catalog(options.at_ms, options.keyspace.as_deref()).await?;
        if let Some(name) = &options.keyspace
            && reader.keyspaces().iter().all(|one| one.name != *name)
        {
            let names: Vec<_> = reader.keyspaces().iter().map(|one| one.name.as_str()).collect();
            let id = &listing.id;
            let names = names.join(", ");
            lacking.get_or_insert(format!("backup {id} has no keyspace {name:?}, only {names}"));
            continue;
        }
        return match options.at_ms {
            Some(_) => Ok((listing, reader)),
            None => furthest(listing, reader, candidates, observer).await,
        };
    }
    passed.reverse();
    Err(Error::Invalid(lacking.unwrap_or_else(|| match options.at_ms {
        Some(at_ms) => uncovered(at_ms, &passed),
        None => format!("there is no complete backup in {location}"),
    })))
}

/// `chosen`, or an older backup whose follower has archived later changes of its keyspaces.
async fn furthest<'a>(
    mut chosen: Listing,
    mut reader: Reader<'a>,
    mut candidates: Candidates<'a, '_>,
    observer: Observer<'a>,
) -> Result<(Listing, Reader<'a>), Error> {
    let Candidates { location, options, .. } = candidates;
    candidates.read_all().await?;
    while let Some(older) = candidates.next().await? {
        let id = &older.id;
        if !older.has_changes_after(&chosen) {
            let has_ended_before = (1..chosen.modified_ms).contains(&older.modified_ms);
            if let Some(error) = older.problem().filter(|_| !has_ended_before) {
                let text = format!("the older backup {id} may hold later changes, but {error}");
                observer(Event::Note(&text));
            }
            continue;
        }
        let summaries = older.summary.as_ref().zip(chosen.summary.as_ref());
        if summaries
            .is_none_or(|(old, new)| check_cluster(&old.cluster_id, &new.cluster_id).is_err())
        {
            continue;
        }
        let later = format!("the older backup {id} holds later changes than {}", chosen.id);
        let refusal =
            |why: &str| Error::Invalid(format!("{later}, but {why}; choose one with --id"));
        let opened = Reader::open(location, &older, options.keys.as_ref(), observer).await;
        let mut older_reader = opened.map_err(|error| refusal(&error.to_string()))?;
        older_reader
            .follow_catalog(None, options.keyspace.as_deref())
            .await
            .map_err(|error| refusal(&error.to_string()))?;
        let is_wanted =
            |one: &&Keyspace| options.keyspace.as_ref().is_none_or(|name| one.name == *name);
        let is_followed = |one: &&Keyspace| {
            older_reader.keyspaces().iter().any(|old| old.name == one.name && old.is_strong())
        };
        let (followed, stale): (Vec<_>, Vec<_>) =
            reader.keyspaces().iter().filter(is_wanted).partition(is_followed);
        if followed.is_empty() {
            continue;
        }
        if let Some(error) = older.problem() {
            return Err(refusal(&error.to_string()));
        }
        if !stale.is_empty() {
            // Eventual keyspaces have no feed, so neither backup has the newest data of all.
            let names: Vec<_> = stale.iter().map(|one| one.name.as_str()).collect();
            return Err(refusal(&format!("older or no data of {}", names.join(", "))));
        }
        observer(Event::Note(&format!("{later}, so it is chosen")));
        (chosen, reader) = (older, older_reader);
    }
    Ok((chosen, reader))
}

/// The backups, newest first, each read only when it is needed.
struct Candidates<'a, 'o> {
    location: &'a Location,
    options: &'o RestoreOptions,
    /// Those that have not been read, oldest first.
    ids: Vec<String>,
    /// Those that have been read and not returned.
    ahead: VecDeque<Listing>,
    /// Whether one that has been read holds all keyspaces.
    has_whole: bool,
    /// Why the manifest of one is unreadable, which therefore may hold all keyspaces.
    unknown: Option<Error>,
}

impl Candidates<'_, '_> {
    /// A restore of everything must not quietly be one of some keyspaces, so it gets partial backups
    /// only if there is no other kind.
    async fn next(&mut self) -> Result<Option<Listing>, Error> {
        let wants_all = self.options.keyspace.is_none();
        loop {
            let is_undecided = |one: &Listing| wants_all && !self.has_whole && one.is_partial();
            if self.ahead.front().is_none_or(is_undecided)
                && let Some(id) = self.ids.pop()
            {
                let listing = Listing::read(self.location, id).await?;
                self.push(listing);
                continue;
            }
            match self.ahead.pop_front() {
                Some(one) if wants_all && self.has_whole && one.is_partial() => {}
                next => return Ok(next),
            }
        }
    }

    async fn read_all(&mut self) -> Result<(), Error> {
        let location = self.location;
        let ids = stream::iter(std::mem::take(&mut self.ids).into_iter().rev());
        let reads = ids.map(|id| Listing::read(location, id)).buffered(LISTINGS_AT_ONCE);
        for listing in reads.try_collect::<Vec<_>>().await? {
            self.push(listing);
        }
        Ok(())
    }

    fn push(&mut self, listing: Option<Listing>) {
        let Some(listing) = listing else { return };
        match &listing.summary {
            Some(summary) => self.has_whole |= !summary.partial,
            None if self.unknown.is_none() => self.unknown = listing.problem().cloned(),
            None => {}
        }
        self.ahead.push_back(listing);
    }
}

/// Whether a backup has the time that the options ask for.
fn fits(
    listing: &Listing,
    options: &RestoreOptions,
    observer: Observer<'_>,
) -> Result<bool, Error> {
    match (&listing.state, options.at_ms) {
        (_, Some(at_ms)) => Ok(listing.window().is_some_and(|window| window.contains(&at_ms))),
        (State::Damaged(error) | State::Unreadable(error), None) => Err(error.clone()),
        (State::Unfinished, None) => {
            let text = format!("{}/manifest is missing: the backup is unfinished", listing.id);
            observer(Event::Note(&text));
            Ok(false)
        }
        (State::Complete | State::Following, None) => Ok(true),
    }
}

fn uncovered(at_ms: u64, listings: &[Listing]) -> String {
    let mut lines = Vec::new();
    for listing in listings {
        if let Some(window) = listing.window() {
            let from = format_time(*window.start());
            let to = format_time(*window.end());
            lines.push(format!("\n  {} covers {from} to {to}", listing.id));
        }
        if let Some(error) = listing.problem() {
            lines.push(format!("\n  {error}"));
        }
    }
    if lines.is_empty() {
        lines.push(" only `kvorum backup create --follow` covers a span of time".to_owned());
    }
    format!("no backup covers {}:{}", format_time(at_ms), lines.concat())
}
