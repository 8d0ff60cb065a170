//! Status and rotation of a node's encryption keys.

use kvorum_proto::kvorum::v1;

use crate::error::Effect;
use crate::{Client, Error};

/// The encryption keys of a node. Key ids have 16 hexadecimal digits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyStatus {
    /// The master key that wraps the data keys.
    pub master_key: String,
    /// The data key that encrypts what is written now.
    pub data_key: String,
    /// A new key was asked for and is not in use yet.
    pub pending: bool,
    /// Bytes of the log.
    pub log_bytes: u64,
    /// Bytes of it that are still encrypted with a former data key, or not at all.
    pub former_bytes: u64,
    /// A former data key is still needed.
    pub has_former: bool,
}

/// A requested change of a node's encryption keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyChange {
    /// A new data key encrypts all that is written from now on, and by and by the rest.
    Rotate,
    /// The master key that the node's configuration gives now wraps the data keys.
    Rewrap,
}

impl Client {
    /// What the data of the node that happens to be asked is encrypted with; nothing if it is not.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn key_status(&self) -> Result<Option<KeyStatus>, Error> {
        let answer = self.run(Effect::Reads, |attempt| async move {
            attempt.admin().key_status(v1::KeyStatusRequest {}).await
        });
        Ok(answer.await?.keys.map(key_status))
    }

    /// Changes a key of the data of the node that happens to be asked. Returns when that has begun.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn change_key(&self, change: KeyChange) -> Result<(), Error> {
        let request = request(change);
        let answer =
            self.run(
                Effect::Writes,
                |attempt| async move { attempt.admin().change_key(request).await },
            );
        answer.await.map(|_| ())
    }
}

fn key_status(keys: v1::Keys) -> KeyStatus {
    let v1::Keys { master_key, data_key, pending, log_bytes, former_bytes, has_former } = keys;
    KeyStatus { master_key, data_key, pending, log_bytes, former_bytes, has_former }
}

fn request(change: KeyChange) -> v1::ChangeKeyRequest {
    let change = match change {
        KeyChange::Rotate => v1::KeyChange::Rotate,
        KeyChange::Rewrap => v1::KeyChange::Rewrap,
    };
    v1::ChangeKeyRequest { change: change.into() }
}
