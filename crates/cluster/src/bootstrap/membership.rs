//! The durable membership record and its format.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_control::Metadata;
use kvorum_core::codec::{
    DecodeError, Reader, get_bytes, put_bytes, put_layout, put_list, put_node, put_optional,
    put_text,
};
use kvorum_core::format::MEMBERSHIP;
use kvorum_core::{KeyspaceId, Layout, NodeId, PartitionId, digest};
use xxhash_rust::xxh3::xxh3_64;

use super::Candidate;
use super::hello::{Settled, put_settled, take_settled};

/// How many settled losses are remembered: a loss older than this many others would at worst be
/// made good once more.
const MAX_SETTLED: usize = 16;
/// The format of a record without the flags below.
const PLAIN_FORMAT: u8 = 4;
const REPLICAS_RESET: u8 = 1;
const STALE: u8 = 2;

/// A cluster as it was bootstrapped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BootstrapRecord {
    /// The logs of all nodes at bootstrap, by id.
    pub members: Vec<(NodeId, u128)>,
    /// The layout, as explicit lists: never computed again.
    pub layout: Layout,
    /// The key of anti-entropy digests. Digests with different seeds cannot be compared, so the
    /// lower of two seeds wins.
    pub digest_seed: digest::Seed,
}

/// A node's membership of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    /// The name of the cluster.
    pub cluster: String,
    /// The node.
    pub node: NodeId,
    /// Its log when this was written.
    pub log_id: u128,
    /// The cluster.
    pub bootstrapped: BootstrapRecord,
    /// The node's data is incomplete.
    pub rebuilding: bool,
    /// Every replica has been reset since the last loss, and records its own progress.
    pub replicas_reset: bool,
    /// Another disk has served in the place of this one, and not every eventual replica has logged
    /// that yet. Only from that level on.
    pub stale: bool,
    /// The losses a rebuild has made, or is making, good; the oldest first.
    pub settled: Vec<Settled>,
    /// Added to the log's start number so that none is reused: an earlier log of this node may have
    /// been started more often.
    pub start_offset: u32,
    /// The metadata under which it became a member, unless that is the first version. It stands in
    /// until the shard has stored a copy.
    pub metadata: Option<Arc<Metadata>>,
}

impl BootstrapRecord {
    /// The log a node had at bootstrap.
    #[must_use]
    pub fn log_of(&self, node: NodeId) -> Option<u128> {
        self.members.iter().find(|(member, _)| *member == node).map(|(_, log_id)| *log_id)
    }

    /// The bootstrap of a cluster. The logs' ids were drawn at random, so nobody can guess the seed.
    #[must_use]
    pub fn new(members: Vec<(NodeId, u128)>, layout: Layout) -> BootstrapRecord {
        let ids: Vec<u8> = members.iter().flat_map(|(_, id)| id.to_le_bytes()).collect();
        BootstrapRecord { members, layout, digest_seed: digest::Seed(xxh3_64(&ids)) }
    }

    /// Agrees with another account on the seed of digests; true if this one has changed.
    pub(super) fn agree(&mut self, other: &BootstrapRecord) -> bool {
        let ours = self.digest_seed;
        self.digest_seed.0 = ours.0.min(other.digest_seed.0);
        self.digest_seed != ours
    }

    /// Whether two nodes tell of the same bootstrap. Their accounts may differ in a node that lost its
    /// disk between them, but clusters of the same name and nodes have no log in common.
    #[must_use]
    pub fn is_the_bootstrap_of(&self, other: &BootstrapRecord) -> bool {
        self.members.iter().any(|member| other.members.contains(member))
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        put_list(out, &self.members, |out, (node, log_id)| {
            put_node(out, *node);
            out.put_u128_le(*log_id);
        });
        put_layout(out, &self.layout);
        out.put_u64_le(self.digest_seed.0);
    }

    pub(crate) fn take(reader: &mut Reader) -> Result<BootstrapRecord, DecodeError> {
        Ok(BootstrapRecord {
            members: reader.list(|reader| Ok((reader.node()?, reader.u128()?)))?,
            layout: reader.layout()?,
            digest_seed: digest::Seed(reader.u64()?),
        })
    }
}

