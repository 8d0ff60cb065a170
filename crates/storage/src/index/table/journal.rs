//! The table journal: a second copy of the index, from which a corrupt table is restored.
//!
//! The store cannot correct a library's own pages, and the log no longer holds old removals. The
//! journal is a snapshot followed by the changes of each later transaction. An outdated one is as
//! safe as an old checkpoint: recovery notices if the log does not reach back to it.

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::BufMut;
use kvorum_core::codec::{Reader, set_u32};
use kvorum_core::{KeyspaceId, Lsn};
use xxhash_rust::xxh3::xxh3_64;

use super::row::{self, RowKey};
use super::{Frozen, Head, Table, UNFINISHED, Verified, leaf};
use crate::checkpoint::{put_entry, take_entry};
use crate::checksum;
use crate::disk::{Disk, DiskFile};
use crate::engine::{Engine, corrupted};
use crate::index::{Entry, SlotId};

const JOURNAL: &str = "engine.journal";
/// A snapshot that is being written.
pub(crate) const UNFINISHED_JOURNAL: &str = "engine.journal.tmp";
/// A chunk ends with the operation that makes it longer than this.
const CHUNK: usize = 256 << 10;
/// The checksum and the length of a chunk.
const FRONT: usize = 8;
/// Length of the chunk that ends a transaction.
const TRAILER: u64 = FRONT as u64 + 9;

const PUT: u8 = 1;
const DELETE: u8 = 2;
const CLEAR: u8 = 3;
const HEAD: u8 = 4;
const COMMIT: u8 = 5;

/// A journal that ends with a complete transaction.
pub(crate) struct Journal {
    file: Arc<dyn DiskFile>,
    len: u64,
    lsn: Lsn,
}

impl Journal {
    /// `None` if there is no journal or its end is torn.
    pub(crate) fn open(disk: &dyn Disk) -> io::Result<Option<Journal>> {
        let Some(file) = open_file(disk)? else { return Ok(None) };
        let len = file.size()?;
        let trailer = read_chunk(&*file, len.saturating_sub(TRAILER), len)?.unwrap_or_default();
        Ok(committed(&trailer).map(|lsn| Journal { file, len, lsn }))
    }

    /// The journal up to its last intact transaction, if it has one. After a crash in an append, the
    /// log still reaches back to that.
    pub(crate) fn intact_prefix(disk: &dyn Disk) -> io::Result<Option<Journal>> {
        let Some(file) = open_file(disk)? else { return Ok(None) };
        let end = file.size()?;
        let mut offset = 0;
        let mut last = None;
        while let Some(chunk) = read_chunk(&*file, offset, end)? {
            offset += (FRONT + chunk.len()) as u64;
            last = committed(&chunk).map(|lsn| (offset, lsn)).or(last);
        }
        Ok(last.map(|(len, lsn)| Journal { file, len, lsn }))
    }

    pub(crate) const fn lsn(&self) -> Lsn {
        self.lsn
    }

    pub(crate) const fn bytes(&self) -> u64 {
        self.len
    }

    /// Whether every chunk of the journal verifies. A corrupt one is deleted.
    pub(crate) fn scrub(disk: &dyn Disk) -> io::Result<bool> {
        let Some(journal) = Journal::open(disk)? else { return Ok(false) };
        let intact = journal.read(|_| Some(()))?;
        if !intact {
            disk.remove(JOURNAL)?;
        }
        Ok(intact)
    }

    /// Writes a transaction to the table and then to the journal, and returns the journal's length.
    /// A journal that cannot be written is deleted, so that it never blocks deletes on a full disk.
    pub(crate) fn commit(
        disk: &dyn Disk,
        engine: &Verified,
        changes: &Frozen,
        head: Head,
    ) -> io::Result<u64> {
        let previous = Head::read(engine)?.map(|head| head.lsn);
        let head = Head { lsn: changes.lsn, ..head };
        changes.write(engine, head.clone())?;
        let written = Journal::open(disk).and_then(|journal| match journal {
            Some(it) if Some(it.lsn) == previous && it.is_worth_extending(changes) => {
                it.append(changes, &head)
            }
            _ => snapshot(disk, engine, &head),
        });
        match written {
            Err(error) if error.kind() != io::ErrorKind::InvalidData => {
                let _ = (disk.remove(UNFINISHED_JOURNAL), disk.remove(JOURNAL), disk.sync_dir());
                Ok(0)
            }
            written => written,
        }
    }

