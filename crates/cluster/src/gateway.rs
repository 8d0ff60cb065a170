//! Gateways: nodes that keep no copies. A gateway has no part in the bootstrap, in the gossip or in any
//! majority. It *visits* the members of a cluster, and whoever serves gives it a *pass*: the layout,
//! and names for its writes. Both tell each other how they are as long as they are connected.
//!
//! **Invariant:** nothing a gateway knows outlives its process, so it may come back blank, elsewhere
//! and as often as it likes. What must be unique in the cluster it borrows from a member: names for
//! writes. It stamps no versions.

use std::collections::BTreeSet;

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_core::{Layout, NodeId, RequestIdRange, Writer};

use crate::bootstrap::{BootstrapRecord, Refusal, RefusalKind};
use crate::codec::{DecodeError, Reader, put_list, put_node, put_optional, put_text};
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

/// What a gateway says when it introduces itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The name of the cluster it looks for.
    pub cluster: String,
    /// The id it has drawn.
    pub gateway: NodeId,
    /// A random number, new at every start.
    pub nonce: u64,
    /// It has no names for writes yet.
    pub nameless: bool,
}

/// What a member that serves answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pass {
    /// The member.
    pub node: NodeId,
    /// The random number of its process.
    pub nonce: u64,
    /// The cluster, with who holds what.
    pub bootstrapped: BootstrapRecord,
    /// Names for writes, if the gateway has none.
    pub names: Option<RequestIdRange>,
}

/// What a gateway knows of its cluster. One that was wiped and bootstrapped anew is another cluster, even
/// with the same layout: its nodes may lend the same names again.
#[derive(Clone, Debug)]
pub struct Gateway {
    visit: Registration,
    /// How many nodes its list of peers names.
    listed: usize,
    admitted: Option<(BootstrapRecord, RequestIdRange)>,
    connected: BTreeSet<NodeId>,
    /// The last pass was one of another cluster.
    foreign: bool,
}

impl Gateway {
    /// A gateway that has met nobody. `listed` is how many nodes its list of peers names.
    #[must_use]
    pub fn new(cluster: String, gateway: NodeId, nonce: u64, listed: usize) -> Gateway {
        let visit = Registration { cluster, gateway, nonce, nameless: true };
        Gateway { visit, listed, admitted: None, connected: BTreeSet::new(), foreign: false }
    }

    /// What it says to the members.
    #[must_use]
    pub const fn visit(&self) -> &Registration {
        &self.visit
    }

    /// Takes the pass of a member.
    ///
    /// # Errors
    /// [`Refusal`]: the member belongs to another cluster than the first one did, or the list of peers
    /// lacks some.
    pub fn receive(&mut self, pass: &Pass) -> Result<(), Refusal> {
        let refuse = |kind, reason| Err(Refusal { kind, reason });
        let (node, nodes) = (pass.node, pass.bootstrapped.layout.nodes().len());
        if self.listed < nodes {
            let listed = self.listed;
            let reason =
                format!("the list of peers names {listed} of the {nodes} nodes of the cluster");
            return refuse(RefusalKind::OtherPeers, reason);
        }
        let theirs = &pass.bootstrapped;
        let differs =
            |ours: &BootstrapRecord| ours.layout != theirs.layout || !ours.is_the_birth_of(theirs);
        self.foreign = self.admitted.as_ref().is_some_and(|(ours, _)| differs(ours));
        match (&self.admitted, pass.names) {
            _ if self.foreign => {
                let reason =
                    format!("node {node} belongs to another cluster than the nodes before");
                return refuse(RefusalKind::OtherCluster, reason);
            }
            (None, Some(names)) => {
                self.admitted = Some((theirs.clone(), names));
                self.visit.nameless = false;
            }
            // Without names it is no use; the next visit asks for them.
            (Some(_), _) | (None, None) => {}
        }
        Ok(())
    }

    /// There is a connection with a member.
    pub fn connected(&mut self, node: NodeId) {
        self.connected.insert(node);
    }

    /// It is lost.
    pub fn disconnected(&mut self, node: NodeId) {
        self.connected.remove(&node);
    }

    /// Whether the cluster it serves is gone and another one has its place: only a new start helps.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.foreign && self.connected.is_empty()
    }

    /// The layout and the names for writes, once a member has given them.
    #[must_use]
    pub fn admitted(&self) -> Option<(&Layout, RequestIdRange)> {
        self.admitted.as_ref().map(|(bootstrapped, names)| (&bootstrapped.layout, *names))
    }
}

/// What a gateway and a member tell each other of themselves, again and again: a sign of life.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterReport {
    /// How the sender is.
    pub pulse: HealthReport,
    /// The nodes that are down, as far as it knows.
    pub down: Vec<NodeId>,
}

/// The version of its format.
const FORMAT: u8 = 2;

impl ClusterReport {
    /// Its bytes.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(FORMAT);
        self.pulse.put(&mut out);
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
        let pulse = HealthReport::take(&mut reader)?;
        let down = reader.list(Reader::node)?;
        reader.end()?;
        Ok(ClusterReport { pulse, down })
    }
}

impl Registration {
    pub(crate) fn put(&self, out: &mut BytesMut) {
        put_text(out, &self.cluster);
        put_node(out, self.gateway);
        out.put_u64_le(self.nonce);
        out.put_u8(u8::from(self.nameless));
    }

    pub(crate) fn take(reader: &mut Reader) -> Result<Registration, DecodeError> {
        Ok(Registration {
            cluster: reader.text()?,
            gateway: reader.node()?,
            nonce: reader.u64()?,
            nameless: reader.flag()?,
        })
    }
}

impl Pass {
    pub(crate) fn put(&self, out: &mut BytesMut) {
        put_node(out, self.node);
        out.put_u64_le(self.nonce);
        self.bootstrapped.put(out);
        put_optional(out, self.names.as_ref(), |out, names| {
            out.put_u32_le(names.session.0);
            out.put_u64_le(names.first);
        });
    }

    pub(crate) fn take(reader: &mut Reader) -> Result<Pass, DecodeError> {
        let names = |reader: &mut Reader| {
            Ok(RequestIdRange { session: Writer(reader.u32()?), first: reader.u64()? })
        };
        Ok(Pass {
            node: reader.node()?,
            nonce: reader.u64()?,
            bootstrapped: BootstrapRecord::take(reader)?,
            names: reader.optional(names)?,
        })
    }
}

#[cfg(test)]
mod tests;
