//! Reading a backup, with every file checked against the manifest or the segment before it.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, future, stream};
use kvorum_core::Slot;

use crate::block::Block;
use crate::file::{Codec, File};
use crate::manifest::{Keyspace, Manifest, SegmentHeader};
use crate::names::Name;
use crate::{Error, Event, Keys, Listing, Location, Observer, Summary};

/// How many files are fetched at once.
const READ_AHEAD: usize = 3;

/// Reads and decodes all of a backup.
///
/// # Errors
/// [`Error::File`] for the first file that is missing, damaged or cannot be decrypted.
pub async fn verify(
    location: &Location,
    listing: &Listing,
    keys: Option<&Keys>,
    observer: Observer<'_>,
) -> Result<(), Error> {
    if let Some(error) = listing.problem() {
        return Err(error.clone());
    }
    let reader = Reader::open(location, listing, keys, observer).await?;
    for keyspace in reader.keyspaces() {
        reader.dump(keyspace).try_for_each(|_| future::ok(())).await?;
    }
    reader.changes(None).try_for_each(|_| future::ok(())).await
}

/// An opened backup.
pub(crate) struct Reader<'a> {
    location: &'a Location,
    observer: Observer<'a>,
    codec: Codec,
    summary: Summary,
    manifest: Manifest,
    users: Bytes,
    /// The number of segments, the needed ones at least.
    segments: u64,
    files_read: Cell<u64>,
}

