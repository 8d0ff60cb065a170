//! Request validation and routing.

use std::borrow::Cow;
use std::sync::Arc;

use kvorum_core::{
    Consistency, Cursor, Error, Executed, Hlc, Keyspace, Layout, Mode, Mono, Op, PartitionId,
    Request, RequestId, RequestLimits, RequestMemory, Reservation, ScanLimit, Slot, Store, Txn,
    Want, limits,
};
use kvorum_replication::leaderless::PAGE;

/// The highest clock that a restore may set: it leaves half of the range for the future.
const MAX_FLOOR: Hlc = Hlc(u64::MAX / 2);

/// The destination and requirements of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Route {
    /// The partition of its key, or the one it names.
    pub(crate) partition: PartitionId,
    /// How many replicas it needs.
    pub(crate) need: usize,
    /// The consistency level.
    pub(crate) level: Consistency,
    /// A strong partition: its leader must do it, unless the level says otherwise.
    pub(crate) strong: bool,
}

/// Checks a request against the layout, the limits and the time.
///
/// # Errors
/// Why nothing can be done for it; nothing was executed.
pub(crate) fn route(
    request: &Request,
    attempt: Option<RequestId>,
    layout: &Layout,
    now: Mono,
) -> Result<Route, Error> {
    let Some(keyspace) = layout.keyspace(request.keyspace) else {
        return Err(Error::NoKeyspace(format!("#{}", request.keyspace.0)));
    };
    let resent = attempt.is_some_and(|attempt| attempt.since.is_some());
    let partition = match (of_op(layout, keyspace, &request.op), request.op.parts().first()) {
        // It may have run before a split, and every child has inherited its reply.
        (Err(Error::CrossSlot), Some(Op::Txn(txn))) if resent => {
            of_key(layout, keyspace, txn.keys().next().ok_or(Error::CrossSlot)?)
        }
        (Err(Error::CrossSlot), Some(first)) if resent => of_op(layout, keyspace, first),
        (partition, _) => partition,
    }?;
    if request.key.is_some() && request.op.is_write() && keyspace.mode != Mode::Strong {
        return Err(Error::NotStrong("an idempotency key"));
    }
    // The client's retry finds the keyspace that has taken its name.
    if keyspace.is_retired() && request.op.is_write() && !matches!(request.op, Op::Load(_)) {
        return Err(Error::NotServing("a restore has replaced the keyspace".into()));
    }
    let level = level(request, keyspace)?;
    let need = level.required(layout.replicas(partition).len());
    if request.deadline <= now {
        return Err(Error::Timeout { need, acked: 0, executed: Executed::No });
    }
    Ok(Route { partition, need, level, strong: keyspace.mode == Mode::Strong })
}

/// Bytes assumed for everything of a pending request that is neither key nor value: its place
/// here and in its group, its timer, and what its front end keeps.
const REQUEST_OVERHEAD: usize = 512;
/// Bytes assumed for everything of an item of a page or batch that is neither key nor value.
const ITEM_OVERHEAD: usize = 128;

/// The length up to which values are estimated instead of looked up.
const SHORT_VALUE: usize = 2 * ITEM_OVERHEAD;

/// About how many bytes a request makes this node hold until it is answered. What it will read
/// counts as far as is known before, so that many reads together stay within the limit.
pub(crate) fn weight(request: &Request, route: Route, layout: &Layout, store: &dyn Store) -> usize {
    request_bytes(request) + reply_bytes(request, route, layout, store)
}

/// The part of the [`weight`] that does not depend on the data.
pub(crate) fn request_bytes(request: &Request) -> usize {
    let items = if let Op::Batch(ops) = &request.op { ops.len() } else { 0 };
    REQUEST_OVERHEAD + request.op.weight() + items * ITEM_OVERHEAD
}

/// The other part.
pub(crate) fn reply_bytes(
    request: &Request,
    route: Route,
    layout: &Layout,
    store: &dyn Store,
) -> usize {
    let longest = store.longest_value();
    let stored_len = |key: &[u8]| {
        // While all values are short, their bound is as good as a lookup.
        if longest <= SHORT_VALUE {
            return longest;
        }
        store.value_len_hint(request.keyspace, Slot::of(key), key)
    };
    let value_len = |op: &Op| match op {
        Op::Get { key, want: Want::Value } => stored_len(key),
        // To look at all its keys would take too long for one turn.
        Op::Txn(txn) if txn.then.len() > limits::MAX_TXN_OPS => {
            let reads = txn.then.iter().filter(|step| step.previous).count();
            reads.saturating_mul(longest).min(limits::MAX_TXN_ANSWER)
        }
        Op::Txn(txn) => {
            let reads = txn.then.iter().filter(|step| step.previous);
            reads.map(|step| stored_len(&step.key)).sum::<usize>().min(limits::MAX_TXN_ANSWER)
        }
        _ => 0,
    };
    match &request.op {
        Op::Batch(ops) => {
            let add =
                |sum, op| if sum < limits::MAX_BATCH_REPLY { sum + value_len(op) } else { sum };
            ops.iter().fold(0, add)
        }
        // Counting the keys would visit every slot, and an unsharded keyspace has them all.
        Op::Scan { limit, want, .. } if !layout.is_sharded(request.keyspace) => {
            page(*limit, *want, usize::MAX)
        }
        Op::Scan { partition, limit, want, .. } => {
            let slots = layout.slots(*partition);
            let live = slots.map_or(0, |s| store.live(request.keyspace, *s.start(), *s.end()));
            // Every replica that is asked sends a page.
            page(*limit, *want, usize::try_from(live).unwrap_or(usize::MAX)) * route.need
        }
        op => value_len(op),
    }
}

