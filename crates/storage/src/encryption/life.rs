//! What all blocks of one life of a file have in common.

use std::fmt;
use std::io;
use std::sync::Arc;

use aws_lc_rs::aead::{AES_256_GCM, LessSafeKey, UnboundKey};

use super::blocks::{BlockFile, PAYLOAD};
use super::{Secret, derive};
use crate::disk::DiskFile;
use crate::log::BLOCK;

/// How the bytes of one life of a segment, or of one checkpoint, are written.
#[derive(Clone)]
pub(crate) struct Life {
    /// All checksums of this life start from it.
    pub(crate) seed: u32,
    /// What its blocks are encrypted with, if they are.
    secret: Option<Secret>,
}

impl Life {
    /// A life whose blocks are written as they are.
    pub(crate) const fn plain(seed: u32) -> Life {
        Life { seed, secret: None }
    }

    /// The life of an encrypted file with this header. The seed is a secret too: with it somebody
    /// who reads the disk could store a value that passes for frames of the log, and corruption what
    /// lies before it.
    pub(super) fn encrypted(data_key: &Secret, header: &[u8]) -> Life {
        let secret = derive::<32>(data_key, &[b"kvorum file", header]);
        let seed = u32::from_le_bytes(*derive::<4>(data_key, &[b"kvorum seed", header]));
        Life { seed, secret: Some(secret) }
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

    /// The file, to be read and written in this life.
    ///
    /// # Errors
    /// If the library takes no key.
    pub(crate) fn of(&self, file: Arc<dyn DiskFile>) -> io::Result<BlockFile> {
        let cipher = self.secret.as_ref().map(|secret| UnboundKey::new(&AES_256_GCM, &**secret));
        let cipher = cipher.transpose().map_err(io::Error::other)?;
        Ok(BlockFile::new(file, cipher.map(|key| Arc::new(LessSafeKey::new(key)))))
    }
}

/// Tells whether there is a key and never the key, nor the seed that comes from one.
impl fmt::Debug for Life {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.secret.is_some() { "Life(encrypted)" } else { "Life(plain)" })
    }
}