impl Membership {
    /// The membership of a node that joins a cluster now.
    pub(super) fn new(
        me: &Candidate,
        bootstrapped: BootstrapRecord,
        metadata: Option<Arc<Metadata>>,
    ) -> Membership {
        // With another log than the cluster has recorded, this node has been replaced. Others may know
        // no more of it than those records: the rebuild that follows meets their objection as well.
        let listed = metadata.as_ref().and_then(|metadata| metadata.nodes.get(&me.node));
        let listed = listed.map(|record| record.info.log_id).filter(|log_id| *log_id != 0);
        let lost = bootstrapped
            .log_of(me.node)
            .into_iter()
            .chain(listed)
            .filter(|log_id| *log_id != me.log_id);
        let mut settled: Vec<Settled> = lost.map(|log_id| Settled { log_id, nonce: 0 }).collect();
        settled.dedup();
        Membership {
            cluster: me.cluster.clone(),
            node: me.node,
            log_id: me.log_id,
            bootstrapped,
            rebuilding: me.corrupted || !settled.is_empty(),
            replicas_reset: false,
            stale: false,
            settled,
            metadata,
            start_offset: 0,
        }
    }

    /// The bytes to persist.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        let flags =
            (u8::from(self.replicas_reset) * REPLICAS_RESET) | (u8::from(self.stale) * STALE);
        out.put_u8(if flags == 0 { PLAIN_FORMAT } else { MEMBERSHIP.current });
        put_text(&mut out, &self.cluster);
        put_node(&mut out, self.node);
        out.put_u128_le(self.log_id);
        self.bootstrapped.put(&mut out);
        out.put_u8(u8::from(self.rebuilding));
        put_settled(&mut out, &self.settled);
        out.put_u32_le(self.start_offset);
        put_optional(&mut out, self.metadata.as_deref(), put_metadata);
        if flags != 0 {
            out.put_u8(flags);
        }
        out.freeze()
    }

    /// Reads [`Membership::encode`].
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are not a membership.
    pub fn decode(bytes: Bytes) -> Result<Membership, DecodeError> {
        let mut reader = Reader(bytes);
        let format = reader.u8()?;
        if MEMBERSHIP.check(format.into()).is_err() {
            return Err(DecodeError("unknown format version"));
        }
        let mut membership = Membership {
            cluster: reader.text()?,
            node: reader.node()?,
            log_id: reader.u128()?,
            bootstrapped: BootstrapRecord::take(&mut reader)?,
            rebuilding: reader.flag()?,
            settled: take_settled(&mut reader)?,
            start_offset: reader.u32()?,
            metadata: if format > 3 { reader.optional(take_metadata)? } else { None },
            replicas_reset: false,
            stale: false,
        };
        let flags = if format > PLAIN_FORMAT { reader.u8()? } else { 0 };
        if flags & !(REPLICAS_RESET | STALE) != 0 {
            return Err(DecodeError("unknown flags"));
        }
        membership.replicas_reset = flags & REPLICAS_RESET != 0;
        membership.stale = flags & STALE != 0;
        reader.end()?;
        Ok(membership)
    }

    /// Notes that a rebuild makes a loss good.
    pub(super) fn settle(&mut self, loss: Settled) {
        if self.settled.contains(&loss) {
            return;
        }
        if self.settled.len() >= MAX_SETTLED {
            self.settled.remove(0);
        }
        self.settled.push(loss);
    }

    /// Notes that another process of this node had the start number `used`; `start` is this
    /// one's, as its log counts. True if that changes this one's.
    pub(super) fn start_above(&mut self, used: u32, start: u32) -> bool {
        let offset = used.saturating_add(1).saturating_sub(start);
        let raised = offset > self.start_offset;
        self.start_offset = self.start_offset.max(offset);
        raised
    }
}

pub(crate) fn put_metadata(out: &mut BytesMut, metadata: &Metadata) {
    put_bytes(out, &metadata.encode());
}

pub(crate) fn take_metadata(reader: &mut Reader) -> Result<Arc<Metadata>, DecodeError> {
    Metadata::decode(get_bytes(&mut reader.0)?).map(Arc::new)
}

/// A fingerprint of a layout.
pub(super) fn fingerprint(layout: &Layout) -> u64 {
    let mut bytes = BytesMut::new();
    put_layout(&mut bytes, layout);
    xxh3_64(&bytes)
}

/// The number of partitions of the keyspace `default`.
pub(super) fn partitions(layout: &Layout) -> u16 {
    u16::try_from(layout.partitions(KeyspaceId::DEFAULT).count()).unwrap_or(u16::MAX)
}

/// The replication factor of a layout.
pub(super) fn replication(layout: &Layout) -> u8 {
    let first = layout.replicas(PartitionId { placement: 0, number: 0 });
    u8::try_from(first.len()).unwrap_or(u8::MAX)
}
