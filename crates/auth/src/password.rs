//! Password hashing with argon2id (RFC 9106), and a cache of verified passwords.

use std::collections::HashMap;
use std::fmt;
use std::str::FromStr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use argon2::{Algorithm, Argon2, Params, Version};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use hmac::{Hmac, KeyInit, Mac};
use kvorum_core::text::BOM;
use sha2::Sha256;

/// What a hash costs: 19 MiB of memory and two passes (OWASP's recommendation).
const MEMORY_KIB: u32 = 19 << 10;
const PASSES: u32 = 2;
/// The most that a hash in a file may ask for.
const MOST_MEMORY_KIB: u32 = 1 << 20;
const MOST_PASSES: u32 = 64;
const SALT_BYTES: usize = 16;
const HASH_BYTES: usize = 32;

/// The longest password, in bytes.
pub const MAX_BYTES: usize = 512;

/// How long a password is remembered that was right.
const REMEMBERED: Duration = Duration::from_secs(60);
/// How many passwords are remembered.
const MOST_REMEMBERED: usize = 4096;

/// A password hash with its parameters and salt.
#[derive(Clone, PartialEq, Eq)]
pub struct Hash {
    memory_kib: u32,
    passes: u32,
    lanes: u32,
    salt: Vec<u8>,
    output: Vec<u8>,
}

/// A failure to compute or parse a hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HashError {
    /// The text is none.
    #[error("not an argon2id hash; create one with `kvorum user password`")]
    NotAHash,
    /// The password cannot be one.
    #[error("a password has 1 to {MAX_BYTES} bytes")]
    Length,
    /// The system has no random numbers.
    #[error("the system's random number generator failed")]
    Randomness,
}

impl Hash {
    /// Hashes a new password. Takes some hundredths of a second.
    ///
    /// # Errors
    /// [`HashError`].
    pub fn of(password: &[u8]) -> Result<Hash, HashError> {
        let password = password.strip_prefix(BOM.as_bytes()).unwrap_or(password);
        if password.is_empty() || password.len() > MAX_BYTES {
            return Err(HashError::Length);
        }
        let mut salt = vec![0; SALT_BYTES];
        getrandom::fill(&mut salt).map_err(|_| HashError::Randomness)?;
        let mut hash = Hash { salt, ..Hash::of_nobody() };
        hash.output = hash.compute(password).ok_or(HashError::NotAHash)?;
        Ok(hash)
    }

    /// A hash that no password has, for users who do not exist: their logins fail as late as
    /// those of others.
    #[must_use]
    pub fn of_nobody() -> Hash {
        let memory_kib = MEMORY_KIB;
        let passes = PASSES;
        let lanes = 1;
        Hash { memory_kib, passes, lanes, salt: vec![0; SALT_BYTES], output: vec![0; HASH_BYTES] }
    }

    /// Whether this is the password. Takes some hundredths of a second either way.
    #[must_use]
    pub fn is_of(&self, password: &[u8]) -> bool {
        // The BOM of a password file is not part of the password, but an existing hash may cover it.
        let stripped = password.strip_prefix(BOM.as_bytes());
        stripped.into_iter().chain([password]).any(|form| self.matches(form))
    }

    fn matches(&self, password: &[u8]) -> bool {
        let bounded = password.get(..MAX_BYTES).unwrap_or(password);
        let Some(output) = self.compute(bounded) else { return false };
        // All bytes are looked at, so that the time tells nothing.
        let pairs = output.iter().zip(&self.output);
        let different = pairs.fold(0, |sum, (one, other)| sum | (one ^ other));
        std::hint::black_box(different) == 0 && password.len() <= MAX_BYTES
    }

    fn compute(&self, password: &[u8]) -> Option<Vec<u8>> {
        let length = self.output.len();
        let params = Params::new(self.memory_kib, self.passes, self.lanes, Some(length)).ok()?;
        let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
        let mut output = vec![0; length];
        argon2.hash_password_into(password, &self.salt, &mut output).ok()?;
        Some(output)
    }
}

/// The form that all programs for argon2 share (PHC string format).
impl fmt::Display for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Hash { memory_kib, passes, lanes, salt, output } = self;
        let salt = STANDARD_NO_PAD.encode(salt);
        let output = STANDARD_NO_PAD.encode(output);
        write!(f, "$argon2id$v=19$m={memory_kib},t={passes},p={lanes}${salt}${output}")
    }
}

impl fmt::Debug for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hash(hidden)")
    }
}

impl FromStr for Hash {
    type Err = HashError;

    fn from_str(text: &str) -> Result<Hash, HashError> {
        read(text).ok_or(HashError::NotAHash)
    }
}

fn read(text: &str) -> Option<Hash> {
    let rest = text.strip_prefix("$argon2id$v=19$")?;
    let (costs, rest) = rest.split_once('$')?;
    let (salt, output) = rest.split_once('$')?;
    let mut costs = costs.split(',');
    let mut cost = |name: &str| costs.next()?.strip_prefix(name)?.parse::<u32>().ok();
    let memory_kib = cost("m=")?;
    let passes = cost("t=")?;
    let lanes = cost("p=")?;
    let decode = |text| STANDARD_NO_PAD.decode(text).ok();
    let hash = Hash { memory_kib, passes, lanes, salt: decode(salt)?, output: decode(output)? };
    let affordable = memory_kib <= MOST_MEMORY_KIB && passes <= MOST_PASSES;
    let strong = hash.salt.len() >= 8 && (16..=64).contains(&hash.output.len());
    let possible = Params::new(memory_kib, passes, lanes, Some(hash.output.len())).is_ok();
    (affordable && strong && possible).then_some(hash)
}

