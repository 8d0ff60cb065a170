//! The storage of a hash: the map for values, and the second tree for the fields that expire.
//!
//! ```text
//! map:         field -> value
//! second tree: 0 | expiry | field -> nothing
//!              1 | field -> expiry
//! ```
//!
//! An expiry is a cluster time in milliseconds, big-endian.
//!
//! **Invariant:** an expired field is invisible, although it stays until the sweep or a write purges it.

use bytes::Bytes;
use kvorum_core::{NotifyEvent, ValueType};

use crate::collection::{Collection, Element};
use crate::db::Db;
use crate::error::{CommandError, Result};

const BY_TIME: u8 = 0;
const BY_FIELD: u8 = 1;
/// The length of a key of the time index without its field.
const TIME_PREFIX: usize = 9;
/// A purge ends after this many bytes of fields and rewritten pages, or fewer if entries are small.
const PURGE_BYTES: usize = 256 << 10;
const SAMPLE_ATTEMPTS: usize = 8;

/// An open hash.
pub(in crate::redis) struct Hash {
    collection: Collection,
    /// The number of expired fields that are still stored.
    expired: u64,
    /// All its fields had expired when it was opened.
    was_expired: bool,
}

impl Hash {
    /// Opens a hash; a missing key is an empty one.
    pub(in crate::redis) fn open(db: &mut Db<'_, '_>, key: &Bytes) -> Result<Hash> {
        let mut hash = Hash {
            collection: db.open_or_create(key, ValueType::HASH)?,
            expired: 0,
            was_expired: false,
        };
        hash.expired = hash.expired_at(db, db.expiry_ms())?;
        // A later leader may have a slower clock, so the log must have passed an expiry before a read shows it.
        let logged_ms = db.evaluation.time_ms().saturating_sub(db.evaluation.environment.offset.0);
        if logged_ms < db.expiry_ms() && hash.expired_at(db, logged_ms)? < hash.expired {
            return Err(CommandError::LogTimeBehind.into());
        }
        hash.was_expired = hash.expired > 0 && hash.len() == 0;
        Ok(hash)
    }

    /// See [`Db::create`].
    pub(in crate::redis) fn create(db: &mut Db<'_, '_>, key: &Bytes) -> Result<Hash> {
        Ok(Hash { collection: db.create(key, ValueType::HASH)?, expired: 0, was_expired: false })
    }

    pub(in crate::redis) const fn len(&self) -> u64 {
        self.collection.len() - self.expired
    }

    pub(in crate::redis) fn get(
        &mut self,
        db: &mut Db<'_, '_>,
        field: &[u8],
    ) -> Result<Option<Bytes>> {
        if self.is_expired(db, field)? { Ok(None) } else { self.collection.map(db).get(field) }
    }

    pub(super) fn contains(&mut self, db: &mut Db<'_, '_>, field: &[u8]) -> Result<bool> {
        Ok(!self.is_expired(db, field)? && self.collection.map(db).contains(field)?)
    }

    /// Sets a field without an expiry. Returns whether it is new.
    pub(in crate::redis) fn insert(
        &mut self,
        db: &mut Db<'_, '_>,
        field: &Bytes,
        value: &Bytes,
    ) -> Result<bool> {
        self.recreate_if_expired(db)?;
        let was_expired = self.persist(db, field)?.is_some_and(|at_ms| at_ms <= db.expiry_ms());
        Ok(self.collection.map(db).insert(field, value)? || was_expired)
    }

    /// Sets a field, and keeps its expiry unless that has passed.
    pub(super) fn update(
        &mut self,
        db: &mut Db<'_, '_>,
        field: &Bytes,
        value: &Bytes,
    ) -> Result<()> {
        self.recreate_if_expired(db)?;
        if self.is_expired(db, field)? {
            self.persist(db, field)?;
        }
        self.collection.map(db).insert(field, value).map(drop)
    }

    /// Returns whether the field was visible.
    pub(super) fn remove(&mut self, db: &mut Db<'_, '_>, field: &[u8]) -> Result<bool> {
        let was_expired = self.persist(db, field)?.is_some_and(|at_ms| at_ms <= db.expiry_ms());
        Ok(self.collection.map(db).remove(field)? && !was_expired)
    }

    pub(in crate::redis) fn expiry(
        &mut self,
        db: &mut Db<'_, '_>,
        field: &[u8],
    ) -> Result<Option<u64>> {
        if !self.collection.has_auxiliary() {
            return Ok(None);
        }
        let (_, value) = self.collection.second_tree(db).find(&field_key(field))?;
        Ok(value.and_then(|value| value.first_chunk().copied()).map(u64::from_be_bytes))
    }