    /// Fills a blank table, in parts of `memory` bytes.
    pub(crate) fn restore(&self, engine: Arc<dyn Engine>, memory: u64) -> io::Result<()> {
        let (mut table, mut head) = Table::load(engine)?;
        let whole = self.read(|chunk| {
            decode(Reader::new(chunk), |operation| match operation {
                Operation::Set((unit, key), entry) => _ = table.set(unit, key, entry),
                Operation::Clear(unit) => table.clear(unit),
                Operation::Head(newer) => head = Some(newer),
            })?;
            if table.bytes() >= memory {
                table.write_part();
            }
            table.failure().is_none().then_some(())
        })?;
        if let Some(error) = table.failure.take() {
            return Err(error);
        }
        let head = head.filter(|_| whole).ok_or_else(|| corrupted(JOURNAL))?;
        table.freeze(self.lsn);
        table.frozen().map_or(Ok(()), |rest| rest.write(&table.engine, head))
    }

    /// Compares the node's own records, which have no digests, with a table of the same LSN. A
    /// corrupt journal proves nothing.
    ///
    /// # Errors
    /// Those of the disk; corruption if they differ.
    pub(crate) fn verify_local_records(&self, table: &Table) -> io::Result<()> {
        let hash = |(unit, key): RowKey<'_>, entry: &Entry| {
            let mut bytes = Vec::new();
            row::put_unit(&mut bytes, unit);
            put_entry(&mut bytes, key, entry);
            xxh3_64(&bytes)
        };
        let mut slots = BTreeMap::<SlotId, BTreeMap<u64, u64>>::new();
        let intact = self.read(|chunk| {
            decode(Reader::new(chunk), |operation| match operation {
                Operation::Set((unit, key), entry) if unit.0.is_local() => {
                    let hashes = slots.entry(unit).or_default();
                    match entry {
                        Some(entry) => hashes.insert(xxh3_64(key), hash((unit, key), &entry)),
                        None => hashes.remove(&xxh3_64(key)),
                    };
                }
                Operation::Clear(unit) => _ = slots.remove(&unit),
                Operation::Set(..) | Operation::Head(_) => {}
            })
        })?;
        let journaled = slots.into_values().flat_map(BTreeMap::into_values);
        let mut sum = 0_u64;
        table.scan_keyspaces(KeyspaceId::is_local, |place, entry| {
            sum = sum.wrapping_add(hash(place, entry));
        });
        // The caller finds a failed read in the table.
        if intact && table.failure().is_none() && sum != journaled.fold(0, u64::wrapping_add) {
            return Err(corrupted("a local record of the index"));
        }
        Ok(())
    }

    /// A snapshot replaces a journal that has grown to twice its size.
    fn is_worth_extending(&self, changes: &Frozen) -> bool {
        self.len < 2 * (changes.totals.keys * leaf::ENTRY as u64 + changes.totals.key_bytes)
    }

    fn append(&self, changes: &Frozen, head: &Head) -> io::Result<u64> {
        let mut writer = Writer { file: &*self.file, offset: self.len, chunk: vec![0; FRONT] };
        for (unit, _) in changes.delta.cleared() {
            writer.chunk.put_u8(CLEAR);
            row::put_unit(&mut writer.chunk, *unit);
        }
        changes.delta.changes().try_for_each(|(place, entry)| writer.set(place, entry))?;
        writer.commit(head)
    }

    fn read(&self, mut visit: impl FnMut(&[u8]) -> Option<()>) -> io::Result<bool> {
        let mut offset = 0;
        while let Some(chunk) = read_chunk(&*self.file, offset, self.len)?
            && visit(&chunk).is_some()
        {
            offset += (FRONT + chunk.len()) as u64;
        }
        Ok(offset == self.len)
    }
}

fn open_file(disk: &dyn Disk) -> io::Result<Option<Arc<dyn DiskFile>>> {
    match disk.open(JOURNAL) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        file => file.map(Some),
    }
}

/// The LSN of the transaction that a chunk ends, if it is a trailer.
fn committed(chunk: &[u8]) -> Option<Lsn> {
    let lsn = Reader::new(chunk.strip_prefix(&[COMMIT])?).u64().ok()?;
    Some(Lsn(lsn)).filter(|lsn| *lsn != UNFINISHED)
}