/// Recently verified passwords, stored as MACs under a per-process key. Clients that send their
/// password with every request pay for the hash once a minute.
pub struct PasswordCache {
    /// Without it nothing is remembered.
    key: Option<[u8; 32]>,
    until: Mutex<HashMap<[u8; 32], Instant>>,
}

impl Default for PasswordCache {
    fn default() -> PasswordCache {
        PasswordCache::new()
    }
}

impl fmt::Debug for PasswordCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Memory(hidden)")
    }
}

impl PasswordCache {
    /// An empty memory.
    #[must_use]
    pub fn new() -> PasswordCache {
        let mut key = [0; 32];
        let drawn = getrandom::fill(&mut key);
        PasswordCache { key: drawn.is_ok().then_some(key), until: Mutex::default() }
    }

    /// Whether this was the password behind `hash` a short time ago.
    #[must_use]
    pub fn knows(&self, hash: &Hash, password: &[u8], now: Instant) -> bool {
        let Some(code) = self.code(hash, password) else { return false };
        let until = self.until.lock().unwrap_or_else(PoisonError::into_inner);
        until.get(&code).is_some_and(|until| *until > now)
    }

    /// Remembers that this is the password behind `hash`.
    pub fn remember(&self, hash: &Hash, password: &[u8], now: Instant) {
        let Some(code) = self.code(hash, password) else { return };
        let mut until = self.until.lock().unwrap_or_else(PoisonError::into_inner);
        if until.len() >= MOST_REMEMBERED {
            until.retain(|_, until| *until > now);
        }
        if until.len() < MOST_REMEMBERED {
            until.insert(code, now + REMEMBERED);
        }
    }

    /// The hash is a part of it: a new password makes the old one unknown at once.
    fn code(&self, hash: &Hash, password: &[u8]) -> Option<[u8; 32]> {
        let mut code = Hmac::<Sha256>::new_from_slice(self.key.as_ref()?).ok()?;
        code.update(&hash.salt);
        code.update(&hash.output);
        code.update(password);
        Some(code.finalize().into_bytes().into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_verifies_after_text_round_trip() {
        let hash = Hash::of(b"correct horse").unwrap();
        let text = hash.to_string();
        assert!(text.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"), "{text}");
        let read: Hash = text.parse().unwrap();
        assert!(read.is_of(b"correct horse") && !read.is_of(b"correct horsf"));
        assert!(!Hash::of_nobody().is_of(b""));
        assert_ne!(Hash::of(b"correct horse").unwrap(), hash, "the salt is random");
        assert!(!format!("{hash:?}").contains("m="));
    }

    /// `echo -n password | argon2 somesalt -id -t 2 -m 8 -p 1 -l 32 -e`, as in the reference
    /// implementation's own tests (`test.c`, version 0x13).
    #[test]
    fn hashes_are_those_of_the_reference_implementation() {
        let text = "$argon2id$v=19$m=256,t=2,p=1$c29tZXNhbHQ\
                    $nf65EOgLrQMR/uIPnA4rEsF5h7TKyQwu9U1bMCHGi/4";
        assert!(text.parse::<Hash>().unwrap().is_of(b"password"));
    }

    #[test]
    fn malformed_or_too_costly_hash_is_rejected() {
        let good = Hash::of_nobody().to_string();
        for (from, to) in [
            ("argon2id", "argon2i"),
            ("v=19", "v=16"),
            ("m=19456", "m=4194304"),
            ("t=2", "t=1000"),
            ("p=1", "p=0"),
            ("AAAA", "?"),
        ] {
            assert_eq!(good.replace(from, to).parse::<Hash>(), Err(HashError::NotAHash), "{to}");
        }
        assert_eq!("".parse::<Hash>(), Err(HashError::NotAHash));
        assert_eq!(Hash::of(b""), Err(HashError::Length));
        assert_eq!(Hash::of(&[b'x'; MAX_BYTES + 1]), Err(HashError::Length));
    }

    #[test]
    fn cache_entry_is_per_hash_and_expires() {
        let memory = PasswordCache::new();
        let now = Instant::now();
        let hash = Hash::of_nobody();
        assert!(!memory.knows(&hash, b"x", now));
        memory.remember(&hash, b"x", now);
        assert!(memory.knows(&hash, b"x", now) && !memory.knows(&hash, b"y", now));
        let other = Hash { salt: vec![1; SALT_BYTES], ..hash.clone() };
        assert!(!memory.knows(&other, b"x", now));
        assert!(!memory.knows(&hash, b"x", now + REMEMBERED));
    }

    #[test]
    fn bom_input_matches_hash_with_or_without_bom() {
        let marked = "\u{feff}secret".as_bytes();
        let mut hash = Hash::of(marked).unwrap();
        assert!(hash.is_of(b"secret") && hash.is_of(marked));
        hash.output = hash.compute(marked).unwrap();
        assert!(hash.is_of(marked) && !hash.is_of("\u{feff}other".as_bytes()));
    }
}