/// A node holds a large request in the router, in its group or on a link, and in the task.
const REQUEST_COPIES: usize = 3;
/// Bytes assumed for each step of a transaction beside its key and value, with its result.
const STEP_OVERHEAD: usize = 128;

/// Reserves the memory of a large transaction or put, whose `weight` then no longer counts among the pending
/// requests in full. `None` for any other request.
///
/// # Errors
/// It is too large, or the budget is exhausted.
pub(crate) fn reserve(
    request: &Request,
    weight: &mut usize,
    memory: &RequestMemory,
) -> Result<Option<Arc<Reservation>>, Error> {
    let small = RequestLimits::SMALL;
    let (operations, bytes) = match request.op.parts().first() {
        Some(Op::Txn(txn))
            if *weight > small.argument_bytes || txn.then.len() > limits::MAX_TXN_OPS =>
        {
            (txn.operations(), txn.weight())
        }
        Some(Op::Put { value, .. }) if value.len() > small.argument_bytes => (1, value.len()),
        _ => return Ok(None),
    };
    let most = memory.limits().arguments;
    if operations > most {
        return Err(Error::invalid(format!(
            "a transaction has at most {most} operations (see request_memory)"
        )));
    }
    if bytes <= small.argument_bytes && operations <= small.arguments {
        return Ok(None);
    }
    let mut reservation = memory.reservation();
    reservation.resize(REQUEST_COPIES * (bytes + operations * STEP_OVERHEAD))?;
    *weight -= bytes;
    Ok(Some(Arc::new(reservation)))
}

/// The bytes of a page of a partition with `live` keys.
fn page(limit: ScanLimit, want: Want, live: usize) -> usize {
    let items = limit.items.min(PAGE.items).min(live);
    let longest = match want {
        Want::Header => limits::MAX_KEY,
        Want::Value => limits::MAX_KEY + limits::HARD_MAX_VALUE,
    };
    items * ITEM_OVERHEAD + (items * longest).min(limit.bytes).min(PAGE.bytes)
}

/// The consistency level in force for a request.
///
/// # Errors
/// It has no meaning for the request.
fn level(request: &Request, keyspace: &Keyspace) -> Result<Consistency, Error> {
    if let Some(level) = request.consistency {
        // The reads of a batch that writes are committed with it, which satisfies every read level.
        if level.is_of_reads() && matches!(request.op, Op::Batch(_)) && request.op.is_write() {
            return Ok(keyspace.write);
        }
        level.check(keyspace.mode, &request.op)?;
    }
    Ok(match (request.consistency, &request.op) {
        // Only the leader serves these, whatever the keyspace's default.
        (_, Op::Feed(_) | Op::Dump(_) | Op::Kill { .. }) => Consistency::Safe,
        (Some(level), _) => level,
        (None, op) if op.is_write() => keyspace.write,
        (None, _) => keyspace.read,
    })
}

fn of_op(layout: &Layout, keyspace: &Keyspace, op: &Op) -> Result<PartitionId, Error> {
    match op {
        Op::Get { key, .. } | Op::Delete { key } => of_key(layout, keyspace, key),
        Op::Put { key, value, .. } => {
            limits::check_value(value.len(), longest_value(keyspace))?;
            of_key(layout, keyspace, key)
        }
        Op::Scan { partition, from, prefix, limit, .. } => {
            named(layout, keyspace, *partition)?;
            check_page(layout, *partition, from, prefix, *limit).map(|()| *partition)
        }
        Op::Count { partition } | Op::Kill { partition } | Op::Flush { partition } => {
            named(layout, keyspace, *partition)
        }
        Op::Feed(_) | Op::Dump(_) | Op::Load(_) if keyspace.mode != Mode::Strong => {
            Err(Error::NotStrong("the change feed"))
        }
        Op::Feed(read) => of_slot(layout, keyspace, read.slot),
        Op::Dump(dump) => of_slot(layout, keyspace, dump.from.slot),
        Op::Load(load) if load.floor > MAX_FLOOR => {
            Err(Error::invalid("the version is out of range"))
        }
        Op::Load(load) => of_slot(layout, keyspace, load.slot),
        Op::Txn(txn) => of_txn(layout, keyspace, txn),
        Op::Batch(ops) => of_batch(layout, keyspace, ops),
    }
}

