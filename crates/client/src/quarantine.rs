//! Quarantined records: those older than the GC horizon that arrived late or were found on a stale
//! disk. Each node has its own quarantine.

use bytes::Bytes;
use kvorum_core::Version;
use kvorum_proto::kvorum::v1;

use crate::error::Effect;
use crate::types::{expiry, version as parse_version};
use crate::{Client, Error};

/// A record in quarantine on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quarantined {
    /// The version that it had; no other record has the same.
    pub version: Version,
    /// The name of its keyspace.
    pub keyspace: String,
    /// The key.
    pub key: Bytes,
    /// Why it is there: `late write`, `late copy` or `leftover`.
    pub cause: String,
    /// Since when, in milliseconds since 1970.
    pub since_ms: u64,
    /// It is a deletion, and has no value.
    pub deletion: bool,
    /// Nothing for a deletion, and if the value was damaged or too long to be kept.
    pub value_len: Option<u32>,
    /// The value; empty in a list.
    pub value: Bytes,
    /// When the value stops being visible, in milliseconds since 1970; never when absent.
    pub expires_at_ms: Option<u64>,
}

/// A page of quarantined records, in version order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuarantinePage {
    /// The records, without their values.
    pub records: Vec<Quarantined>,
    /// The version from which to go on, if there are more.
    pub next: Option<Version>,
}

impl Client {
    /// The records in quarantine on the node that happens to be asked, from a version on: at most
    /// `limit`, which lies between 1 and 1000.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn quarantine(
        &self,
        from: Option<Version>,
        limit: u32,
    ) -> Result<QuarantinePage, Error> {
        let from_version = from.map(|version| version.to_string()).unwrap_or_default();
        let request = v1::ListQuarantinedRequest { from_version, limit };
        let answer = self.run(Effect::Reads, |attempt| {
            let request = request.clone();
            async move { attempt.admin().list_quarantined(request).await }
        });
        let v1::ListQuarantinedResponse { records, next_version } = answer.await?;
        let records = records.into_iter().map(record).collect::<Result<_, _>>()?;
        let next = Some(next_version).filter(|next| !next.is_empty());
        Ok(QuarantinePage { records, next: next.as_deref().map(parse_version).transpose()? })
    }

    /// The record of this version with its value, if it is in quarantine on the node that happens to
    /// be asked.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn quarantined(&self, version: Version) -> Result<Option<Quarantined>, Error> {
        let answer = self.run(Effect::Reads, |attempt| {
            let request = v1::GetQuarantinedRequest { version: version.to_string() };
            async move { attempt.admin().get_quarantined(request).await }
        });
        answer.await?.record.map(record).transpose()
    }

    /// Has the node that happens to be asked write the record of this version again, as a new write,
    /// and drop it from its quarantine once that is acknowledged. A key that has a value now is changed
    /// only with `replace`. Returns the new version and how many copies have it; nothing if the record
    /// is not there.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn restore_quarantined(
        &self,
        version: Version,
        replace: bool,
    ) -> Result<Option<(Version, u32)>, Error> {
        let answer = self.run(Effect::WritesOnce, |attempt| {
            let version = version.to_string();
            let timeout_ms = attempt.timeout_ms();
            let request = v1::RestoreQuarantinedRequest { version, replace, timeout_ms };
            async move { attempt.admin().restore_quarantined(request).await }
        });
        let v1::RestoreQuarantinedResponse { version, acked } = answer.await?;
        if version.is_empty() {
            return Ok(None);
        }
        Ok(Some((parse_version(&version)?, acked)))
    }

    /// Drops the record of this version from the quarantine of the node that happens to be asked, or
    /// all if none is named. Returns how many there were.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn drop_quarantined(&self, version: Option<Version>) -> Result<u64, Error> {
        let request = v1::DropQuarantinedRequest {
            version: version.map(|version| version.to_string()).unwrap_or_default(),
            all: version.is_none(),
        };
        let answer = self.run(Effect::WritesOnce, |attempt| {
            let request = request.clone();
            async move { attempt.admin().drop_quarantined(request).await }
        });
        Ok(answer.await?.dropped)
    }
}

fn record(record: v1::Quarantined) -> Result<Quarantined, Error> {
    Ok(Quarantined {
        version: parse_version(&record.version)?,
        keyspace: record.keyspace,
        key: record.key,
        cause: record.cause,
        since_ms: record.since_ms,
        deletion: record.deletion,
        value_len: record.value_length,
        value: record.value,
        expires_at_ms: expiry(record.expires_at_ms),
    })
}
