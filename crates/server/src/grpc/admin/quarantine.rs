//! Protobuf conversions for quarantined records.

use kvorum_core::{Error, Outcome, Version};
use kvorum_proto::convert;
use kvorum_proto::kvorum::v1;

use kvorum_api::data::QuarantinedRecord;

/// A record without its value.
pub(super) fn listed(one: &QuarantinedRecord) -> v1::Quarantined {
    let record = &one.record;
    v1::Quarantined {
        version: record.header.version.to_string(),
        keyspace: one.keyspace.clone(),
        key: record.key.clone(),
        cause: one.cause().to_owned(),
        since_ms: record.since_ms,
        deletion: record.header.tombstone,
        value_length: record.value.as_ref().map(|value| super::number(value.len())),
        value: Default::default(),
        expires_at_ms: record.header.expire_ms,
    }
}

/// A record with its value.
pub(super) fn whole(one: &QuarantinedRecord) -> v1::Quarantined {
    v1::Quarantined { value: one.record.value.clone().unwrap_or_default(), ..listed(one) }
}

/// The version of the record that is meant.
pub(super) fn named(version: &str) -> Outcome<Version> {
    convert::version(version)?.ok_or_else(|| Error::invalid("the version of the record is missing"))
}

/// The record that is to be dropped; `None` for all.
pub(super) fn dropped(request: &v1::DropQuarantinedRequest) -> Outcome<Option<Version>> {
    match convert::version(&request.version)? {
        Some(_) if request.all => {
            Err(Error::invalid("name the version of a record or all, not both"))
        }
        None if !request.all => Err(Error::invalid("name the version of a record, or all")),
        version => Ok(version),
    }
}
