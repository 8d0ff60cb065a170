//! Retention: which backups have expired, and their deletion.

use std::time::{Duration, SystemTime};

use crate::names::Name;
use crate::{Error, Listing, Location, State};

/// An unfinished backup that has not grown for this long is abandoned.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 3600);

/// A retention policy. A backup stays if either rule keeps it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Retention {
    /// The number of newest complete backups that stay; one at least.
    pub keep: usize,
    /// Backups that were written to within this time stay.
    pub max_age: Duration,
}

impl Retention {
    /// The expired ones of `listings`, which are oldest first. Never among them are the newest
    /// complete backup of all keyspaces of each cluster, one that is being written, and one of a
    /// newer format.
    #[must_use]
    pub fn expired(&self, listings: Vec<Listing>, now: SystemTime) -> Vec<Listing> {
        let (mut newer, mut clusters) = (0, Vec::new());
        let mut is_expired = |listing: &Listing| {
            let is_due = newer >= self.keep.max(1) && listing.age(now) >= self.max_age;
            match &listing.state {
                State::Unfinished => listing.age(now) >= ABANDONED_AFTER,
                State::Damaged(Error::Unsupported { .. }) => false,
                State::Damaged(_) => is_due,
                State::Complete | State::Following => {
                    newer += 1;
                    let whole = listing.summary.as_ref().filter(|summary| !summary.partial);
                    let first = whole.filter(|summary| !clusters.contains(&summary.cluster_id));
                    clusters.extend(first.map(|summary| summary.cluster_id.clone()));
                    is_due && first.is_none() && listing.state == State::Complete
                }
            }
        };
        let mut expired: Vec<_> =
            listings.into_iter().rev().filter(|one| is_expired(one)).collect();
        expired.reverse();
        expired
    }
}

/// Deletes the files of a backup. The manifest goes first, so an interruption leaves an unfinished
/// backup and not a damaged one.
///
/// # Errors
/// [`Error::Storage`].
pub async fn delete(location: &Location, id: &str) -> Result<(), Error> {
    let entries = location.entries(id).await?.into_iter();
    let (manifest, others): (Vec<_>, Vec<_>) =
        entries.partition(|entry| Name::parse(&entry.name) == Some(Name::Manifest));
    location.delete(id, &manifest).await?;
    location.delete(id, &others).await
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;
    use crate::Summary;
    use crate::manifest::SegmentHeader;

    const DAY: Duration = Duration::from_secs(24 * 3600);

    /// One backup a day, the last just now: Complete, Partial, of Another cluster, Following,
    /// Damaged, Newer format or Unfinished. Returns them with a dash for each that expires.
    fn pruned(backups: &str, keep: usize, days: u32) -> String {
        let listing = |(day, kind): (u64, char)| Listing {
            id: day.to_string(),
            state: match kind {
                'F' => State::Following,
                'D' => State::Damaged(Error::file("file", "is missing")),
                'N' => State::Damaged(Error::Unsupported { file: String::new(), version: 2 }),
                'U' => State::Unfinished,
                _ => State::Complete,
            },
            summary: Some(Summary {
                cluster_id: (kind == 'A').to_string(),
                partial: kind == 'P',
                ..Summary::default()
            }),
            bytes: 0,
            modified_ms: day * 86_400_000,
            segments: 1,
            end: SegmentHeader::default(),
        };
        let listings = (1..).zip(backups.chars()).map(listing).collect();
        let now = UNIX_EPOCH + DAY * u32::try_from(backups.len()).unwrap();
        let expired = Retention { keep, max_age: DAY * days }.expired(listings, now);
        let is_expired = |day: u64| expired.iter().any(|one| one.id == day.to_string());
        (1..)
            .zip(backups.chars())
            .map(|(day, kind)| if is_expired(day) { '-' } else { kind })
            .collect()
    }

    #[test]
    fn a_backup_stays_if_either_rule_keeps_it() {
        assert_eq!(pruned("CCCCC", 2, 0), "---CC");
        assert_eq!(pruned("CCCCC", 0, 3), "--CCC");
        assert_eq!(pruned("CCCCC", 4, 1), "-CCCC");
    }

    #[test]
    fn the_last_usable_backup_and_those_being_written_stay() {
        assert_eq!(pruned("CCDUU", 0, 0), "-CD-U");
        assert_eq!(pruned("NFDCC", 1, 0), "NF--C");
        assert_eq!(pruned("AACCPP", 1, 0), "-A-C-P");
    }
}
