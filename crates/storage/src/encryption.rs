//! Encryption at rest: every block of the log and of a checkpoint is encrypted by itself.
//!
//! The operator's *master key* wraps the *data keys* in the file `keyring`. Each incarnation of a
//! file has its own key, derived from a data key and the file header, which contains the epoch. A
//! block's nonce is its position. No block is written twice in one incarnation, so no nonce is
//! reused with a key.
//!
//! A 4096-byte disk block holds 4080 bytes of log and an authentication tag. The rest of the store
//! uses logical offsets and only needs the payload size ([`Incarnation::block`]).
//!
//! The files of an on-disk index are overwritten in place, and so have a layer of their own: [`IndexDisk`].

mod blocks;
mod cipher;
mod incarnation;
mod index_disk;
mod keyring;
mod master;
mod sectors;

use std::fmt;

use aws_lc_rs::hkdf::{HKDF_SHA256, KeyType, Salt};
use zeroize::Zeroizing;

pub(crate) use blocks::{BlockFile, Blocks};
pub(crate) use incarnation::Incarnation;
pub(crate) use index_disk::{IndexDisk, ResealCursor};
pub(crate) use keyring::{KEYRING, Keyring, KeyringError, UNFINISHED_KEYRING};
pub use master::MasterKey;

/// A key id, derived from the key without revealing it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyId(pub(crate) u64);

impl KeyId {
    /// What is not encrypted has no key.
    pub(crate) const NONE: KeyId = KeyId(0);

    fn of(secret: &Secret) -> KeyId {
        let id = derive::<8>(secret, &[b"kvorum key id"]);
        // Zero means none; that any key has it will not happen.
        KeyId(u64::from_le_bytes(*id).max(1))
    }
}

/// Sixteen hexadecimal digits.
impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Key material; zeroed on drop.
pub(crate) type Secret = Zeroizing<[u8; 32]>;

/// Derives `N` bytes from a secret, others for each purpose (HKDF-SHA256, RFC 5869).
pub(crate) fn derive<const N: usize>(secret: &[u8; 32], purpose: &[&[u8]]) -> Zeroizing<[u8; N]> {
    struct Length(usize);
    impl KeyType for Length {
        fn len(&self) -> usize {
            self.0
        }
    }
    let mut derived = Zeroizing::new([0; N]);
    let key = Salt::new(HKDF_SHA256, &[]).extract(secret);
    let filled = key.expand(purpose, Length(N)).and_then(|all| all.fill(&mut *derived));
    assert!(filled.is_ok(), "HKDF gives up to 8160 bytes, not {N}");
    derived
}