    /// Gives a stored field an expiry, or deletes it if that has passed.
    pub(in crate::redis) fn expire(
        &mut self,
        db: &mut Db<'_, '_>,
        field: &[u8],
        at_ms: u64,
    ) -> Result<()> {
        self.collection.enable_auxiliary();
        if at_ms <= db.expiry_ms() {
            return self.remove(db, field).map(drop);
        }
        self.persist(db, field)?;
        let key = time_key(at_ms, field);
        let mut tree = self.collection.second_tree(db);
        tree.insert_sorted(&Element { key: field_key(field), value: key.slice(1..TIME_PREFIX) })?;
        tree.insert_sorted(&Element { key, value: Bytes::new() })
    }

    /// Removes and returns the expiry of a field.
    pub(super) fn persist(&mut self, db: &mut Db<'_, '_>, field: &[u8]) -> Result<Option<u64>> {
        let Some(at_ms) = self.expiry(db, field)? else { return Ok(None) };
        self.expired -= u64::from(at_ms <= db.expiry_ms());
        let mut tree = self.collection.second_tree(db);
        tree.remove_sorted(&field_key(field))?;
        tree.remove_sorted(&time_key(at_ms, field))?;
        Ok(Some(at_ms))
    }

    /// Deletes up to `most` expired fields, or all at once if there is no other.
    pub(super) fn purge(&mut self, db: &mut Db<'_, '_>, most: u64) -> Result<()> {
        let before = self.expired;
        if before == 0 {
            return Ok(());
        }
        if self.len() == 0 {
            self.collection.clear(db.evaluation);
            self.expired = 0;
        } else {
            let room = match db.evaluation.store.max_commit_bytes() {
                // The view of a task, whose effects may span entries.
                0 => PURGE_BYTES,
                bytes => PURGE_BYTES.min(bytes / 4),
            };
            // A field has four cells: its value, and its name in the map and in both indexes.
            self.collection.limit_deletions(room / 4);
            let limit = self.collection.written_bytes() + room;
            let mut field_bytes = 0;
            for _ in 0..most.min(before) {
                let Some(Element { key, .. }) = self.collection.second_tree(db).at(0)? else {
                    break;
                };
                let field = key.get(TIME_PREFIX..).unwrap_or_default();
                field_bytes += field.len();
                self.remove(db, field)?;
                if field_bytes + self.collection.written_bytes() >= limit {
                    break;
                }
            }
        }
        db.budget.stats.expired_fields += before - self.expired;
        db.notify(self.collection.key(), NotifyEvent::HExpired);
        Ok(())
    }

    pub(in crate::redis) fn all(&mut self, db: &mut Db<'_, '_>) -> Result<Vec<Element>> {
        let fields = self.collection.map(db).all()?;
        self.visible(db, fields)
    }

    /// See [`Map::scan`](crate::collection::Map::scan).
    pub(super) fn scan(
        &mut self,
        db: &mut Db<'_, '_>,
        cursor: u64,
        count: u64,
    ) -> Result<(Vec<Element>, u64)> {
        let (fields, next) = self.collection.map(db).scan(cursor, count)?;
        Ok((self.visible(db, fields)?, next))
    }

    /// See [`Map::sample`](crate::collection::Map::sample).
    pub(super) fn sample(&mut self, db: &mut Db<'_, '_>, count: i64) -> Result<Vec<Element>> {
        let mut wanted = 0;
        for _ in 0..SAMPLE_ATTEMPTS {
            let sample = self.collection.map(db).sample(count)?;
            wanted = sample.len();
            let sample = self.visible(db, sample)?;
            if sample.len() == wanted {
                return Ok(sample);
            }
            if wanted > SAMPLE_ATTEMPTS {
                break;
            }
        }
        // It has met an expired field, and those may be most of the map.
        let mut candidates = self.all(db)?;
        let mut sample = Vec::new();
        while sample.len() < wanted && !candidates.is_empty() {
            let field = candidates.swap_remove(db.random(candidates.len() as u64) as usize);
            db.reserve(field.key.len() + field.value.len())?;
            if count < 0 {
                candidates.push(field.clone());
            }
            sample.push(field);
        }
        Ok(sample)
    }

    pub(in crate::redis) fn save(mut self, db: &mut Db<'_, '_>) -> Result<()> {
        if self.len() == 0 {
            self.purge(db, 0)?;
        }
        if self.collection.has_auxiliary() {
            let first = self.collection.second_tree(db).at(0)?;
            let time = first.as_ref().and_then(|first| first.key.get(1..TIME_PREFIX));
            self.collection.extra = Bytes::copy_from_slice(time.unwrap_or_default());
        }
        db.save(self.collection)
    }

