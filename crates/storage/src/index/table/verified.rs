//! Verifies every row that is read against the [manifest](super::manifest).
//!
//! A stale or misdirected page can hold an earlier version of a row, whose checksum is right. Its
//! fingerprint has been retired. Slot statistics are read only at startup, and the head has their
//! checksum.

use std::io;
use std::ops::ControlFlow;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::checked::{Checked, Row, Rows};
use super::manifest::{Edit, Manifest, fingerprint};
use super::row::SLOTS;
use crate::engine::{Batch, Engine, Visit, corrupted};

/// The table of an engine, which shows only the current version of a row.
pub(crate) struct Verified {
    checked: Checked,
    /// Held during a read, so that the manifest of the state that it sees stays.
    state: RwLock<State>,
}

#[derive(Default)]
struct State {
    current: Manifest,
    /// From just before a commit until its outcome is known. Readers may see either state then.
    next: Option<Next>,
}

struct Next {
    manifest: Manifest,
    witness: Witness,
}

/// A row that is in the table if and only if a transaction has committed.
#[derive(Clone)]
struct Witness {
    key: Vec<u8>,
    fingerprint: u64,
}

impl Verified {
    /// Its manifest is that of a blank table until [`Verified::trust`].
    pub(super) fn new(engine: Arc<dyn Engine>) -> Verified {
        Verified { checked: Checked::new(engine), state: RwLock::default() }
    }

    /// The rows, which may be stale.
    pub(super) const fn unverified(&self) -> &Checked {
        &self.checked
    }

    pub(super) fn trust(&self, manifest: Manifest) {
        self.state_mut().current = manifest;
    }

    pub(crate) fn stores_manifest(&self) -> bool {
        self.state().current.is_stored()
    }

    /// See [`Engine::bytes`].
    pub(crate) fn bytes(&self) -> u64 {
        self.checked.bytes()
    }

    /// See [`Engine::write`]. The transaction also stores the manifest.
    pub(super) fn write(
        &self,
        mut fill: impl FnMut(&mut Update<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let unknown = self.state().next.as_ref().map(|next| next.witness.clone());
        if let Some(witness) = unknown {
            self.conclude(self.holds(&witness)?);
        }
        self.checked.write(&mut |batch| {
            let edit = Edit::default();
            let mut update = Update { table: self, batch, edit, witness: None };
            fill(&mut update)?;
            let Update { batch, edit, witness, .. } = update;
            // Leaves cover all keys, so without a new row none is retired either.
            let Some(witness) = witness else { return Ok(()) };
            let manifest = self.state().current.edited(&edit, batch)?;
            self.state_mut().next = Some(Next { manifest, witness });
            Ok(())
        })?;
        self.conclude(true);
        Ok(())
    }

    /// A stale page may give the wrong answer. The rows that differ then fail verification.
    fn holds(&self, witness: &Witness) -> io::Result<bool> {
        let below = witness.key.split_last().map(|(_, prefix)| prefix).unwrap_or_default();
        let mut found = false;
        self.checked.range(below, &mut |key, value| {
            if key < witness.key.as_slice() {
                return ControlFlow::Continue(());
            }
            found = fingerprint(key, value) == witness.fingerprint;
            ControlFlow::Break(())
        })?;
        Ok(found)
    }

    fn conclude(&self, committed: bool) {
        let mut state = self.state_mut();
        let mut spent = state.next.take();
        if let Some(next) = spent.as_mut().filter(|_| committed) {
            std::mem::swap(&mut state.current, &mut next.manifest);
        }
        // Readers need not wait while its memory is freed.
        drop(state);
    }

    fn state(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn state_mut(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Rows for Verified {
    fn range(&self, after: &[u8], visit: &mut Visit<'_>) -> io::Result<()> {
        let state = self.state();
        let lists = |fingerprint| {
            state.current.contains(fingerprint)
                || state.next.as_ref().is_some_and(|next| next.manifest.contains(fingerprint))
        };
        // Nobody reads behind the last leaf, so only a blank table has no row to show.
        let mut valid = state.current.is_empty();
        self.checked.range(after, &mut |key, value| {
            valid = key.starts_with(SLOTS) || lists(fingerprint(key, value));
            if valid { visit(key, value) } else { ControlFlow::Break(()) }
        })?;
        if valid { Ok(()) } else { Err(corrupted("a page of the index")) }
    }
}

/// The changes of one transaction, in the order of their keys.
pub(super) struct Update<'a> {
    table: &'a Verified,
    batch: &'a mut dyn Batch,
    edit: Edit,
    witness: Option<Witness>,
}

impl Update<'_> {
    /// Reads and retires the first row after a key. The caller puts or removes it; no other head or
    /// leaf may be replaced.
    ///
    /// # Errors
    /// An engine error, or corruption.
    pub(super) fn take(&mut self, after: &[u8]) -> io::Result<Row> {
        let (key, value) = self.table.first(after)?.ok_or_else(|| corrupted("the index"))?;
        self.edit.retired.push(fingerprint(&key, &value));
        Ok((key, value))
    }

    /// See [`Batch::put`].
    pub(super) fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        if !key.starts_with(SLOTS) {
            let fingerprint = fingerprint(key, value);
            self.edit.added.push(fingerprint);
            if self.witness.is_none() && !self.table.state().current.contains(fingerprint) {
                self.witness = Some(Witness { key: key.to_vec(), fingerprint });
            }
        }
        self.batch.put(key, value)
    }

    /// See [`Batch::remove`].
    pub(super) fn remove(&mut self, key: &[u8]) -> io::Result<()> {
        self.batch.remove(key)
    }
}
