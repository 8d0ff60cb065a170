//! Protobuf conversions for encryption keys.

use kvorum_core::{Error, Outcome};
use kvorum_node::{KeyChange, Status};
use kvorum_proto::kvorum::v1;

pub(super) fn status(status: &Status) -> v1::KeyStatusResponse {
    let keys = status.encryption.map(|keys| v1::Keys {
        master_key: keys.master.to_string(),
        data_key: keys.data.to_string(),
        pending: keys.pending,
        log_bytes: keys.log_bytes,
        former_bytes: keys.former_bytes,
        has_former: keys.has_former,
    });
    v1::KeyStatusResponse { node_id: status.id.get(), keys }
}

/// What is asked for.
///
/// # Errors
/// [`Error::Invalid`] if it is nothing that there is.
pub(super) fn change(request: v1::ChangeKeyRequest) -> Outcome<KeyChange> {
    match v1::KeyChange::try_from(request.change) {
        Ok(v1::KeyChange::Rotate) => Ok(KeyChange::Rotate),
        Ok(v1::KeyChange::Rewrap) => Ok(KeyChange::Rewrap),
        _ => Err(Error::invalid("the change of a key is ROTATE or REWRAP")),
    }
}
