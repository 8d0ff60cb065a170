//! Retention: which backups have expired, and their deletion.

use std::time::{Duration, SystemTime};

use crate::names::Name;
use crate::reader::decode_manifest;
use crate::uploads::LEASE;
use crate::{Error, Keys, Listing, Location, State};

/// A backup without an end that has not grown for this long is abandoned. Its writer has given it up
/// after half of the time; the other half allows for differences between clocks.
const ABANDONED_AFTER: Duration = LEASE.saturating_mul(2);

/// A retention policy. A backup stays if either rule keeps it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Retention {
    /// The number of newest complete backups that stay; one at least.
    pub keep: usize,
    /// Backups that were written to within this time stay.
    pub max_age: Duration,
}

impl Retention {
    /// The expired ones of `listings`, which are oldest first. Never among them are one that holds the
    /// newest data of a keyspace, one that its writer may still extend, an unreadable one, and one of
    /// a newer format.
    #[must_use]
    pub fn expired(&self, mut listings: Vec<Listing>, now: SystemTime) -> Vec<Listing> {
        let mut newer = 0;
        let mut expires = Vec::new();
        for (index, listing) in listings.iter().enumerate().rev() {
            let has_ended = listing.end.last || listing.age(now) >= ABANDONED_AFTER;
            let is_due = has_ended && newer >= self.keep.max(1) && listing.age(now) >= self.max_age;
            expires.push(match &listing.state {
                State::Unfinished => has_ended,
                State::Following
                | State::Unreadable(_)
                | State::Damaged(Error::Unsupported { .. }) => false,
                State::Complete | State::Damaged(_) => {
                    is_due && is_superseded(listing, index, &listings)
                }
            });
            newer += usize::from(is_intact(listing));
        }
        listings.retain(|_| expires.pop() == Some(true));
        listings
    }
}

/// Whether, for all that it holds, an intact backup of its cluster has a later dump, and one has data
/// that reaches as far. These differ if a follower outlasts a newer backup. Both orders are strict, so
/// the last in each is never superseded.
fn is_superseded(listing: &Listing, index: usize, listings: &[Listing]) -> bool {
    // Without a manifest, nothing of it can be restored.
    let Some(summary) = &listing.summary else { return true };
    let is_peer = |other: &Listing| {
        is_intact(other)
            && other.summary.as_ref().is_some_and(|its| its.cluster_id == summary.cluster_id)
    };
    // `None` stands for all keyspaces.
    let is_covered = |keyspace: Option<&String>| {
        let mut holders = listings.iter().enumerate().filter(|(position, other)| {
            let holds = if other.is_partial() {
                keyspace.is_some_and(|name| other.keyspaces.iter().flatten().any(|one| one == name))
            } else {
                // An older one may predate the keyspaces of a partial backup.
                !summary.partial || *position > index
            };
            holds && is_peer(other)
        });
        let reach = (listing.complete_ms(), index);
        holders.clone().any(|(position, _)| position > index)
            && holders.any(|(position, other)| (other.complete_ms(), position) > reach)
    };
    match &listing.keyspaces {
        Some(names) if summary.partial => names.iter().all(|name| is_covered(Some(name))),
        _ => is_covered(None),
    }
}

const fn is_intact(listing: &Listing) -> bool {
    matches!(listing.state, State::Complete | State::Following)
}

/// Sets [`Listing::keyspaces`]. Without them, only a backup of all keyspaces supersedes a partial one.
///
/// # Errors
/// [`Error::File`] if the manifest cannot be decrypted, and [`Error::Storage`].
pub async fn read_keyspaces(
    location: &Location,
    listing: &mut Listing,
    keys: Option<&Keys>,
) -> Result<(), Error> {
    let file = location.read(&listing.id, Name::Manifest).await?;
    let (_, _, manifest) = decode_manifest(&listing.id, &file, keys)?;
    listing.keyspaces = Some(manifest.keyspaces.into_iter().map(|one| one.name).collect());
    Ok(())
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
    /// Damaged, Newer format, unReadable or Unfinished. `L` is complete and has followed Longest. `x` and
    /// `y` hold the keyspace of that name, `X` has also followed longest, `b` holds both, and `?` unknown
    /// ones. Returns them with a dash for each that expires.
    fn pruned(backups: &str, keep: usize, days: u32) -> String {
        let listing = |(day, kind): (u64, char)| Listing {
            id: day.to_string(),
            state: match kind {
                'F' => State::Following,
                'D' => State::Damaged(Error::file("file", "is missing")),
                'N' => State::Damaged(Error::Unsupported { file: String::new(), version: 2 }),
                'R' => State::Unreadable(Error::Storage(String::new())),
                'U' => State::Unfinished,
                _ => State::Complete,
            },
            summary: Some(Summary {
                cluster_id: (kind == 'A').to_string(),
                partial: "PxXyb?".contains(kind),
                ..Summary::default()
            }),
            keyspaces: match kind {
                '?' => None,
                'b' => Some(vec!["x".to_owned(), "y".to_owned()]),
                _ => Some(vec![kind.to_lowercase().to_string()]),
            },
            bytes: 0,
            modified_ms: day * 86_400_000,
            segments: 1,
            end: SegmentHeader {
                last: !"FU".contains(kind),
                complete_ms: if "LX".contains(kind) { 100 } else { day },
                ..SegmentHeader::default()
            },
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
    fn keeps_last_usable_and_in_progress_backups() {
        assert_eq!(pruned("CCDUU", 0, 0), "-CD-U");
        assert_eq!(pruned("NFDCC", 1, 0), "NF--C");
        assert_eq!(pruned("AACCPP", 1, 0), "-A-C-P");
        assert_eq!(pruned("RCCR", 1, 0), "R-CR");
    }

    #[test]
    fn the_backup_that_reaches_furthest_stays() {
        assert_eq!(pruned("CLCC", 1, 0), "-L-C");
        assert_eq!(pruned("LLC", 1, 0), "-LC");
        assert_eq!(pruned("xXxC", 1, 0), "-X-C");
    }

    #[test]
    fn keeps_last_keyspace_backup_until_newer_full_one() {
        assert_eq!(pruned("yyxx", 2, 0), "-yxx");
        assert_eq!(pruned("bbx", 1, 0), "-bx");
        assert_eq!(pruned("bxy", 1, 0), "-xy");
        assert_eq!(pruned("y?Cx", 1, 0), "--Cx");
        assert_eq!(pruned("L??x", 1, 0), "L??x");
        assert_eq!(pruned("yADx", 1, 0), "yADx");
    }
}
