//! Lists, restores and drops this node's quarantined records.

use std::ops::RangeInclusive;
use std::time::Duration;

use kvorum_core::{
    Error, Expiry, Header, Hlc, Identity, Op, Outcome, ScanLimit, Verbs, Version, Want, Writer,
};
use kvorum_node::{Cause, Quarantined};

use super::control::may_delete_all;
use super::{Call, Data, Lookup, Written, answer};

/// How many records are told at once unless the client says otherwise, and at most.
const DEFAULT_LIMIT: u64 = 100;
const MAX_LIMIT: u64 = 1000;
/// Bytes of records after which no more are told at once.
const PAGE_BYTES: usize = 1 << 20;

/// The versions of all records there can be.
const ALL: RangeInclusive<Version> = Version { hlc: Hlc(0), writer: Writer(0) }..=Version {
    hlc: Hlc(u64::MAX),
    writer: Writer(u32::MAX),
};

/// A record in quarantine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuarantinedRecord {
    /// The name of its keyspace; its number if there is no such keyspace any more.
    pub keyspace: String,
    /// The record.
    pub record: Quarantined,
}

impl QuarantinedRecord {
    /// Why it is there, in a word or two.
    #[must_use]
    pub const fn cause(&self) -> &'static str {
        match self.record.cause {
            Cause::Client => "late write",
            Cause::Repair => "late copy",
            Cause::Leftover => "leftover",
        }
    }
}

/// The node's quarantined records.
#[derive(Clone, Copy)]
pub struct Quarantine<'a> {
    data: &'a Data,
}

impl Data {
    /// The node's quarantined records.
    #[must_use]
    pub fn quarantine(&self) -> Quarantine<'_> {
        Quarantine { data: self }
    }
}

impl Quarantine<'_> {
    /// The records in quarantine on this node in the order of their versions, from `from` on, and the
    /// version from which to go on if there are more. Who may not list a key does not learn it.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an impossible limit, [`Error::NotServing`].
    pub async fn list(
        self,
        identity: &Identity,
        from: Option<Version>,
        limit: Option<u64>,
    ) -> Outcome<(Vec<QuarantinedRecord>, Option<Version>)> {
        let limit = limit.unwrap_or(DEFAULT_LIMIT);
        let wrong =
            || Error::invalid(format!("limit is {limit}; it must be between 1 and {MAX_LIMIT}"));
        let items = usize::try_from(limit).ok().filter(|_| (1..=MAX_LIMIT).contains(&limit));
        let limit = ScanLimit { items: items.ok_or_else(wrong)?, bytes: PAGE_BYTES };
        let page = self.data.backend.quarantined(from.unwrap_or_default(), limit).await?;
        let told = |one| {
            let mut told = self.with_keyspace(one);
            if !identity.may(&told.keyspace, &told.record.key, Verbs::SCAN) {
                told.record.key.clear();
            }
            told
        };
        Ok((page.records.into_iter().map(told).collect(), page.next))
    }

    /// The record of this version, if it is in quarantine on this node, for somebody who may read it.
    ///
    /// # Errors
    /// [`Error::Forbidden`], [`Error::NotServing`].
    pub async fn get(
        self,
        identity: &Identity,
        version: Version,
    ) -> Outcome<Option<QuarantinedRecord>> {
        let found = self.in_quarantine(version).await?;
        if let Some((one, permissions)) = found.as_ref().zip(identity.permissions()) {
            let checked = permissions.check_key(&one.keyspace, &one.record.key, Verbs::READ);
            // The caller has named a version, and may not be allowed to learn its key.
            checked
                .map_err(|denial| denial.redacted().error(identity.user().unwrap_or_default()))?;
        }
        Ok(found)
    }

    async fn in_quarantine(self, version: Version) -> Outcome<Option<QuarantinedRecord>> {
        let one = ScanLimit { items: 1, bytes: PAGE_BYTES };
        let found = self.data.backend.quarantined(version, one).await?.records.pop();
        let found = found.filter(|found| found.header.version == version);
        Ok(found.map(|found| self.with_keyspace(found)))
    }

    /// Writes the record of this version again, as a new write, and drops it from quarantine on this
    /// node once that is acknowledged. Nothing if it is not there. What has a value now is changed
    /// only with `replace`.
    ///
    /// # Errors
    /// Those of the write; [`Error::Invalid`] if the record cannot be written again, or not without
    /// `replace`.
    pub async fn restore(
        self,
        identity: &Identity,
        version: Version,
        replace: bool,
        timeout: Option<Duration>,
    ) -> Outcome<Option<Written>> {
        let Some(QuarantinedRecord { keyspace, record }) = self.in_quarantine(version).await?
        else {
            return Ok(None);
        };
        let call = |op| Call { timeout, ..Call::new(keyspace.clone(), op) };
        let again = again(&record, self.data.wall_ms())?;
        if !replace {
            let read = Op::Get { key: record.key, want: Want::Header };
            if let Lookup::Found(item) = self.data.run(identity, call(read)).await?.try_into()? {
                return Err(Error::invalid(format!(
                    "the key has a value of version {} now; say \"replace\" to change that",
                    item.header.version
                )));
            }
        }
        let written = self.data.run(identity, call(again)).await?.try_into()?;
        // The write has been done, whatever becomes of the record.
        self.data.backend.discard(version..=version).await.map_err(|_| answer::lost(true))?;
        Ok(Some(written))
    }

    /// Drops the record of this version from quarantine on this node. Tells whether it was there.
    ///
    /// # Errors
    /// [`Error::Forbidden`] without `delete` on its keyspace, [`Error::NotServing`], [`Error::Overloaded`].
    pub async fn discard(self, identity: &Identity, version: Version) -> Outcome<bool> {
        let Some(found) = self.in_quarantine(version).await? else { return Ok(false) };
        may_delete_all(identity, &found.keyspace)?;
        Ok(self.data.backend.discard(version..=version).await? > 0)
    }

    /// Drops all records from quarantine on this node. Tells how many there were.
    ///
    /// # Errors
    /// As [`Quarantine::discard`]; some may have been dropped.
    pub async fn discard_all(self, identity: &Identity) -> Outcome<u64> {
        may_delete_all(identity, "*")?;
        self.data.backend.discard(ALL).await
    }

    fn with_keyspace(self, record: Quarantined) -> QuarantinedRecord {
        let layout = self.data.backend.layout();
        let name = layout.and_then(|it| Some(it.keyspace(record.keyspace)?.name.clone()));
        QuarantinedRecord {
            keyspace: name.unwrap_or_else(|| record.keyspace.0.to_string()),
            record,
        }
    }
}

/// The write that a record stands for.
fn again(record: &Quarantined, now_ms: u64) -> Outcome<Op> {
    let Header { tombstone, tag, expire_ms, .. } = record.header;
    let key = record.key.clone();
    if tombstone {
        return Ok(Op::Delete { key });
    }
    if !record.header.live_at(now_ms) {
        return Err(Error::invalid("its value has expired: it can only be dropped"));
    }
    let lost = || Error::invalid("its value was corrupt, or too long to be kept: drop it");
    let value = record.value.clone().ok_or_else(lost)?;
    let expiry = if expire_ms == 0 { Expiry::Never } else { Expiry::At(expire_ms) };
    Ok(Op::Put { key, value, expiry, tag })
}
