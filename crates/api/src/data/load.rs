//! Writes the records of a backup to a staging keyspace. The callers check permissions.

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;
use kvorum_core::{
    BatchOp, BatchOpKind, Consistency, Error, Expiry, Hlc, Identity, KeyspaceId, Layout, Load,
    Mode, Op, Outcome, Request, SLOTS, Slot, ValueType, WriteBatch, limits,
};

use super::backup::BULK_TIMEOUT;
use super::{ClientKey, Data};

/// How many puts to an eventual keyspace one call has in flight.
const PUTS_AT_ONCE: usize = 1024;

/// Operations for one partition.
struct Piece {
    /// The first slot of the partition.
    slot: Slot,
    /// 1 for all its operations; `2n` and `2n + 1` for the halves of piece `n`.
    number: usize,
    batch: WriteBatch,
}

impl Data {
    /// Writes a batch of records. A repeat with the same `key` changes nothing.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a malformed record, before any is written. After another error, some
    /// may have been.
    pub async fn load(
        &self,
        identity: &Identity,
        staging: &str,
        records: Bytes,
        key: Option<ClientKey>,
    ) -> Outcome<()> {
        let layout = self.layout()?;
        let keyspace = layout.keyspace_named(staging).filter(|one| one.is_staging());
        let keyspace = keyspace.ok_or_else(|| Error::NoKeyspace(format!("{staging:.64}")))?;
        let batch = WriteBatch::decode(records)
            .map_err(|error| Error::invalid(format!("the records are malformed: {error}")))?;
        let max_value = self.max_value();
        batch.ops().try_for_each(|op| check(&op, keyspace.mode, max_value))?;
        match keyspace.mode {
            Mode::Strong => {
                let pieces = divide(&layout, keyspace.id, &batch);
                self.load_strong(identity, keyspace.id, pieces, key).await
            }
            Mode::Eventual => self.load_eventual(keyspace.id, &batch).await,
        }
    }

    /// Each partition has a stack of pieces, of which one is in flight.
    async fn load_strong(
        &self,
        identity: &Identity,
        keyspace: KeyspaceId,
        pieces: Vec<Piece>,
        key: Option<ClientKey>,
    ) -> Outcome<()> {
        let request = |piece: &Piece| {
            let load = Load { slot: piece.slot, floor: Hlc(0), batch: piece.batch.clone() };
            let part = piece.number * usize::from(SLOTS) + usize::from(piece.slot.get());
            Request {
                key: key.clone().map(|key| Box::new(key.of_part(part).of(identity))),
                ..self.internal_request(keyspace, Op::Load(Box::new(load)), BULK_TIMEOUT)
            }
        };
        let mut stacks: Vec<Vec<Piece>> = pieces.into_iter().map(|piece| vec![piece]).collect();
        while !stacks.is_empty() {
            let requests = stacks.iter().filter_map(|stack| stack.last()).map(&request).collect();
            let replies = self.backend.run_all(requests).await;
            for (stack, reply) in stacks.iter_mut().zip(replies) {
                match (reply, stack.pop()) {
                    // Only the leader knows how much its log takes at once.
                    (Err(error @ Error::Invalid(_)), Some(piece)) => {
                        stack.extend(piece.halves().ok_or(error)?.into_iter().rev());
                    }
                    (reply, _) => drop(reply?),
                }
            }
            stacks.retain(|stack| !stack.is_empty());
        }
        Ok(())
    }

    async fn load_eventual(&self, keyspace: KeyspaceId, batch: &WriteBatch) -> Outcome<()> {
        let mut puts = last_puts(batch, self.wall_ms());
        while !puts.is_empty() {
            let request = |op| Request {
                consistency: Some(Consistency::Quorum),
                ..self.internal_request(keyspace, op, BULK_TIMEOUT)
            };
            let requests = puts.drain(puts.len().saturating_sub(PUTS_AT_ONCE)..).map(request);
            let requests = requests.collect();
            for reply in self.backend.run_all(requests).await {
                reply?;
            }
        }
        Ok(())
    }
}

impl Piece {
    /// `None` for a single operation.
    fn halves(&self) -> Option<[Piece; 2]> {
        let half = Some(self.batch.ops().count() / 2).filter(|half| *half > 0)?;
        let piece =
            |second, batch| Piece { slot: self.slot, number: 2 * self.number + second, batch };
        Some([
            piece(0, self.batch.ops().take(half).collect()),
            piece(1, self.batch.ops().skip(half).collect()),
        ])
    }
}

