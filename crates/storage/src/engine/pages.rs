//! A test engine that rewrites one file per transaction. Like the real libraries, it does not
//! verify reads.

use std::collections::BTreeMap;
use std::io;
use std::ops::{Bound, ControlFlow};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use bytes::BufMut;
use kvorum_core::codec::Reader;

use super::{Batch, Engine, EngineKind, Fill, OpenEngine, Visit, corrupted};
use crate::disk::Disk;

const FILE: &str = "engine.pages";
const UNFINISHED: &str = "engine.pages.tmp";
const MAGIC: &[u8; 80] = &[b'#'; 80];

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// Opens such tables.
#[derive(Debug, Default)]
pub(crate) struct Pages(pub(crate) Arc<Watch>);

/// Observation and fault injection hooks for tests.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    /// They cannot be read.
    pub(crate) broken: AtomicBool,
    /// The test takes rows away, so one that is removed may be missing.
    pub(crate) loses_rows: bool,
    /// How many rows were read.
    pub(crate) read: AtomicU64,
}

impl OpenEngine for Pages {
    fn kind(&self) -> EngineKind {
        EngineKind::Redb
    }

    fn open(&self, disk: &Arc<dyn Disk>, anew: bool) -> io::Result<Arc<dyn Engine>> {
        let rows = match disk.open(FILE) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Rows::new(),
            _ if anew => {
                disk.remove(FILE)?;
                disk.sync_dir()?;
                Rows::new()
            }
            file => {
                let file = file?;
                let mut bytes = vec![0; usize::try_from(file.size()?).unwrap()];
                file.read_at(&mut bytes, 0)?;
                decode(&bytes).ok_or_else(|| corrupted("a file for tests"))?
            }
        };
        let disk = Arc::clone(disk);
        let watch = Arc::clone(&self.0);
        Ok(Arc::new(Table { disk, watch, rows: Mutex::new(Arc::new(rows)) }))
    }
}

struct Table {
    disk: Arc<dyn Disk>,
    watch: Arc<Watch>,
    rows: Mutex<Arc<Rows>>,
}

impl Engine for Table {
    fn range(&self, after: &[u8], visit: &mut Visit<'_>) -> io::Result<()> {
        if self.watch.broken.load(Ordering::Relaxed) {
            return Err(io::Error::other("injected"));
        }
        let rows = Arc::clone(&self.rows.lock().unwrap());
        for (key, value) in rows.range::<[u8], _>((Bound::Excluded(after), Bound::Unbounded)) {
            self.watch.read.fetch_add(1, Ordering::Relaxed);
            if visit(key, value) == ControlFlow::Break(()) {
                break;
            }
        }
        Ok(())
    }

    fn write(&self, fill: &mut Fill<'_>) -> io::Result<()> {
        let rows = Rows::clone(&self.rows.lock().unwrap());
        let mut changes = Changes { rows, last: None, loses_rows: self.watch.loses_rows };
        fill(&mut changes)?;
        let rows = changes.rows;
        let file = self.disk.create(UNFINISHED, 0)?;
        file.write_at(&encode(&rows), 0)?;
        file.sync()?;
        self.disk.rename(UNFINISHED, FILE)?;
        self.disk.sync_dir()?;
        *self.rows.lock().unwrap() = Arc::new(rows);
        Ok(())
    }

    fn bytes(&self) -> u64 {
        encode(&self.rows.lock().unwrap()).len() as u64
    }
}

struct Changes {
    rows: Rows,
    last: Option<Vec<u8>>,
    loses_rows: bool,
}

impl Changes {
    fn follow(&mut self, key: &[u8]) {
        let last = self.last.replace(key.to_vec());
        assert!(last.is_none_or(|last| *last < *key), "{key:?} is out of order");
    }
}

impl Batch for Changes {
    fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.follow(key);
        self.rows.insert(key.to_vec(), value.to_vec());
        Ok(())
    }

    fn remove(&mut self, key: &[u8]) -> io::Result<()> {
        self.follow(key);
        assert!(self.rows.remove(key).is_some() || self.loses_rows, "there is no row {key:?}");
        Ok(())
    }
}

fn encode(rows: &Rows) -> Vec<u8> {
    let mut out = MAGIC.to_vec();
    for bytes in rows.iter().flat_map(|(key, value)| [key, value]) {
        out.put_u32_le(bytes.len() as u32);
        out.extend_from_slice(bytes);
    }
    out
}

fn decode(bytes: &[u8]) -> Option<Rows> {
    let mut reader = Reader::new(bytes.strip_prefix(MAGIC)?);
    let mut rows = Rows::new();
    while !reader.0.is_empty() {
        let len = reader.u32().ok()? as usize;
        let key = reader.bytes(len).ok()?.to_vec();
        let len = reader.u32().ok()? as usize;
        rows.insert(key, reader.bytes(len).ok()?.to_vec());
    }
    Some(rows)
}