impl<'a> Reader<'a> {
    pub(crate) async fn open(
        location: &'a Location,
        listing: &Listing,
        keys: Option<&Keys>,
        observer: Observer<'a>,
    ) -> Result<Reader<'a>, Error> {
        let file = location.read(&listing.id, Name::Manifest).await?;
        let (codec, summary, manifest) = decode_manifest(&listing.id, &file, keys)?;
        if keys.is_some() && !summary.is_encrypted() {
            let text =
                format!("backup {} is not encrypted, so the key cannot vouch for it", codec.id);
            observer(Event::Note(&text));
        }
        let users = STANDARD.decode(&manifest.users);
        let users = users.map_err(|error| Error::malformed(&file.path, error))?.into();
        let mut segments = listing.segments.max(summary.segments);
        // The writer may have stopped amid a large write.
        let mut is_mid_write = listing.end.mid_write;
        while is_mid_write && segments > summary.segments {
            segments -= 1;
            // An unreadable segment is reported by whoever gets that far.
            let last = location.read(&listing.id, Name::Segment(segments.saturating_sub(1))).await;
            let header = last.and_then(|file| file.header::<SegmentHeader>());
            is_mid_write = header.is_ok_and(|header| header.mid_write);
        }
        let files_read = Cell::new(0);
        Ok(Reader { location, observer, codec, summary, manifest, users, segments, files_read })
    }

    /// Takes the users, settings and definitions as they were at a time, or at the end. The files are
    /// checked against each other when the changes are read.
    pub(crate) async fn follow_catalog(
        &mut self,
        until_ms: Option<u64>,
        wanted: Option<&str>,
    ) -> Result<(), Error> {
        let id = &self.codec.id;
        let mut end = self.segments;
        // The manifest is newer than the segments that its dump needs.
        while end > self.summary.segments {
            let last = self.location.read(id, Name::Segment(end - 1)).await;
            let header = match last.and_then(|file| file.header::<SegmentHeader>()) {
                // A damaged segment may lie after the time. If not, reading the changes reports it.
                Err(Error::File { .. }) => {
                    end -= 1;
                    continue;
                }
                header => header?,
            };
            let Some(number) = header.catalog.filter(|number| *number < end) else { break };
            let file = self.location.read(id, Name::Segment(number)).await?;
            let mut newest = None;
            for block in decode_blocks(self.codec.body(&file)?, file.path.clone()) {
                let block = block?;
                newest = block
                    .catalog()
                    .filter(|_| until_ms.is_none_or(|until| block.time_ms <= until))
                    .or(newest);
            }
            if let Some(later) = newest {
                self.manifest
                    .update(later.map_err(|error| Error::malformed(&file.path, error))?, wanted);
                let users = STANDARD.decode(&self.manifest.users);
                self.users = users.map_err(|error| Error::malformed(&file.path, error))?.into();
                break;
            }
            end = number;
        }
        Ok(())
    }

    pub(crate) fn keyspaces(&self) -> &[Keyspace] {
        &self.manifest.keyspaces
    }

    /// The user directory; empty in a partial backup.
    pub(crate) const fn users(&self) -> &Bytes {
        &self.users
    }

    pub(crate) const fn functions(&self) -> &BTreeMap<String, String> {
        &self.manifest.functions
    }

    pub(crate) const fn settings(&self) -> &BTreeMap<String, String> {
        &self.manifest.settings
    }

    /// The pages of a keyspace's dump.
    pub(crate) fn dump(&self, keyspace: &Keyspace) -> impl Stream<Item = Result<Block, Error>> {
        let read = move |(&number, digest): (&u64, &String)| {
            let digest = digest.clone();
            async move {
                let file = self.location.read(&self.codec.id, Name::Chunk(number)).await?;
                if file.digest() == digest { Ok(file) } else { Err(not_listed(&file)) }
            }
        };
        let files = stream::iter(&keyspace.chunks).map(read).buffered(READ_AHEAD);
        files.and_then(|file| future::ready(self.blocks(file))).try_flatten()
    }

    /// The changes of all keyspaces, in order. With `until_ms`, each partition's end before its first
    /// later one, but not before those that the dump needs.
    pub(crate) fn changes(
        &self,
        until_ms: Option<u64>,
    ) -> impl Stream<Item = Result<Block, Error>> {
        let read = move |number| self.location.read(&self.codec.id, Name::Segment(number));
        let files = Box::pin(stream::iter(0..self.segments).map(read).buffered(READ_AHEAD));
        let start = (files, 0, String::new(), false);
        let segments =
            stream::try_unfold(start, move |(mut files, number, previous, done)| async move {
                let file = if done { None } else { files.try_next().await? };
                let Some(file) = file else { return Ok::<_, Error>(None) };
                let header = file.header::<SegmentHeader>()?;
                let digest = file.digest();
                if header.previous != previous {
                    return Err(Error::file(&file.path, "does not continue the segment before it"));
                }
                let read = number + 1;
                let needed = self.summary.segments;
                if read == needed && digest != self.manifest.last_segment {
                    return Err(not_listed(&file));
                }
                let done =
                    read >= needed && until_ms.is_some_and(|until| header.complete_ms > until);
                let blocks = self.blocks(file)?.map_ok(move |block| (read <= needed, block));
                Ok(Some((blocks, (files, read, digest, done))))
            });
        // A change that follows an omitted one is omitted too, whatever its time.
        let mut ended: Vec<(u32, RangeInclusive<Slot>)> = Vec::new();
        segments.try_flatten().try_filter_map(move |(is_needed, block): (bool, Block)| {
            let has_ended = ended.iter().any(|(keyspace, slots)| {
                *keyspace == block.keyspace && slots.contains(block.slots.start())
            });
            let ends = !has_ended && !is_needed && until_ms.is_some_and(|at| block.time_ms > at);
            if ends {
                ended.push((block.keyspace, block.slots.clone()));
            }
            future::ok((!has_ended && !ends).then_some(block))
        })
    }

    fn blocks(&self, file: File) -> Result<impl Stream<Item = Result<Block, Error>>, Error> {
        self.files_read.set(self.files_read.get() + 1);
        let total = self.summary.chunks.saturating_add(self.segments);
        (self.observer)(Event::Progress { done: self.files_read.get(), total });
        Ok(stream::iter(decode_blocks(self.codec.body(&file)?, file.path)))
    }
}

/// Unwraps the data key and decodes the manifest.
pub(crate) fn decode_manifest(
    id: &str,
    file: &File,
    keys: Option<&Keys>,
) -> Result<(Codec, Summary, Manifest), Error> {
    let summary: Summary = file.header()?;
    let cipher = summary.key.as_ref().map(|wrapped| {
        let keys = keys.ok_or_else(|| Error::file(&file.path, "is encrypted; pass --key-file"))?;
        let cipher = keys.unwrap_key(id, wrapped);
        cipher.ok_or_else(|| Error::file(&file.path, "is encrypted with another key"))
    });
    let codec = Codec { id: id.to_owned(), cipher: cipher.transpose()? };
    let manifest = serde_json::from_slice(&codec.body(file)?);
    Ok((codec, summary, manifest.map_err(|error| Error::malformed(&file.path, error))?))
}

/// The blocks of a body, up to the first error.
pub(crate) fn decode_blocks(
    mut body: Bytes,
    path: String,
) -> impl Iterator<Item = Result<Block, Error>> {
    std::iter::from_fn(move || {
        let block = (!body.is_empty()).then(|| Block::decode(&mut body))?;
        Some(block.inspect_err(|_| body.clear()).map_err(|error| Error::malformed(&path, error)))
    })
}

fn not_listed(file: &File) -> Error {
    Error::file(&file.path, "was altered: the manifest lists another checksum")
}
