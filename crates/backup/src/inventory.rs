//! The backups in a location, as far as file names and headers tell without a key.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime};

use crate::manifest::SegmentHeader;
use crate::names::Name;
use crate::time::millis;
use crate::{Error, Location, Summary};

/// A follower that has written nothing for this long is taken for dead.
const FOLLOWER_SILENCE: Duration = Duration::from_secs(600);

/// One backup.
#[derive(Clone, Debug)]
pub struct Listing {
    /// The name of its folder.
    pub id: String,
    /// Whether it can be restored.
    pub state: State,
    /// The header of its manifest, if that is readable.
    pub summary: Option<Summary>,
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
    /// A file is missing or unreadable. The times before a bad segment can still be restored.
    Damaged(Error),
}

/// Lists the backups, oldest first.
///
/// # Errors
/// [`Error::Storage`].
pub async fn list(location: &Location) -> Result<Vec<Listing>, Error> {
    let mut listings = Vec::new();
    for id in location.ids().await? {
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
        let (from, to) = (self.summary.as_ref()?.consistent_ms, self.complete_ms()?);
        (from < to).then_some(from..=to)
    }

    /// The time since its newest file was written.
    pub(crate) fn age(&self, now: SystemTime) -> Duration {
        Duration::from_millis(millis(now).saturating_sub(self.modified_ms))
    }

    /// `None` if the folder holds no file of a backup.
    pub(crate) async fn read(location: &Location, id: String) -> Result<Option<Listing>, Error> {
        let entries = location.entries(&id).await?;
        if entries.is_empty() {
            return Ok(None);
        }
        let mut listing = Listing {
            id,
            state: State::Unfinished,
            summary: None,
            bytes: entries.iter().map(|entry| entry.size).sum(),
            modified_ms: entries.iter().map(|entry| entry.modified_ms).max().unwrap_or_default(),
            segments: 0,
            end: SegmentHeader::default(),
        };
        let sizes =
            entries.iter().filter_map(|entry| Some((Name::parse(&entry.name)?, entry.size)));
        let sizes: BTreeMap<Name, u64> = sizes.collect();
        if sizes.contains_key(&Name::Manifest) {
            listing.state = match listing.read_headers(location, sizes).await {
                Err(error @ Error::Storage(_)) => return Err(error),
                Err(error) => State::Damaged(error),
                Ok(()) if listing.end.last => State::Complete,
                Ok(()) if listing.age(SystemTime::now()) > FOLLOWER_SILENCE => State::Complete,
                Ok(()) => State::Following,
            };
        }
        Ok(Some(listing))
    }

    async fn read_headers(
        &mut self,
        location: &Location,
        mut sizes: BTreeMap<Name, u64>,
    ) -> Result<(), Error> {
        let summary: Summary = location.read(&self.id, Name::Manifest).await?.header()?;
        let Summary { chunks, bytes, segments: needed, .. } = summary;
        self.summary = Some(summary);
        // A listing of a folder that is being written may miss a file and show a later one.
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
        let (mut present, mut outcome) = (0, Ok(()));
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
