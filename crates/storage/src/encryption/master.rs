//! The master key, which wraps the data keys.

use std::fmt;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::error::Unspecified;

use super::{KeyId, Secret, derive};

/// A key of the operator: it encrypts the keyring and nothing else.
#[derive(Clone)]
pub struct MasterKey {
    id: KeyId,
    secret: Secret,
}

impl MasterKey {
    /// The master key of these bytes, which nobody can guess.
    #[must_use]
    pub fn new(bytes: &[u8; 32]) -> MasterKey {
        let secret = Secret::new(*bytes);
        MasterKey { id: KeyId::of(&secret), secret }
    }

    /// What tells it from other keys.
    #[must_use]
    pub const fn id(&self) -> KeyId {
        self.id
    }

    /// Encrypts in place and appends a tag. The salt is never used twice.
    pub(super) fn wrap(
        &self,
        salt: &[u8; 16],
        clear: &[u8],
        secret: &mut Vec<u8>,
    ) -> Result<(), Unspecified> {
        self.with(salt)?.seal_in_place_append_tag(nonce(), Aad::from(clear), secret)
    }

    /// Decrypts in place what [`MasterKey::wrap`] made of the same clear bytes.
    pub(super) fn unwrap<'a>(
        &self,
        salt: &[u8; 16],
        clear: &[u8],
        secret: &'a mut [u8],
    ) -> Result<&'a [u8], Unspecified> {
        let opened = self.with(salt)?.open_in_place(nonce(), Aad::from(clear), secret)?;
        Ok(opened)
    }

    fn with(&self, salt: &[u8; 16]) -> Result<LessSafeKey, Unspecified> {
        let key = derive::<32>(&self.secret, &[b"kvorum keyring", salt]);
        Ok(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &*key)?))
    }
}

/// Each salt makes a key of its own, which encrypts one message.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

/// Tells the id and never the key.
impl fmt::Debug for MasterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MasterKey({})", self.id)
    }
}

impl PartialEq for MasterKey {
    fn eq(&self, other: &MasterKey) -> bool {
        self.id == other.id
    }
}

impl Eq for MasterKey {}