fn snapshot(disk: &dyn Disk, engine: &Verified, head: &Head) -> io::Result<u64> {
    let file = disk.create(UNFINISHED_JOURNAL, 0)?;
    let mut writer = Writer { file: &*file, offset: 0, chunk: vec![0; FRONT] };
    let mut written = Ok(());
    leaf::each(engine, row::BEGIN, |_, leaf| {
        written = leaf.entries().try_for_each(|(place, entry)| writer.set(place, Some(entry)));
        if written.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    written?;
    let len = writer.commit(head)?;
    disk.rename(UNFINISHED_JOURNAL, JOURNAL)?;
    disk.sync_dir()?;
    Ok(len)
}

/// An operation of a chunk.
enum Operation<'a> {
    Set(RowKey<'a>, Option<Entry>),
    Clear(SlotId),
    Head(Head),
}

fn decode(mut reader: Reader<&[u8]>, mut visit: impl FnMut(Operation<'_>)) -> Option<()> {
    while let Ok(kind) = reader.u8() {
        match kind {
            PUT => {
                let unit = row::take_unit(&mut reader)?;
                let (key, entry) = take_entry(&mut reader)?;
                visit(Operation::Set((unit, key), Some(entry)));
            }
            DELETE => {
                let unit = row::take_unit(&mut reader)?;
                let len = reader.u16().ok()?;
                visit(Operation::Set((unit, reader.bytes(len.into()).ok()?), None));
            }
            CLEAR => visit(Operation::Clear(row::take_unit(&mut reader)?)),
            HEAD => {
                visit(Operation::Head(Head::decode(reader)?));
                break;
            }
            COMMIT => break,
            _ => return None,
        }
    }
    Some(())
}

/// The operations of the chunk at `offset`; `None` if it does not verify.
fn read_chunk(file: &dyn DiskFile, offset: u64, end: u64) -> io::Result<Option<Vec<u8>>> {
    match read_checked(file, offset, end) {
        // An encrypted file notices damage by itself.
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(None),
        chunk => chunk,
    }
}

fn read_checked(file: &dyn DiskFile, offset: u64, end: u64) -> io::Result<Option<Vec<u8>>> {
    let Some(left) = end.checked_sub(offset + FRONT as u64) else { return Ok(None) };
    let mut len = [0; 4];
    file.read_at(&mut len, offset + 4)?;
    let len = u32::from_le_bytes(len);
    if u64::from(len) > left {
        return Ok(None);
    }
    let mut chunk = vec![0; FRONT + len as usize];
    file.read_at(&mut chunk, offset)?;
    Ok((checksum::syndrome(offset as u32, &chunk) == 0).then(|| chunk.split_off(FRONT)))
}

struct Writer<'a> {
    file: &'a dyn DiskFile,
    offset: u64,
    chunk: Vec<u8>,
}

impl Writer<'_> {
    fn set(&mut self, (unit, key): RowKey<'_>, entry: Option<Entry>) -> io::Result<()> {
        self.chunk.put_u8(if entry.is_some() { PUT } else { DELETE });
        row::put_unit(&mut self.chunk, unit);
        if let Some(entry) = entry {
            put_entry(&mut self.chunk, key, &entry);
        } else {
            self.chunk.put_u16_le(u16::try_from(key.len()).unwrap_or(u16::MAX));
            self.chunk.put_slice(key);
        }
        if self.chunk.len() > CHUNK { self.flush() } else { Ok(()) }
    }

    /// The trailer is written after a sync, so it proves the rest durable.
    fn commit(mut self, head: &Head) -> io::Result<u64> {
        self.chunk.put_u8(HEAD);
        self.chunk.put_slice(&head.encode());
        self.flush()?;
        self.file.sync()?;
        self.chunk.put_u8(COMMIT);
        self.chunk.put_u64_le(head.lsn.0);
        self.flush()?;
        self.file.sync()?;
        Ok(self.offset)
    }

    fn flush(&mut self) -> io::Result<()> {
        let len = u32::try_from(self.chunk.len() - FRONT).map_err(io::Error::other)?;
        set_u32(&mut self.chunk, 0, 0);
        set_u32(&mut self.chunk, 4, len);
        let sum = checksum::syndrome(self.offset as u32, &self.chunk);
        set_u32(&mut self.chunk, 0, sum);
        self.file.write_at(&self.chunk, self.offset)?;
        self.offset += self.chunk.len() as u64;
        self.chunk.truncate(FRONT);
        Ok(())
    }
}
