//! The backups in a location, as far as file names and headers tell without a key.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime};

use kvorum_core::Hlc;

use crate::manifest::SegmentHeader;
use crate::names::Name;
use crate::time::millis;
use crate::{Error, Location, Summary};

/// After this long without a write, a backup is no longer listed as following.
const FOLLOWER_SILENCE: Duration = Duration::from_secs(600);

/// One backup.
#[derive(Clone, Debug)]
pub struct Listing {
    /// The name of its directory.
    pub id: String,
    /// Whether it can be restored.
    pub state: State,
    /// The header of its manifest, if that is readable.
    pub summary: Option<Summary>,
    /// The names of its keyspaces, once [`read_keyspaces`](crate::read_keyspaces) has read them.
    pub keyspaces: Option<Vec<String>>,
    /// The size of all its files.
    pub bytes: u64,
    /// When its newest file was written, by the clock of the location.
    pub modified_ms: u64,
    /// The number of segments before the first missing one or an unreadable end.
    pub(crate) segments: u64,
    /// The header of the last of them.
    pub(crate) end: SegmentHeader,
}

/// The state of a backup. Only [`verify`](crate::verify) finds all damage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    /// It has no manifest: it is being written, or was abandoned.
    Unfinished,
    /// It can be restored.
    Complete,
    /// It can be restored, and changes are still being added.
    Following,
    /// A file is missing or corrupt. The times before a bad segment can still be restored.
    Damaged(Error),
    /// The location refuses to read it, as for an archived object or the directory of another owner.
    Unreadable(Error),
}

/// Lists the backups, oldest first. With an `id`, no other backup is read.
///
/// # Errors
/// [`Error::Storage`] if the location itself cannot be listed.
pub async fn list(location: &Location, id: Option<&str>) -> Result<Vec<Listing>, Error> {
    let mut listings = Vec::new();
    for id in location.ids().await?.into_iter().filter(|one| id.is_none_or(|id| id == one)) {
        listings.extend(Listing::read(location, id).await?);
    }
    Ok(listings)
}

impl Listing {
    /// The time up to which it holds every acknowledged write to a strong keyspace.
    #[must_use]
    pub fn complete_ms(&self) -> Option<u64> {
        let summary = self.summary.as_ref().filter(|_| self.segments > 0)?;
        Some(self.end.complete_ms.max(summary.started_ms))
    }

    /// The times that it can be restored to; `None` if it has not followed the feed.
    #[must_use]
    pub fn window(&self) -> Option<RangeInclusive<u64>> {
        let from = self.summary.as_ref()?.consistent_ms;
        let to = self.complete_ms()?;
        (from < to).then_some(from..=to)
    }

    /// Whether it is known to hold only selected keyspaces.
    #[must_use]
    pub fn is_partial(&self) -> bool {
        self.summary.as_ref().is_some_and(|summary| summary.partial)
    }

    /// Whether it may hold a change that was acknowledged after the end of `other`. Log time is never
    /// behind cluster time, so none is missed.
    pub(crate) fn has_changes_after(&self, other: &Listing) -> bool {
        let end_ms = other.complete_ms();
        self.complete_ms() > end_ms && Some(Hlc(self.end.newest).wall_ms()) >= end_ms
    }

    /// The time since its newest file was written.
    pub(crate) fn age(&self, now: SystemTime) -> Duration {
        Duration::from_millis(millis(now).saturating_sub(self.modified_ms))
    }

    /// Why it cannot be restored whole, unless it is merely unfinished.
    #[must_use]
    pub const fn problem(&self) -> Option<&Error> {
        match &self.state {
            State::Damaged(error) | State::Unreadable(error) => Some(error),
            State::Unfinished | State::Complete | State::Following => None,
        }
    }

    /// `None` if the directory holds no file of a backup. Fails only if the whole location does.
    pub(crate) async fn read(location: &Location, id: String) -> Result<Option<Listing>, Error> {
        let mut listing = Listing {
            id,
            state: State::Unfinished,
            summary: None,
            keyspaces: None,
            bytes: 0,
            modified_ms: 0,
            segments: 0,
            end: SegmentHeader::default(),
        };
        listing.state = match listing.read_state(location).await {
            Ok(None) => return Ok(None),
            Ok(Some(state)) => state,
            Err(error @ Error::Storage(_)) => {
                // In an outage, every further backup would be retried for minutes.
                location.ids().await?;
                State::Unreadable(error)
            }
            Err(error) => State::Damaged(error),
        };
        Ok(Some(listing))
    }

    async fn read_state(&mut self, location: &Location) -> Result<Option<State>, Error> {
        let entries = location.entries(&self.id).await?;
        let Some(modified_ms) = entries.iter().map(|entry| entry.modified_ms).max() else {
            return Ok(None);
        };
        self.modified_ms = modified_ms;
        self.bytes = entries.iter().map(|entry| entry.size).sum();
        let sizes =
            entries.iter().filter_map(|entry| Some((Name::parse(&entry.name)?, entry.size)));
        let sizes: BTreeMap<Name, u64> = sizes.collect();
        if !sizes.contains_key(&Name::Manifest) {
            return Ok(Some(State::Unfinished));
        }
        self.read_headers(location, sizes).await?;
        let has_ended = self.end.last || self.age(SystemTime::now()) > FOLLOWER_SILENCE;
        Ok(Some(if has_ended { State::Complete } else { State::Following }))
    }

    async fn read_headers(
        &mut self,
        location: &Location,
        mut sizes: BTreeMap<Name, u64>,
    ) -> Result<(), Error> {
        let summary: Summary = location.read(&self.id, Name::Manifest).await?.header()?;
        let Summary { chunks, bytes, segments: needed, .. } = summary;
        self.summary = Some(summary);
        // A listing of a directory that is being written may miss a file and show a later one.
        for name in (0..chunks).map(Name::Chunk) {
            if let Entry::Vacant(unlisted) = sizes.entry(name) {
                unlisted.insert(location.read(&self.id, name).await?.bytes.len() as u64);
            }
        }
        if sizes.range(Name::Chunk(0)..Name::Chunk(chunks)).map(|one| one.1).sum::<u64>() != bytes {
            // Finds the name of the chunk whose size has changed.
            for number in 0..chunks {
                location.read(&self.id, Name::Chunk(number)).await?;
            }
        }
        let mut present = 0;
        let mut outcome = Ok(());
        while present < needed.max(1) || sizes.range(Name::Segment(present)..).next().is_some() {
            if !sizes.contains_key(&Name::Segment(present))
                && let Err(error) = location.read(&self.id, Name::Segment(present)).await
            {
                outcome = Err(error);
                break;
            }
            present += 1;
        }
        for number in (needed.saturating_sub(1)..present).rev() {
            match location.read(&self.id, Name::Segment(number)).await.and_then(|f| f.header()) {
                Ok(header) => {
                    (self.segments, self.end) = (number + 1, header);
                    break;
                }
                Err(error @ Error::Storage(_)) => return Err(error),
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }
}
