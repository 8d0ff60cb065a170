//! The data keys of a store, and the file that holds them, wrapped by a master key.

use std::collections::BTreeMap;
use std::fmt;

use aws_lc_rs::error::Unspecified;
use bytes::BufMut;
use kvorum_core::codec::{Reader, set_u32};
use zeroize::Zeroize;

use super::cipher::PAYLOAD;
use super::{Incarnation, KeyId, MasterKey, Secret, derive};
use crate::log::BLOCK;

/// The file of the keyring.
pub(crate) const KEYRING: &str = "keyring";
/// The file that a keyring is written to before it is complete.
pub(crate) const UNFINISHED_KEYRING: &str = "keyring.tmp";

const MAGIC: u64 = u64::from_le_bytes(*b"kvorumkr");
const FORMAT: u32 = kvorum_core::format::KEYRING.current as u32;
/// Length of what stands before the wrapped keys.
const HEADER: usize = 48;
/// Length of a wrapped key with its id.
const ENTRY: usize = 40;
/// More keys than rotations can leave behind, and as many as fit into a block.
const MOST_KEYS: usize = 64;

/// The data keys that files of the store may be encrypted with.
#[derive(Clone)]
pub(crate) struct Keyring {
    /// What new files are encrypted with.
    active: DataKey,
    /// What other files may be encrypted with.
    former: BTreeMap<KeyId, DataKey>,
}

/// A data encryption key; one without a secret stands for plaintext.
#[derive(Clone)]
struct DataKey {
    id: KeyId,
    secret: Option<Secret>,
}

/// A failure to open the keyring file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyringError {
    /// Neither copy of it verifies.
    Corrupted,
    /// It is of another format.
    Format(u32),
    /// It is wrapped by the master key of this id, which was not given.
    Wrapped(KeyId),
}

impl Keyring {
    /// Of a store that is not encrypted.
    pub(crate) fn plain() -> Keyring {
        Keyring { active: DataKey { id: KeyId::NONE, secret: None }, former: BTreeMap::new() }
    }

    /// With a new key, which new files are encrypted with. The seed is used for nothing else.
    pub(crate) fn with_new_key(&self, seed: &Secret) -> Keyring {
        let secret = derive::<32>(seed, &[b"kvorum data key"]);
        let mut former = self.former.clone();
        former.insert(self.active.id, self.active.clone());
        Keyring { active: DataKey { id: KeyId::of(&secret), secret: Some(secret) }, former }
    }

    /// With the keys of another keyring among the former ones.
    pub(crate) fn with_keys_of(mut self, other: Keyring) -> Keyring {
        self.former.extend(other.former);
        self.former.insert(other.active.id, other.active);
        self.former.remove(&self.active.id);
        self
    }

    /// Without the keys that nothing needs; the active one stays.
    pub(crate) fn reduced(&self, needed: impl Fn(KeyId) -> bool) -> Keyring {
        let mut reduced = self.clone();
        reduced.former.retain(|id, _| needed(*id));
        reduced
    }

    /// What new files are encrypted with.
    pub(crate) const fn active(&self) -> KeyId {
        self.active.id
    }

    /// Whether new files are encrypted.
    pub(crate) const fn encrypts(&self) -> bool {
        self.active.secret.is_some()
    }

    /// Whether both have the same keys.
    pub(crate) fn same_keys(&self, other: &Keyring) -> bool {
        self.active.id == other.active.id && self.former.keys().eq(other.former.keys())
    }

    /// Whether files may be there that are encrypted with another key than new ones, or not at
    /// all.
    pub(crate) fn has_former(&self) -> bool {
        !self.former.is_empty()
    }

    /// Whether new files are encrypted, and older ones may not be.
    pub(crate) fn is_converting(&self) -> bool {
        self.former.contains_key(&KeyId::NONE)
    }

    /// The secrets of its keys, that of the active one first.
    pub(super) fn secrets(&self) -> impl Iterator<Item = &[u8; 32]> {
        std::iter::once(&self.active)
            .chain(self.former.values())
            .filter_map(|key| key.secret.as_deref())
    }

    /// Whether files may be there that are encrypted with another key than new ones.
    pub(crate) fn is_rotating(&self) -> bool {
        self.secrets().count() > 1
    }

    /// How many bytes of the log a block of a new file holds.
    pub(crate) const fn block(&self) -> usize {
        if self.encrypts() { PAYLOAD } else { BLOCK }
    }

    /// The incarnation of a file that begins with `header`; nothing if its key is not here. `seed`
    /// is that of its checksums if it is not encrypted.
    pub(crate) fn incarnation(&self, key: KeyId, header: &[u8], seed: u32) -> Option<Incarnation> {
        let key = if key == self.active.id { &self.active } else { self.former.get(&key)? };
        Some(key.incarnation(header, seed))
    }

    /// The incarnation of a new file, which the active key encrypts.
    pub(crate) fn new_incarnation(&self, header: &[u8], seed: u32) -> Incarnation {
        self.active.incarnation(header, seed)
    }

