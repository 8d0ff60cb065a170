//! The checksum seed and encryption key of a file incarnation. Segment files are recycled; each
//! reuse is a new incarnation with its own epoch.

use std::fmt;
use std::io;
use std::sync::Arc;

use aws_lc_rs::aead::{AES_256_GCM, LessSafeKey, UnboundKey};

use super::blocks::BlockFile;
use super::cipher::{Cipher, PAYLOAD};
use super::{Secret, derive};
use crate::checksum::Corrected;
use crate::disk::DiskFile;
use crate::log::BLOCK;
use crate::parity;

/// The block encoding parameters of one segment incarnation or checkpoint.
#[derive(Clone)]
pub(crate) struct Incarnation {
    /// All checksums of this incarnation start from it.
    pub(crate) seed: u32,
    pub(crate) corrected: Corrected,
    /// Each frame is a [stripe](crate::parity).
    pub(crate) parity: bool,
    /// What its blocks are encrypted with, if they are.
    secret: Option<Secret>,
}

impl Incarnation {
    /// An incarnation whose blocks are written as they are.
    pub(crate) fn plain(seed: u32) -> Incarnation {
        Incarnation { seed, corrected: Corrected::default(), parity: false, secret: None }
    }

    /// The incarnation of an encrypted file with this header. The seed is secret too: an attacker
    /// who read it from the disk could store a value that passes for log frames and corrupt the
    /// preceding bytes.
    pub(super) fn encrypted(data_key: &Secret, header: &[u8]) -> Incarnation {
        let secret = derive::<32>(data_key, &[b"kvorum file", header]);
        let seed = u32::from_le_bytes(*derive::<4>(data_key, &[b"kvorum seed", header]));
        Incarnation { seed, corrected: Corrected::default(), parity: false, secret: Some(secret) }
    }

    /// How many bytes of the log a block holds.
    pub(crate) const fn block(&self) -> usize {
        if self.secret.is_some() { PAYLOAD } else { BLOCK }
    }

    /// How many bytes `len` bytes take that are written by themselves: only whole blocks can be
    /// encrypted.
    pub(crate) const fn padded(&self, len: usize) -> usize {
        if self.secret.is_some() { len.next_multiple_of(PAYLOAD) } else { len }
    }

    /// The length on disk of a frame of `len` bytes.
    pub(crate) const fn frame_len(&self, len: usize) -> usize {
        if self.parity {
            parity::stripe_len(len, self.block())
        } else {
            len.next_multiple_of(self.block())
        }
    }

    /// The bytes that parity adds to a frame, without padding.
    pub(crate) const fn frame_overhead(&self) -> usize {
        if self.parity { parity::CHECKSUM + self.block() } else { 0 }
    }

    /// The file, to be read and written in this incarnation.
    ///
    /// # Errors
    /// If the library takes no key.
    pub(crate) fn of(&self, file: Arc<dyn DiskFile>) -> io::Result<BlockFile> {
        let cipher = self.secret.as_ref().map(|secret| UnboundKey::new(&AES_256_GCM, &**secret));
        let cipher = cipher.transpose().map_err(io::Error::other)?;
        let cipher = cipher.map(|key| Arc::new(Cipher::new(LessSafeKey::new(key))));
        Ok(BlockFile::new(file, cipher, self.corrected.clone()))
    }
}

/// Tells whether there is a key and never the key, nor the seed that comes from one.
impl fmt::Debug for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.secret.is_some() {
            "Incarnation(encrypted)"
        } else {
            "Incarnation(plain)"
        })
    }
}