fn check(op: &BatchOp<'_>, mode: Mode, max_value: usize) -> Outcome<()> {
    let is_key = op.keyspace == op.keyspace.owner();
    let check_key = |key| {
        limits::check_key_len(key)?;
        if Slot::of(key) == op.slot { Ok(()) } else { Err("a record has the wrong slot") }
            .map_err(Error::invalid)
    };
    match op.kind {
        BatchOpKind::Put { key, header, value }
            if is_key && header.value_type == ValueType::STRING =>
        {
            check_key(key)?;
            limits::check_value(value.len(), max_value).map_err(|error| {
                Error::invalid(format!("a restored {error}; raise max_value on every node"))
            })
        }
        _ if mode == Mode::Eventual => {
            Err(Error::invalid("only strings can be restored to an eventual keyspace"))
        }
        _ if op.keyspace.holds_history() => Ok(()),
        BatchOpKind::Put { header, .. } if header.value_type.0 > ValueType::PAGED_STRING.0 => {
            Err(Error::invalid(format!("a record has the unknown type {}", header.value_type.0)))
        }
        BatchOpKind::Put { key, .. } | BatchOpKind::Delete { key, .. } if is_key => check_key(key),
        BatchOpKind::DeleteRange { from, to } if from > to => Err(BACKWARDS),
        BatchOpKind::Clear { last } if last < op.slot => Err(BACKWARDS),
        _ => Ok(()),
    }
}

const BACKWARDS: Error =
    Error::Invalid(std::borrow::Cow::Borrowed("a range ends before it starts"));

/// The operations of each partition, in their order. A clear is cut at the partitions' boundaries.
fn divide(layout: &Layout, keyspace: KeyspaceId, batch: &WriteBatch) -> Vec<Piece> {
    let piece = |slot, batch| Piece { slot, number: 1, batch };
    if !layout.is_sharded(keyspace) {
        return vec![piece(Slot::default(), batch.clone())];
    }
    let slots_of = |slot| layout.slots(layout.partition_of(keyspace, slot)?);
    let mut partitions = BTreeMap::<Slot, Vec<BatchOp<'_>>>::new();
    for mut op in batch.ops().filter(|op| !op.keyspace.holds_history()) {
        while let Some(slots) = slots_of(op.slot) {
            let ops = partitions.entry(*slots.start()).or_default();
            match (op.kind, Slot::new(slots.end().get() + 1)) {
                (BatchOpKind::Clear { last }, Some(next)) if next <= last => {
                    ops.push(BatchOp { kind: BatchOpKind::Clear { last: *slots.end() }, ..op });
                    op.slot = next;
                }
                _ => {
                    ops.push(op);
                    break;
                }
            }
        }
    }
    partitions.into_iter().map(|(slot, ops)| piece(slot, ops.into_iter().collect())).collect()
}

/// The last put of each key, unless it has expired. Puts in flight together have no order.
fn last_puts(batch: &WriteBatch, now_ms: u64) -> Vec<Op> {
    let shared = |bytes| batch.bytes().slice_ref(bytes);
    let ops = Vec::from_iter(batch.ops());
    let mut seen = HashSet::new();
    let puts = ops.into_iter().rev().filter_map(|op| match op.kind {
        BatchOpKind::Put { key, header, value } if seen.insert(key) && header.live_at(now_ms) => {
            let expiry =
                if header.expire_ms == 0 { Expiry::Never } else { Expiry::At(header.expire_ms) };
            Some(Op::Put { key: shared(key), value: shared(value), expiry, tag: header.tag })
        }
        _ => None,
    });
    puts.collect()
}

#[cfg(test)]
mod tests {
    use kvorum_core::layout::Placement;
    use kvorum_core::{Header, Keyspace, NodeId, Version};
    use proptest::prelude::*;

    use super::*;

    const ID: KeyspaceId = KeyspaceId::DEFAULT;

    fn put<'a>(key: &'a [u8], value: &'a [u8], value_type: u8, expire_ms: u64) -> BatchOp<'a> {
        let header = Header {
            version: Version::default(),
            tombstone: false,
            value_type: ValueType(value_type),
            tag: 7,
            expire_ms,
            value_len: value.len().try_into().unwrap(),
        };
        BatchOp { keyspace: ID, slot: Slot::of(key), kind: BatchOpKind::Put { key, header, value } }
    }