    /// The bytes of the file: twice the same, each padded to a block. A salt is used once.
    ///
    /// # Errors
    /// If there are too many keys, or the library fails.
    pub(crate) fn encode(
        &self,
        master: &MasterKey,
        salt: &[u8; 16],
    ) -> Result<Vec<u8>, Unspecified> {
        let count = self.former.len() + 1;
        if count > MOST_KEYS {
            return Err(Unspecified);
        }
        // Room for all of it, so that no copy of a key is left behind when it grows.
        let mut secret = Vec::with_capacity(BLOCK);
        for key in std::iter::once(&self.active).chain(self.former.values()) {
            secret.put_u64_le(key.id.0);
            secret.extend_from_slice(key.secret.as_deref().unwrap_or(&[0; 32]));
        }
        let mut out = Vec::with_capacity(2 * BLOCK);
        out.put_u64_le(MAGIC);
        out.put_u32_le(FORMAT);
        out.put_u32_le(0);
        out.put_u64_le(master.id().0);
        out.extend_from_slice(salt);
        out.put_u32_le(u32::try_from(count).unwrap_or(u32::MAX));
        out.put_u32_le(0);
        let wrapped = master.wrap(salt, out.get(16..).unwrap_or_default(), &mut secret);
        if wrapped.is_err() {
            secret.zeroize();
        }
        wrapped?;
        out.extend_from_slice(&secret);
        let sum = checksum(&out);
        set_u32(&mut out, 12, sum);
        out.resize(BLOCK, 0);
        out.extend_from_within(..);
        Ok(out)
    }

    /// Reads the first intact copy with whichever master key fits, and tells which one that was.
    ///
    /// # Errors
    /// [`KeyringError`].
    pub(crate) fn decode(
        file: &[u8],
        masters: &[MasterKey],
    ) -> Result<(Keyring, KeyId), KeyringError> {
        let copies = file.chunks(BLOCK).take(2);
        let Wrapped { master, salt, clear, secret } =
            copies.map(wrapped).reduce(Result::or).unwrap_or(Err(KeyringError::Corrupted))?;
        let Some(key) = masters.iter().find(|key| key.id() == master) else {
            return Err(KeyringError::Wrapped(master));
        };
        let mut secret = secret.to_vec();
        let keyring = key.unwrap(&salt, clear, &mut secret).ok().and_then(Keyring::of);
        secret.zeroize();
        Ok((keyring.ok_or(KeyringError::Corrupted)?, master))
    }

    fn of(entries: &[u8]) -> Option<Keyring> {
        let mut reader = Reader::new(entries);
        let mut next = || {
            let id = KeyId(reader.u64().ok()?);
            let secret = Secret::new(reader.bytes(32).ok()?.try_into().ok()?);
            Some(DataKey { id, secret: (id != KeyId::NONE).then_some(secret) })
        };
        let active = next()?;
        let former = std::iter::from_fn(next).map(|key| (key.id, key)).collect();
        Some(Keyring { active, former })
    }
}

impl DataKey {
    fn incarnation(&self, header: &[u8], seed: u32) -> Incarnation {
        self.secret
            .as_ref()
            .map_or(Incarnation::plain(seed), |secret| Incarnation::encrypted(secret, header))
    }
}

/// The fields of a keyring copy with a valid checksum.
struct Wrapped<'a> {
    master: KeyId,
    salt: [u8; 16],
    clear: &'a [u8],
    secret: &'a [u8],
}

fn wrapped(copy: &[u8]) -> Result<Wrapped<'_>, KeyringError> {
    let read = || {
        let mut reader = Reader::new(copy);
        let magic = reader.u64().ok()?;
        let format = reader.u32().ok()?;
        let sum = reader.u32().ok()?;
        let master = KeyId(reader.u64().ok()?);
        let salt = reader.bytes(16).ok()?.try_into().ok()?;
        let count = usize::try_from(reader.u32().ok()?).ok().filter(|count| *count <= MOST_KEYS)?;
        let end = HEADER + count * ENTRY + 16;
        if magic != MAGIC || checksum(copy.get(..end)?) != sum {
            return None;
        }
        if format != FORMAT {
            return Some(Err(KeyringError::Format(format)));
        }
        let clear = copy.get(16..HEADER)?;
        let secret = copy.get(HEADER..end)?;
        Some(Ok(Wrapped { master, salt, clear, secret }))
    };
    read().unwrap_or(Err(KeyringError::Corrupted))
}

/// Of everything but itself.
fn checksum(copy: &[u8]) -> u32 {
    let front = crc32c::crc32c(copy.get(..12).unwrap_or_default());
    crc32c::crc32c_append(front, copy.get(16..).unwrap_or_default())
}

/// Tells the ids and never the keys.
impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keyring({}, former {:?})", self.active.id, self.former.keys())
    }
}