    /// Purges for the sweep, which has removed the timer.
    pub(super) fn sweep(mut self, db: &mut Db<'_, '_>, most: u64) -> Result<()> {
        if self.expired == 0 {
            // Saving would change the version, and so abort the transactions that watch the key.
            self.collection.set_timer(db.evaluation);
            return Ok(());
        }
        self.purge(db, most)?;
        self.save(db)
    }

    /// A key ends with its last field, so a new field must not inherit the key's expiry.
    fn recreate_if_expired(&mut self, db: &mut Db<'_, '_>) -> Result<()> {
        if self.was_expired {
            self.purge(db, 0)?;
            *self = Hash::create(db, self.collection.key())?;
        }
        Ok(())
    }

    fn visible(&mut self, db: &mut Db<'_, '_>, fields: Vec<Element>) -> Result<Vec<Element>> {
        if self.expired == 0 {
            return Ok(fields);
        }
        let mut visible = Vec::new();
        for field in fields {
            if !self.is_expired(db, &field.key)? {
                visible.push(field);
            }
        }
        Ok(visible)
    }

    fn is_expired(&mut self, db: &mut Db<'_, '_>, field: &[u8]) -> Result<bool> {
        Ok(self.expired > 0 && self.expiry(db, field)?.is_some_and(|at_ms| at_ms <= db.expiry_ms()))
    }

    fn expired_at(&mut self, db: &mut Db<'_, '_>, time_ms: u64) -> Result<u64> {
        if self.collection.earliest_expiry_ms().is_none_or(|earliest| earliest > time_ms) {
            return Ok(0);
        }
        let end = time_key(time_ms + 1, b"");
        self.collection.second_tree(db).partition_point(|key| *key < *end)
    }
}

fn time_key(at_ms: u64, field: &[u8]) -> Bytes {
    [&[BY_TIME], &at_ms.to_be_bytes()[..], field].concat().into()
}

fn field_key(field: &[u8]) -> Bytes {
    [&[BY_FIELD], field].concat().into()
}

#[cfg(test)]
mod tests {
    use crate::PageSizes;
    use crate::testing::Client;

    #[test]
    fn purge_of_scattered_fields_fits_a_small_entry() {
        let mut client = Client::paging(PageSizes::DEFAULT);
        client.now_ms = 1_800_000_000_000;
        for n in 0..5120 {
            let ttl = if n % 20 == 0 { 10 } else { 100_000 };
            assert_eq!(client.run(&format!("hsetex h PX {ttl} FIELDS 1 f{n:04} value")), "1");
        }
        client.now_ms += 1000;
        client.store.max_commit = 128 << 10;
        client.runtime.is_under_pressure = true;
        client.gathers = true;
        // It may purge 256 fields, as the sweep does.
        client.run(&format!("hexpire h 100 FIELDS 128 {}", "f0001 ".repeat(128)));
        assert!((16 << 10..64 << 10).contains(&client.overlay.weight()));
    }

    #[test]
    fn purge_does_not_read_values() {
        let mut client = Client::paging(PageSizes::DEFAULT);
        client.now_ms = 1_800_000_000_000;
        let value = "v".repeat(8 << 20);
        assert_eq!(client.run(&format!("hsetex h PX 10 FIELDS 1 large {value}")), "1");
        client.run("hset h small v");
        client.now_ms += 1000;
        // With a stopwatch, reading so many pages outside a task fails.
        client.runtime.stopwatch = Some(|| std::time::Duration::ZERO);
        client.check(&[("hexpire h 100 FIELDS 1 small", "[1]")]);
    }

    #[test]
    fn long_fields_share_their_index_entries() {
        for (fields, len, most) in
            [(10, 200, 1), (1000, 200, 400), (1000, 1000, 400), (1000, 2000, 600)]
        {
            let mut client = Client::paging(PageSizes::DEFAULT);
            let value = "v".repeat(len);
            let pairs: Vec<String> = (0..fields).map(|n| format!("f{n} {value}")).collect();
            client.run(&format!("hset h {}", pairs.join(" ")));
            let records = client.store.records().count();
            assert!(records <= most, "{fields} fields of {len} bytes have {records} records");
            assert_eq!(client.run("hstrlen h f7"), len.to_string());
        }
    }

    #[test]
    fn one_write_resizes_few_buckets() {
        let mut client = Client::paging(PageSizes::DEFAULT);
        // Entries of exactly 100 bytes, whose mean a short one takes below that.
        for batch in 0..40 {
            let pairs: Vec<String> =
                (0..1000).map(|n| format!("{batch:02}{n:03} {n:092}")).collect();
            client.run(&format!("hset h {}", pairs.join(" ")));
        }
        let before = client.store.records().count();
        client.run("hset h a b");
        let added = client.store.records().count() - before;
        assert!((2..=50).contains(&added), "{added}");
    }
}
