//! The script cache: LRU within a byte limit.
//!
//! Scripts and flushes carry timestamps, so a peer that missed a flush cannot bring scripts back.

use std::collections::BTreeMap;

use bytes::Bytes;

/// Bytes of cached scripts.
const MAX_BYTES: usize = 32 << 20;
/// What each script counts on top of its source.
const OVERHEAD: usize = 256;

/// A SHA-1 in lower-case hex.
pub(crate) type Sha = [u8; 40];

/// A cached script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Script {
    pub(crate) sha: Sha,
    pub(crate) source: Bytes,
    /// It came by SCRIPT LOAD, so its client may not have the source at hand any more.
    pub(crate) loaded: bool,
    /// When it was cached: later than every flush known there.
    pub(crate) cached_ms: u64,
}

#[derive(Debug, Default)]
pub(super) struct Scripts {
    /// Each with the number of its last use.
    by_sha: BTreeMap<Sha, (Script, u64)>,
    /// By `loaded` and last use.
    eviction_order: BTreeMap<(bool, u64), Sha>,
    uses: u64,
    bytes: usize,
    flushed_ms: u64,
    newest_ms: u64,
}

impl Scripts {
    pub(super) fn get(&mut self, sha: &Sha) -> Option<Bytes> {
        let (script, used) = self.by_sha.get_mut(sha)?;
        if *used != self.uses {
            self.uses += 1;
            self.eviction_order.remove(&(script.loaded, std::mem::replace(used, self.uses)));
            self.eviction_order.insert((script.loaded, self.uses), *sha);
        }
        Some(script.source.clone())
    }

    /// Caches the script of a client, and returns it for the peers.
    pub(super) fn add(&mut self, sha: Sha, source: &[u8], loaded: bool, now_ms: u64) -> Script {
        let cached_ms = now_ms.max(self.flushed_ms.saturating_add(1));
        let script = Script { sha, source: Bytes::copy_from_slice(source), loaded, cached_ms };
        self.insert(script.clone());
        script
    }

    /// Caches a script, unless it predates the last flush.
    pub(super) fn insert(&mut self, mut script: Script) {
        if script.cached_ms <= self.flushed_ms {
            return;
        }
        if let Some(known) = self.remove(&script.sha) {
            script.loaded |= known.loaded;
            script.cached_ms = script.cached_ms.max(known.cached_ms);
        }
        script.source = Bytes::copy_from_slice(&script.source);
        self.bytes += script.source.len() + OVERHEAD;
        while self.bytes > MAX_BYTES
            && let Some((_, oldest)) = self.eviction_order.pop_first()
        {
            self.remove(&oldest);
        }
        self.uses += 1;
        self.newest_ms = self.newest_ms.max(script.cached_ms);
        self.eviction_order.insert((script.loaded, self.uses), script.sha);
        self.by_sha.insert(script.sha, (script, self.uses));
    }

    /// Drops all scripts, and returns the timestamp of the flush.
    pub(super) fn flush(&mut self, now_ms: u64) -> u64 {
        self.flush_up_to(now_ms.max(self.newest_ms));
        self.flushed_ms
    }

    pub(super) fn flush_up_to(&mut self, up_to_ms: u64) {
        if up_to_ms <= self.flushed_ms {
            return;
        }
        self.flushed_ms = up_to_ms;
        let older = self.scripts().filter(|script| script.cached_ms <= up_to_ms);
        for sha in older.map(|script| script.sha).collect::<Vec<_>>() {
            self.remove(&sha);
        }
    }

    pub(super) const fn flushed_ms(&self) -> u64 {
        self.flushed_ms
    }

    /// The hashes of all scripts, sorted.
    pub(super) fn inventory(&self) -> Vec<Sha> {
        self.by_sha.keys().copied().collect()
    }

    /// The scripts that a peer's inventory lacks.
    pub(super) fn missing_from(&self, inventory: &[Sha]) -> Vec<Script> {
        self.scripts().filter(|one| inventory.binary_search(&one.sha).is_err()).cloned().collect()
    }

    /// The number of scripts, and their bytes.
    pub(super) fn size(&self) -> (usize, usize) {
        (self.by_sha.len(), self.bytes)
    }

    fn scripts(&self) -> impl Iterator<Item = &Script> {
        self.by_sha.values().map(|(script, _)| script)
    }

    fn remove(&mut self, sha: &Sha) -> Option<Script> {
        let (script, used) = self.by_sha.remove(sha)?;
        self.eviction_order.remove(&(script.loaded, used));
        self.bytes -= script.source.len() + OVERHEAD;
        Some(script)
    }
}
