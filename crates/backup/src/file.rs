//! The envelope of every file: a readable header, a compressed and encrypted body, and a checksum.
//!
//! ```text
//! magic | version u16 | header length u32 | header (JSON) | body | SHA-256
//! ```
//!
//! The checksum and the encryption also cover the file's path, so no file passes for another.

use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use bytes::Bytes;
use kvorum_core::codec::Reader;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Error;
use crate::encryption::Cipher;
use crate::manifest::{Manifest, SegmentHeader, Summary};
use crate::names::Name;

const MAGIC: &[u8] = b"KVBACKUP";
const VERSION: u16 = 1;
/// Of a segment that ends amid a large write. A reader of format 1 would restore half of that write.
const MID_WRITE_VERSION: u16 = 2;
/// Of a manifest with functions or a cache policy, which an older reader would leave out.
const REDIS_EXTRAS_VERSION: u16 = 3;
/// Of a manifest with settings, for the same reason.
const SETTINGS_VERSION: u16 = 4;
/// That of the segments from the first change of the catalog on.
const CATALOG_VERSION: u16 = 5;
const MAX_HEADER: usize = 64 << 10;
const COMPRESSION_LEVEL: i32 = 1;
/// A chunk or segment is written once its body has this size.
pub(crate) const FULL_BODY: usize = 4 << 20;
/// Room for a nearly full body and the largest record or log entry.
const MAX_BODY: usize = 40 << 20;
/// Room for a body that does not compress.
pub(crate) const MAX_FILE: u64 = 41 << 20;

/// Encodes and decodes the files of one backup.
pub(crate) struct Codec {
    pub(crate) id: String,
    pub(crate) cipher: Option<Cipher>,
}

impl Codec {
    pub(crate) fn seal(
        &self,
        name: Name,
        header: &impl Serialize,
        body: &[u8],
    ) -> Result<File, Error> {
        self.seal_as(VERSION, name, header, body)
    }

    pub(crate) fn seal_manifest(
        &self,
        summary: &Summary,
        manifest: &Manifest,
    ) -> Result<File, Error> {
        let has_cache =
            manifest.keyspaces.iter().any(|one| one.max_size.is_some() || one.eviction.is_some());
        let version = if !manifest.settings.is_empty() {
            SETTINGS_VERSION
        } else if has_cache || !manifest.functions.is_empty() {
            REDIS_EXTRAS_VERSION
        } else {
            VERSION
        };
        let body = serde_json::to_vec(manifest)
            .map_err(|error| Error::malformed("the manifest", error))?;
        self.seal_as(version, Name::Manifest, summary, &body)
    }

    pub(crate) fn seal_segment(
        &self,
        number: u64,
        header: &SegmentHeader,
        body: &[u8],
    ) -> Result<File, Error> {
        let version = match header {
            SegmentHeader { catalog: Some(_), .. } => CATALOG_VERSION,
            SegmentHeader { mid_write: true, .. } => MID_WRITE_VERSION,
            _ => VERSION,
        };
        self.seal_as(version, Name::Segment(number), header, body)
    }

    fn seal_as(
        &self,
        version: u16,
        name: Name,
        header: &impl Serialize,
        body: &[u8],
    ) -> Result<File, Error> {
        let path = name.path(&self.id);
        let header = serde_json::to_vec(header).map_err(|error| Error::malformed(&path, error))?;
        if body.len() > MAX_BODY || header.len() > MAX_HEADER {
            return Err(Error::file(&path, format!("would exceed the limit of {MAX_BODY} bytes")));
        }
        let length = u32::try_from(header.len()).unwrap_or(u32::MAX).to_le_bytes();
        let mut bytes = [MAGIC, &version.to_le_bytes(), &length, &header].concat();
        let mut body = zstd::bulk::compress(body, COMPRESSION_LEVEL)
            .map_err(|error| Error::file(&path, format!("cannot be compressed: {error}")))?;
        if let Some(cipher) = &self.cipher {
            body = cipher.encrypt(&[path.as_bytes(), &bytes].concat(), &body)?;
        }
        bytes.reserve_exact(body.len() + SHA256_OUTPUT_LEN);
        bytes.extend_from_slice(&body);
        append_checksum(&path, &mut bytes);
        File::split(path, bytes.into())
    }

    pub(crate) fn body(&self, file: &File) -> Result<Bytes, Error> {
        let decrypted = self.cipher.as_ref().map(|cipher| {
            let associated = [file.path.as_bytes(), &file.head].concat();
            let plain = cipher.decrypt(&associated, &file.body);
            plain.ok_or_else(|| Error::file(&file.path, "was altered: it fails authentication"))
        });
        let decrypted = decrypted.transpose()?;
        let body = zstd::bulk::decompress(decrypted.as_deref().unwrap_or(&file.body), MAX_BODY);
        Ok(body.map_err(|error| Error::malformed(&file.path, error))?.into())
    }
}

/// A file whose checksum is right.
#[derive(Clone)]
pub(crate) struct File {
    /// Within the location.
    pub(crate) path: String,
    pub(crate) bytes: Bytes,
    /// Everything before the body.
    head: Bytes,
    header: Bytes,
    body: Bytes,
}

impl File {
    pub(crate) fn check(path: String, bytes: Bytes) -> Result<File, Error> {
        if !bytes.starts_with(MAGIC) {
            return Err(Error::file(&path, "is damaged or not a backup file"));
        }
        let (content, stored) = bytes.split_at(bytes.len().saturating_sub(SHA256_OUTPUT_LEN));
        if checksum(&path, content).as_ref() != stored {
            return Err(Error::file(
                &path,
                "fails its checksum: it is truncated, altered or renamed",
            ));
        }
        File::split(path, bytes)
    }

    fn split(path: String, bytes: Bytes) -> Result<File, Error> {
        let content = bytes.slice(..bytes.len().saturating_sub(SHA256_OUTPUT_LEN));
        let mut input = Reader::new(&content);
        let malformed = |error| Error::malformed(&path, error);
        let version = input.bytes(MAGIC.len()).and_then(|_| input.u16()).map_err(malformed)?;
        if !(VERSION..=CATALOG_VERSION).contains(&version) {
            return Err(Error::Unsupported { file: path, version });
        }
        let header = input.u32().and_then(|len| input.bytes(len as usize)).map_err(malformed)?;
        if header.len() > MAX_HEADER {
            return Err(Error::malformed(&path, "its header is too long"));
        }
        let header = content.slice_ref(header);
        let body = content.slice_ref(input.0);
        let head = content.slice(..content.len() - body.len());
        Ok(File { path, bytes, head, header, body })
    }

    pub(crate) fn header<H: DeserializeOwned>(&self) -> Result<H, Error> {
        serde_json::from_slice(&self.header).map_err(|error| Error::malformed(&self.path, error))
    }

    /// Its checksum in hexadecimal.
    pub(crate) fn digest(&self) -> String {
        let stored = self.bytes.iter().skip(self.head.len() + self.body.len());
        stored.map(|byte| format!("{byte:02x}")).collect()
    }
}

pub(crate) fn append_checksum(path: &str, content: &mut Vec<u8>) {
    let checksum = checksum(path, content);
    content.extend_from_slice(checksum.as_ref());
}

fn checksum(path: &str, content: &[u8]) -> aws_lc_rs::digest::Digest {
    let mut context = Context::new(&SHA256);
    context.update(path.as_bytes());
    context.update(content);
    context.finish()
}
