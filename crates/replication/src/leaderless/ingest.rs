//! Stores the pages received during a rebuild or catch-up.

use kvorum_core::{
    Change, Cursor, Hlc, Intent, KeyspaceId, Lsn, Record, Refused, Version, mutated,
};

use crate::leaderless::leftovers::take_out;
use crate::leaderless::{Mutation, Options};
use crate::{Context, PageItem};

/// The reason the rest of a page was not stored.
pub(super) enum Stop {
    /// The store takes no more in this turn.
    FrameFull(Cursor),
    /// The store takes no more until something is deleted.
    NoSpace(Cursor),
}

impl Stop {
    /// The first place of the page that was not stored.
    pub(super) const fn place(&self) -> &Cursor {
        let (Stop::FrameFull(place) | Stop::NoSpace(place)) = self;
        place
    }
}

/// Stores the items of a page that are newer than what is stored, or whole where it is corrupted;
/// or where what is stored is a leftover.
pub(super) fn copy(
    options: &Options,
    ctx: &mut Context<'_>,
    keyspace: KeyspaceId,
    items: Vec<PageItem>,
    settled: Hlc,
    last: &mut Option<Lsn>,
) -> Result<(), Stop> {
    for PageItem { slot, key, header, value } in items {
        let here = ctx.store.header(keyspace, slot, &key);
        let over = |version: Version| version > header.version && version.hlc <= settled;
        if let Some(leftover) = here.filter(|stored| over(stored.header.version))
            && !mutated!(options, Mutation::KeepLeftovers)
        {
            let place = Cursor { slot, key: key.clone() };
            if take_out(options, ctx, keyspace, &place, leftover, settled).is_err() {
                return Err(Stop::FrameFull(place));
            }
        }
        if let Some(stored) = ctx.store.header(keyspace, slot, &key) {
            let version = stored.header.version;
            let repairs = version == header.version && stored.corrupt && value.is_some();
            if version >= header.version && !repairs {
                *last = (*last).max(stored.pending);
                continue;
            }
        }
        let place = Cursor { slot, key: key.clone() };
        let record = match value {
            Some(value) => Record::with_header(keyspace, slot, key, &header, value),
            None => Record::lost(keyspace, slot, key, &header),
        };
        let lsn = put(options, ctx, record).map_err(|refused| match refused {
            Refused::FrameFull => Stop::FrameFull(place),
            Refused::DiskFull | Refused::IndexFull | Refused::TooLarge => Stop::NoSpace(place),
        })?;
        ctx.clock.observe(header.version.hlc);
        *last = (*last).max(Some(lsn));
    }
    Ok(())
}

/// A full member may use the headroom of replicated writes for a move, which is how it regains space.
fn put(options: &Options, ctx: &mut Context<'_>, record: Record) -> Result<Lsn, Refused> {
    match ctx.store.put(record.clone()) {
        Err(Refused::DiskFull | Refused::IndexFull)
            if options.is_moving() && options.is_current(ctx.me) =>
        {
            ctx.store.room_for(Intent::Append, 1, record.weight())?;
            ctx.store.commit(&[Change::Put(record)])
        }
        written => written,
    }
}
