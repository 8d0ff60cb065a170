//! Loads a table at startup, and establishes that its rows belong to one transaction.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use kvorum_core::format::INDEX_TABLE;

use super::checked::Rows as _;
use super::frozen::SlotStats;
use super::manifest::{Manifest, fingerprint};
use super::row::{BEGIN, END};
use super::{Head, Table, UNFINISHED, Verified, leaf};
use crate::engine::{Engine, corrupted};

impl Table {
    /// The table of an engine, and its head if there ever was a transaction. A table of an unknown
    /// format and an unfinished one cannot be read.
    ///
    /// # Errors
    /// An engine error, or corruption.
    pub(crate) fn load(engine: Arc<dyn Engine>) -> io::Result<(Table, Option<Head>)> {
        let engine = Arc::new(Verified::new(engine));
        let mut table = Table::new(Arc::clone(&engine));
        let Some((key, value)) = engine.unverified().first(&[])? else { return Ok((table, None)) };
        let head = Head::of_row(&key, &value)?;
        table.blank = false;
        if INDEX_TABLE.check(head.format).is_err() || head.lsn == UNFINISHED {
            return Ok((table, Some(head)));
        }
        table.totals = head.totals.clone();
        let stats_sum = std::mem::take(&mut table.totals.stats_sum);
        SlotStats::read_all(engine.unverified(), |unit, stats| {
            table.change_stats(unit, |it| *it = stats);
        })?;
        let manifest = if head.has_manifest() {
            if table.totals.stats_sum != stats_sum {
                return Err(corrupted("the statistics record of the index"));
            }
            Manifest::read(engine.unverified())?
        } else {
            table.recount(fingerprint(&key, &value))?
        };
        if !manifest.contains(fingerprint(&key, &value)) {
            return Err(corrupted("the head of the index"));
        }
        engine.trust(manifest);
        Ok((table, Some(head)))
    }

    /// Computes the manifest of a table that stores none, from all its leaves.
    /// They must add up to its totals and to the counts and digests of its slots.
    fn recount(&self, head_fingerprint: u64) -> io::Result<Manifest> {
        let rows = self.engine.unverified();
        let mut fingerprints = vec![head_fingerprint];
        let mut counted = Table::new(Arc::clone(&self.engine));
        counted.totals.seed = self.totals.seed;
        leaf::each(rows, BEGIN, |to, leaf| {
            fingerprints.push(fingerprint(to, leaf.row));
            for ((unit, key), entry) in leaf.entries() {
                counted.count(unit, key, None, Some(&entry));
            }
            ControlFlow::Continue(())
        })?;
        // A stored manifest shows that the head is stale.
        if counted.totals != self.totals || rows.first(END)?.is_some() {
            return Err(corrupted("a page of the index"));
        }
        Ok(Manifest::of(fingerprints))
    }
}