/// The longest value that any configuration allows.
fn longest_value(keyspace: &Keyspace) -> usize {
    if keyspace.mode == Mode::Strong {
        limits::HARD_MAX_STRONG_VALUE
    } else {
        limits::HARD_MAX_VALUE
    }
}

/// A batch from before a split may span partitions. That of its first key executes a prefix.
fn of_batch(layout: &Layout, keyspace: &Keyspace, ops: &[Op]) -> Result<PartitionId, Error> {
    let invalid =
        || Error::invalid(format!("a batch has 1 to {} operations on keys", limits::MAX_BATCH_OPS));
    let mut common = None;
    let is_sharded = layout.is_sharded(keyspace.id);
    for op in ops {
        let keyed = matches!(op, Op::Get { .. } | Op::Put { .. } | Op::Delete { .. } | Op::Txn(_));
        match op {
            Op::Get { key, .. } | Op::Delete { key } if common.is_some() => {
                limits::check_key_len(key)?;
            }
            Op::Put { key, value, .. } if common.is_some() => {
                limits::check_value(value.len(), longest_value(keyspace))?;
                limits::check_key_len(key)?;
            }
            Op::Txn(txn) if common.is_some() => limits::check_key_len(check_txn(txn, is_sharded)?)?,
            _ => common = common.or(Some(of_op(layout, keyspace, op)?)),
        }
        if !keyed {
            return Err(invalid());
        }
    }
    common.filter(|_| ops.len() <= limits::MAX_BATCH_OPS).ok_or_else(invalid)
}

fn of_key(layout: &Layout, keyspace: &Keyspace, key: &[u8]) -> Result<PartitionId, Error> {
    limits::check_key_len(key)?;
    // Slots are hashed only where they choose among partitions.
    let slot = if layout.is_sharded(keyspace.id) { Slot::of(key) } else { Slot::default() };
    of_slot(layout, keyspace, slot)
}

fn of_slot(layout: &Layout, keyspace: &Keyspace, slot: Slot) -> Result<PartitionId, Error> {
    layout
        .partition_of(keyspace.id, slot)
        .ok_or(Error::Invalid(Cow::Borrowed("the keyspace has no placement")))
}

/// In a sharded keyspace all keys of a transaction lie in one slot, so that no split can part them.
fn of_txn(layout: &Layout, keyspace: &Keyspace, txn: &Txn) -> Result<PartitionId, Error> {
    of_key(layout, keyspace, check_txn(txn, layout.is_sharded(keyspace.id))?)
}

/// Checks all of a transaction but its first key, and returns that.
fn check_txn(txn: &Txn, is_sharded: bool) -> Result<&[u8], Error> {
    let most = RequestLimits::LARGEST.arguments;
    if txn.operations() > most {
        return Err(Error::invalid(format!("a transaction has at most {most} operations")));
    }
    if txn.depth() > Txn::MAX_DEPTH {
        return Err(Error::invalid(format!("transactions nest at most {} deep", Txn::MAX_DEPTH)));
    }
    let mut keys = txn.keys();
    let first = keys.next().ok_or(Error::Invalid(Cow::Borrowed("the transaction is empty")))?;
    let slot = is_sharded.then(|| Slot::of(first));
    for key in keys {
        limits::check_key_len(key)?;
        if slot.is_some_and(|slot| Slot::of(key) != slot) {
            return Err(Error::CrossSlot);
        }
    }
    Ok(first)
}

fn named(
    layout: &Layout,
    keyspace: &Keyspace,
    partition: PartitionId,
) -> Result<PartitionId, Error> {
    if partition.placement != keyspace.placement {
        Err(Error::StaleLayout)
    } else if !layout.replicas(partition).is_empty() {
        Ok(partition)
    } else {
        Err(Error::invalid("the keyspace has no such partition"))
    }
}

/// A page has items, fits in a frame, and begins in its partition.
fn check_page(
    layout: &Layout,
    partition: PartitionId,
    from: &Cursor,
    prefix: &[u8],
    limit: ScanLimit,
) -> Result<(), Error> {
    if layout.slots(partition).is_none_or(|slots| !slots.contains(&from.slot)) {
        return Err(Error::invalid("the cursor lies outside the partition"));
    }
    // A cursor behind the longest key is one byte longer than that.
    if from.key.len() > limits::MAX_KEY + 1 || prefix.len() > limits::MAX_KEY {
        return Err(Error::invalid(format!(
            "the cursor or the prefix is longer than any key ({} bytes)",
            limits::MAX_KEY
        )));
    }
    if limit.items == 0 || limit.bytes > limits::HARD_MAX_VALUE {
        return Err(Error::invalid(format!(
            "a page holds at least one item and at most {} bytes",
            limits::HARD_MAX_VALUE
        )));
    }
    Ok(())
}
