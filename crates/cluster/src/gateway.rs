//! Gateways: nodes without replicas. A gateway takes no part in bootstrap, gossip or any quorum. It
//! registers with the members, and each one that serves replies with the metadata.
//! Both sides exchange health reports while they are connected.
//!
//! **Invariant:** a gateway has no durable state, so it may restart blank, anywhere and any number
//! of times. It assigns no versions.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_control::Metadata;
use kvorum_core::codec::{DecodeError, Reader, put_list, put_node, put_text};
use kvorum_core::{Layout, NodeId};

use crate::bootstrap::{BootstrapRecord, Refusal, RefusalKind, put_metadata, take_metadata};
use crate::membership::HealthReport;

/// The ids of gateways are drawn from here on. They tell connections apart and nothing else.
const FIRST_ID: u32 = 1 << 19;

/// The id of a gateway that has drawn this number. Another one may have drawn the same: the members
/// take the first.
#[must_use]
pub const fn id_of(drawn: u64) -> NodeId {
    // The upper half of all ids, so this is one.
    match NodeId::new(FIRST_ID | (drawn % FIRST_ID as u64) as u32) {
        Some(id) => id,
        None => NodeId::FIRST,
    }
}

/// A gateway's registration request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The name of the cluster it looks for.
    pub cluster: String,
    /// The id it has drawn.
    pub gateway: NodeId,
    /// A random number, new at every start.
    pub nonce: u64,
}

/// A serving member's reply to a registration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admission {
    /// The member.
    pub node: NodeId,
    /// The random number of its process.
    pub nonce: u64,
    /// Identifies the cluster.
    pub bootstrapped: BootstrapRecord,
    /// The member's copy of the metadata.
    pub metadata: Arc<Metadata>,
}

/// A gateway's view of its cluster. A cluster that was wiped and bootstrapped again is a different
/// one, even with the same layout.
#[derive(Clone, Debug)]
pub struct Gateway {
    registration: Registration,
    metadata: Option<Arc<Metadata>>,
    admitted: Option<BootstrapRecord>,
    connected: BTreeSet<NodeId>,
    /// The last pass was one of another cluster.
    foreign: bool,
}

impl Gateway {
    /// A gateway that has met nobody.
    #[must_use]
    pub fn new(cluster: String, gateway: NodeId, nonce: u64) -> Gateway {
        let registration = Registration { cluster, gateway, nonce };
        Gateway {
            registration,
            metadata: None,
            admitted: None,
            connected: BTreeSet::new(),
            foreign: false,
        }
    }

    /// The request to send to the members.
    #[must_use]
    pub const fn registration(&self) -> &Registration {
        &self.registration
    }

    /// Takes the pass of a member.
    ///
    /// # Errors
    /// [`Refusal`]: the member belongs to another cluster than the first one did, or is outdated.
    pub fn receive(&mut self, admission: &Admission) -> Result<(), Refusal> {
        let refuse = |kind, reason| Err(Refusal { kind, reason });
        let node = admission.node;
        let theirs = &admission.bootstrapped;
        let differs = |ours: &BootstrapRecord| {
            ours.layout != theirs.layout || !ours.is_the_bootstrap_of(theirs)
        };
        let has_diverged = |ours: &Metadata| {
            ours.epoch() == admission.metadata.epoch()
                && ours.recovery_id() != admission.metadata.recovery_id()
        };
        self.foreign = self.admitted.as_ref().is_some_and(differs)
            || self.metadata.as_deref().is_some_and(has_diverged);
        if self.foreign {
            let reason = format!("node {node} belongs to another cluster than the nodes before");
            return refuse(RefusalKind::OtherCluster, reason);
        }
        self.admitted.get_or_insert_with(|| theirs.clone());
        self.adopt(&admission.metadata);
        let outdated = |ours: &Metadata| {
            admission.metadata.epoch() < ours.epoch() || !ours.layout.nodes().contains(&node)
        };
        if self.metadata.as_deref().is_some_and(outdated) {
            return refuse(
                RefusalKind::Behind,
                format!("node {node} was removed, or has missed a recovery"),
            );
        }
        Ok(())
    }

    /// Follows metadata if it is newer.
    pub fn adopt(&mut self, metadata: &Arc<Metadata>) {
        if self.metadata.as_ref().is_none_or(|ours| ours.version() < metadata.version()) {
            self.metadata = Some(Arc::clone(metadata));
        }
    }

    /// The newest metadata known.
    #[must_use]
    pub const fn metadata(&self) -> Option<&Arc<Metadata>> {
        self.metadata.as_ref()
    }

    /// There is a connection with a member.
    pub fn connected(&mut self, node: NodeId) {
        self.connected.insert(node);
    }

    /// It is lost.
    pub fn disconnected(&mut self, node: NodeId) {
        self.connected.remove(&node);
    }

    /// Whether its cluster was replaced by another one, which requires a restart.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.foreign && self.connected.is_empty()
    }

    /// The bootstrap layout, once a member has admitted it.
    #[must_use]
    pub fn admitted(&self) -> Option<&Layout> {
        self.admitted.as_ref().map(|bootstrapped| &bootstrapped.layout)
    }
}

/// The periodic health report between a gateway and a member, which doubles as a heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterReport {
    /// How the sender is.
    pub health: HealthReport,
    /// The nodes that are down, as far as it knows.
    pub down: Vec<NodeId>,
}

/// The version of its format.
const FORMAT: u8 = 3;

impl ClusterReport {
    /// Its bytes.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(FORMAT);
        self.health.put(&mut out);
        put_list(&mut out, &self.down, |out, node| put_node(out, *node));
        out.freeze()
    }

    /// Reads [`ClusterReport::encode`].
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are something else.
    pub fn decode(bytes: Bytes) -> Result<ClusterReport, DecodeError> {
        let mut reader = Reader(bytes);
        if reader.u8()? != FORMAT {
            return Err(DecodeError("unknown format version"));
        }
        let health = HealthReport::take(&mut reader)?;
        let down = reader.list(Reader::node)?;
        reader.end()?;
        Ok(ClusterReport { health, down })
    }
}

impl Registration {
    pub(crate) fn put(&self, out: &mut BytesMut) {
        put_text(out, &self.cluster);
        put_node(out, self.gateway);
        out.put_u64_le(self.nonce);
    }

    pub(crate) fn take(reader: &mut Reader) -> Result<Registration, DecodeError> {
        Ok(Registration { cluster: reader.text()?, gateway: reader.node()?, nonce: reader.u64()? })
    }
}

impl Admission {
    pub(crate) fn put(&self, out: &mut BytesMut) {
        put_node(out, self.node);
        out.put_u64_le(self.nonce);
        self.bootstrapped.put(out);
        put_metadata(out, &self.metadata);
    }

    pub(crate) fn take(reader: &mut Reader) -> Result<Admission, DecodeError> {
        Ok(Admission {
            node: reader.node()?,
            nonce: reader.u64()?,
            bootstrapped: BootstrapRecord::take(reader)?,
            metadata: take_metadata(reader)?,
        })
    }
}

#[cfg(test)]
mod tests;
