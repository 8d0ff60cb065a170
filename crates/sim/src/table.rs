//! An index engine in memory that remembers its earlier states, so that a page can go stale.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::Context as _;
use kvorum_storage::{Batch, Disk, Engine, EngineKind, Fill, OpenEngine, Visit};

use crate::rng::Rng;

const PAGE: usize = 4096;

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// The table of one host: its rows after each transaction, which is durable at once.
#[derive(Clone, Debug, Default)]
pub(crate) struct Table(Arc<Mutex<Vec<Arc<Rows>>>>);

impl Table {
    /// Replaces a page of consecutive rows with what an earlier state had in their key range.
    pub(crate) fn spoil_page(&self, rng: &mut Rng) -> anyhow::Result<String> {
        let mut states = self.states();
        let (current, earlier) = states.split_last_mut().context("there was no transaction")?;
        let age = rng.index(earlier.len().min(4));
        // A transaction may have changed nothing.
        let mut older = earlier.iter().rev().enumerate().skip(age);
        let (age, old) =
            older.find(|(_, old)| *old != current).context("no earlier state differs")?;
        let differs = |(key, value): &(&Vec<u8>, &Vec<u8>)| old.get(*key) != Some(value);
        // By length, since the many rows of slot statistics share few pages.
        let changed = current.iter().filter(differs);
        let starts = changed.flat_map(|(key, value)| vec![key; value.len().div_ceil(64)]);
        let first = (*rng.pick(&starts.collect::<Vec<_>>()).context("no row has changed")?).clone();
        let mut bytes = 0;
        let end = current.range(first.clone()..).find(|(key, value)| {
            let is_full = bytes >= PAGE;
            bytes += key.len() + value.len();
            is_full
        });
        let end = end.map(|(key, _)| key.clone());
        let in_page = |key: &Vec<u8>| *key >= first && end.as_ref().is_none_or(|end| key < end);
        let rows = Arc::make_mut(current);
        rows.retain(|key, _| !in_page(key));
        rows.extend(Rows::clone(old).into_iter().filter(|(key, _)| in_page(key)));
        Ok(format!("stale page from row {first:?}, {} transactions old", age + 1))
    }

    fn states(&self) -> MutexGuard<'_, Vec<Arc<Rows>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn rows(&self) -> Arc<Rows> {
        self.states().last().cloned().unwrap_or_default()
    }
}

impl OpenEngine for Table {
    fn kind(&self) -> EngineKind {
        EngineKind::Redb
    }

    fn open(&self, _: &Arc<dyn Disk>, anew: bool) -> io::Result<Arc<dyn Engine>> {
        if anew {
            self.states().clear();
        }
        Ok(Arc::new(self.clone()))
    }
}

impl Engine for Table {
    fn range(&self, after: &[u8], visit: &mut Visit<'_>) -> io::Result<()> {
        let rows = self.rows();
        let mut behind = rows.range::<[u8], _>((Bound::Excluded(after), Bound::Unbounded));
        let _ = behind.try_for_each(|(key, value)| visit(key, value));
        Ok(())
    }

    fn write(&self, fill: &mut Fill<'_>) -> io::Result<()> {
        let mut changes = Changes(Rows::clone(&self.rows()));
        fill(&mut changes)?;
        self.states().push(Arc::new(changes.0));
        Ok(())
    }

    fn bytes(&self) -> u64 {
        self.rows().iter().map(|(key, value)| (key.len() + value.len()) as u64).sum()
    }
}

struct Changes(Rows);

impl Batch for Changes {
    fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.0.insert(key.to_vec(), value.to_vec());
        Ok(())
    }

    fn remove(&mut self, key: &[u8]) -> io::Result<()> {
        self.0.remove(key);
        Ok(())
    }
}