    fn clear(first: u16, last: u16) -> BatchOp<'static> {
        let kind = BatchOpKind::Clear { last: Slot::new(last).unwrap() };
        BatchOp { keyspace: ID, slot: Slot::new(first).unwrap(), kind }
    }

    fn layout(partitions: usize) -> Layout {
        let nodes = vec![NodeId::new(1).unwrap()];
        let level = Consistency::Quorum;
        let keyspace = Keyspace {
            id: ID,
            name: "default".into(),
            mode: Mode::Strong,
            placement: 0,
            database: None,
            read: level,
            write: level,
        };
        let placement = Placement::new(vec![nodes.clone(); partitions]).unwrap();
        Layout::new(1, nodes, vec![keyspace], vec![placement]).unwrap()
    }

    fn apply(batch: &WriteBatch, keys: &mut BTreeMap<Vec<u8>, Slot>) {
        for op in batch.ops() {
            match op.kind {
                BatchOpKind::Put { key, .. } => drop(keys.insert(key.to_vec(), op.slot)),
                BatchOpKind::Clear { last } => keys.retain(|_, at| !(op.slot..=last).contains(at)),
                _ => unreachable!(),
            }
        }
    }

    proptest! {
        #[test]
        fn split_batches_respect_partitions_and_preserve_effect(
            bits in 0..5_u32,
            steps in prop::collection::vec((any::<[u8; 1]>(), 0..SLOTS, 0..SLOTS, 0..4_u8), 1..40),
        ) {
            let op = |at: usize| match steps[at] {
                (_, one, other, 0) => clear(one.min(other), one.max(other)),
                (ref key, ..) => put(key, b"v", 0, 0),
            };
            let batch = (0..steps.len()).map(op).collect();
            let layout = layout(1 << bits);
            let mut expected = BTreeMap::new();
            let mut found = BTreeMap::new();
            apply(&batch, &mut expected);
            for piece in divide(&layout, ID, &batch) {
                let slots = layout.slots(layout.partition_of(ID, piece.slot).unwrap()).unwrap();
                for op in piece.batch.ops() {
                    let last = if let BatchOpKind::Clear { last } = op.kind { last } else { op.slot };
                    prop_assert!(slots.contains(&op.slot) && slots.contains(&last));
                }
                for half in piece.halves().map_or_else(|| vec![piece], Vec::from) {
                    apply(&half.batch, &mut found);
                }
            }
            prop_assert_eq!(found, expected);
        }
    }

    #[test]
    fn malformed_records_are_refused() {
        let page =
            BatchOp { keyspace: ID.pages(), slot: Slot::default(), ..put(b"k", b"long", 0, 0) };
        for op in [
            put(b"k", b"v", 0, 0),
            put(b"", b"v", 0, 0),
            put(b"k", b"long", 5, 0),
            page,
            clear(3, 3),
        ] {
            assert_eq!(check(&op, Mode::Strong, 2), Ok(()));
        }
        for (op, mode, reason) in [
            (put(b"k", b"long", 0, 0), Mode::Strong, "raise max_value"),
            (put(b"k", b"v", 7, 0), Mode::Strong, "unknown type 7"),
            (put(b"k", b"v", 0x80, 0), Mode::Strong, "unknown type 128"),
            (BatchOp { keyspace: ID, ..page }, Mode::Strong, "wrong slot"),
            (clear(4, 3), Mode::Strong, "ends before"),
            (put(b"k", b"v", 1, 0), Mode::Eventual, "only strings"),
            (page, Mode::Eventual, "only strings"),
        ] {
            let error = check(&op, mode, 2).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn eventual_keyspace_gets_last_live_put_per_key() {
        let ops = [(b"a", b"1", 0), (b"b", b"1", 0), (b"a", b"2", 200), (b"b", b"2", 50)];
        let batch = ops.into_iter().map(|(key, value, at)| put(key, value, 0, at)).collect();
        let expected =
            Op::Put { key: "a".into(), value: "2".into(), expiry: Expiry::At(200), tag: 7 };
        assert_eq!(last_puts(&batch, 100), [expected]);
    }
}
