//! The messages by which a node joins a running cluster.
//!
//! A join only obtains an id and the metadata. The node then becomes a member through the Hello
//! exchange, like any blank node. Its log id identifies a repeated request, so it stores nothing before.

use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use kvorum_control::Metadata;
use kvorum_core::NodeId;
use kvorum_core::codec::{DecodeError, Reader, put_flag, put_node, put_optional, put_text};

use super::membership::{BootstrapRecord, put_metadata, take_metadata};

/// A request to join. The address and feature levels travel in the enclosing announcement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinRequest {
    /// The name of the cluster.
    pub cluster: String,
    /// The id that the node asks for; the next free one if absent.
    pub node: Option<NodeId>,
    /// Its name; empty if that follows from its id.
    pub name: String,
    /// A random number, new at every start.
    pub nonce: u64,
    /// The id of its log.
    pub log_id: u128,
    /// Its failure domain.
    pub zone: String,
    /// Its relative share of the replicas.
    pub weight: u32,
    /// Whether it requires its clients to authenticate.
    pub requires_auth: bool,
    /// Its segment size, which limits the commits that it can store.
    pub segment_bytes: u64,
    /// The cluster that it already belongs to. The request then only checks that this is the same.
    pub bootstrapped: Option<BootstrapRecord>,
}

/// The acceptance of a [`JoinRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinResponse {
    /// The member that answers.
    pub seed: NodeId,
    /// The id of the node that joins.
    pub node: NodeId,
    /// Metadata in which it is a member.
    pub metadata: Arc<Metadata>,
    /// Consequences and advice, to append to its log line.
    pub notes: String,
}

impl JoinRequest {
    pub(super) fn put(&self, out: &mut BytesMut) {
        put_text(out, &self.cluster);
        put_optional(out, self.node, put_node);
        put_text(out, &self.name);
        out.put_u64_le(self.nonce);
        out.put_u128_le(self.log_id);
        put_text(out, &self.zone);
        out.put_u32_le(self.weight);
        put_flag(out, self.requires_auth);
        out.put_u64_le(self.segment_bytes);
        put_optional(out, self.bootstrapped.as_ref(), |out, record| record.put(out));
    }

    pub(super) fn take(reader: &mut Reader) -> Result<JoinRequest, DecodeError> {
        Ok(JoinRequest {
            cluster: reader.text()?,
            node: reader.optional(Reader::node)?,
            name: label(reader)?,
            nonce: reader.u64()?,
            log_id: reader.u128()?,
            zone: label(reader)?,
            weight: reader.u32()?,
            requires_auth: reader.flag()?,
            segment_bytes: reader.u64()?,
            bootstrapped: reader.optional(BootstrapRecord::take)?,
        })
    }
}

impl JoinResponse {
    pub(super) fn put(&self, out: &mut BytesMut) {
        put_node(out, self.seed);
        put_node(out, self.node);
        put_metadata(out, &self.metadata);
        put_text(out, &self.notes);
    }

    pub(super) fn take(reader: &mut Reader) -> Result<JoinResponse, DecodeError> {
        Ok(JoinResponse {
            seed: reader.node()?,
            node: reader.node()?,
            metadata: take_metadata(reader)?,
            notes: reader.text()?,
        })
    }
}

/// Names and zones end up in logs and terminals.
fn label(reader: &mut Reader) -> Result<String, DecodeError> {
    let text = reader.text()?;
    let valid = text.len() <= 63 && text.bytes().all(|byte| byte.is_ascii_graphic());
    valid.then_some(text).ok_or(DecodeError("a name has at most 63 visible ASCII characters"))
}
