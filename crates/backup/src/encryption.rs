//! Envelope encryption: the operator's key wraps a random data key for each backup.

use std::fmt;
use std::fs::File;
use std::path::Path;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kvorum_core::text;
use zeroize::Zeroizing;

use crate::Error;

/// The keys of a key file. The first encrypts, and any of them decrypts.
pub struct Keys(Vec<Cipher>);

impl Keys {
    /// Reads a file in the format of a node's `master_key_file`.
    ///
    /// # Errors
    /// [`Error::Invalid`], without any part of the content.
    pub fn read(path: &Path) -> Result<Keys, Error> {
        let failed =
            |why| Error::Invalid(format!("cannot read a key from {}: {why}", path.display()));
        let content = File::open(path).and_then(text::read).map(Zeroizing::new);
        Keys::parse(&content.map_err(|error| failed(error.to_string()))?).ok_or_else(|| {
            failed("a key has 64 hexadecimal digits, as `kvorum key new` prints it".to_owned())
        })
    }

    pub(crate) fn parse(content: &str) -> Option<Keys> {
        let words = content.split(text::BOM).flat_map(str::split_whitespace);
        let keys = words.map(wrapping_key).collect::<Option<Vec<_>>>()?;
        (!keys.is_empty()).then_some(Keys(keys))
    }

    /// A new data key, and its wrapped form in base64.
    pub(crate) fn generate(&self, id: &str) -> Result<(Cipher, String), Error> {
        let secret = Zeroizing::new(random::<32>()?);
        let (wrapping, cipher) = self.0.first().zip(Cipher::new(&*secret)).ok_or_else(failure)?;
        Ok((cipher, STANDARD.encode(wrapping.encrypt(id.as_bytes(), &*secret)?)))
    }

    /// The data key, if one of the keys wrapped it for this backup.
    pub(crate) fn unwrap_key(&self, id: &str, wrapped: &str) -> Option<Cipher> {
        let wrapped = STANDARD.decode(wrapped).ok()?;
        let secret = self.0.iter().find_map(|key| key.decrypt(id.as_bytes(), &wrapped))?;
        Cipher::new(&Zeroizing::new(secret))
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keys({})", self.0.len())
    }
}

/// AES-256-GCM with a random nonce before each message.
pub(crate) struct Cipher(LessSafeKey);

impl Cipher {
    fn new(secret: &[u8]) -> Option<Cipher> {
        Some(Cipher(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, secret).ok()?)))
    }

    pub(crate) fn encrypt(&self, associated: &[u8], plain: &[u8]) -> Result<Vec<u8>, Error> {
        let nonce = random::<NONCE_LEN>()?;
        let mut message = Vec::with_capacity(NONCE_LEN + plain.len() + AES_256_GCM.tag_len());
        message.extend_from_slice(&nonce);
        message.extend_from_slice(plain);
        let nonce = Nonce::assume_unique_for_key(nonce);
        let associated = Aad::from(associated);
        let (_, content) = message.split_at_mut(NONCE_LEN);
        let tag = self.0.seal_in_place_separate_tag(nonce, associated, content);
        message.extend_from_slice(tag.map_err(|_| failure())?.as_ref());
        Ok(message)
    }

    pub(crate) fn decrypt(&self, associated: &[u8], message: &[u8]) -> Option<Vec<u8>> {
        let (nonce, content) = message.split_first_chunk()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let mut content = content.to_vec();
        let len = self.0.open_in_place(nonce, Aad::from(associated), &mut content).ok()?.len();
        content.truncate(len);
        Some(content)
    }
}

pub(crate) fn random<const N: usize>() -> Result<[u8; N], Error> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes)
        .map_err(|error| Error::Invalid(format!("cannot get random bytes: {error}")))?;
    Ok(bytes)
}

/// Derived, because the same key may also wrap the keyrings of nodes.
fn wrapping_key(digits: &str) -> Option<Cipher> {
    let mut secret = Zeroizing::new([0; 32]);
    if digits.len() != 2 * secret.len() || !digits.bytes().all(|one| one.is_ascii_hexdigit()) {
        return None;
    }
    for (at, byte) in secret.iter_mut().enumerate() {
        *byte = u8::from_str_radix(digits.get(2 * at..2 * at + 2)?, 16).ok()?;
    }
    Cipher::new(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &*secret), b"kvorum backup").as_ref())
}

fn failure() -> Error {
    Error::Invalid("encryption failed".to_owned())
}
