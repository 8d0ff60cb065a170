//! The messages of the Hello exchange and their wire format.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_control::Metadata;
use kvorum_core::codec::{DecodeError, Reader, put_list, put_node, put_optional, put_text};
use kvorum_core::{Hlc, Lsn, NodeId};

use super::join::{JoinRequest, JoinResponse};
use super::membership::{BootstrapRecord, put_metadata, take_metadata};
use crate::gateway::{Admission, Registration};

/// The version of introductions and frames; nodes of another one are refused.
pub const PROTOCOL: u16 = kvorum_core::format::PEER_PROTOCOL;

/// The identity and durable LSN of a node's log. A node that restarts below its watermark has lost
/// data that it may have acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Watermark {
    /// Identifies the log; new when a disk is blank or its log was corrupted.
    pub log_id: u128,
    /// Identifies the process: random, new at every start.
    pub nonce: u64,
    /// The start number of the log in that process.
    pub start: u32,
    /// The log was durable up to here.
    pub durable: Lsn,
}

/// A data loss that a finished or running rebuild covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settled {
    /// The log that lost something, or was lost.
    pub log_id: u128,
    /// The process in which it was last known to be whole.
    pub nonce: u64,
}

/// A node's bootstrap state, addressed to one peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The name of its cluster.
    pub cluster: String,
    /// Its id.
    pub node: NodeId,
    /// Which log it has, and how far that is durable now.
    pub mark: Watermark,
    /// How far its log was durable when this process began; zero in a
    /// [provisional](super::Bootstrap::is_provisional) Hello.
    pub recovered: Lsn,
    /// The reading of its hybrid clock.
    pub clock: Hlc,
    /// The fingerprint of its list of peers.
    pub peers: u64,
    /// The replication factor it has, or would found a cluster with.
    pub replication: u8,
    /// The number of partitions of `default` in that cluster.
    pub partitions: u16,
    /// The fingerprint of the layout it has, or would found a cluster with.
    pub layout: u64,
    /// The cluster it belongs to, durably.
    pub bootstrapped: Option<BootstrapRecord>,
    /// Its data is incomplete; it is copying it from the others.
    pub rebuilding: bool,
    /// The losses a rebuild has made, or is making, good.
    pub settled: Vec<Settled>,
    /// The sender's watermark for the receiver.
    pub known: Option<Watermark>,
    /// Its watermark for the receiver's last process that was rebuilding, if that ran later.
    pub interim: Option<Watermark>,
    /// The node that it expects at the receiver's address, which another one may have taken over.
    pub to: Option<NodeId>,
    /// The version of its metadata; zero without any.
    pub version: u64,
    /// The recovery epoch of that version.
    pub epoch: u64,
    /// Its [recovery id](Metadata::recovery_id), if it was recovered.
    pub recovery_id: Option<u64>,
    /// That metadata. A driver may omit it, and fetch it after [`RefusalKind::Behind`].
    pub metadata: Option<Arc<Metadata>>,
}

/// The rejection of a peer, with its reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Refusal {
    /// The kind of reason.
    pub kind: RefusalKind,
    /// The reason, as one sentence for an operator.
    pub reason: String,
}

/// Kinds of reasons to refuse a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalKind {
    /// It belongs to another cluster.
    OtherCluster,
    /// It has another list of peers.
    OtherPeers,
    /// It would found the cluster with other settings.
    OtherSettings,
    /// Its id is not in the list of peers, or its data belongs to another id.
    OtherNode,
    /// It speaks another version of the protocol.
    OtherProtocol,
    /// Another process runs under its id.
    Duplicate,
    /// Another process seems to run under its id, or did until a moment ago.
    Busy,
    /// It is the node that refuses.
    Myself,
    /// It is a gateway, which belongs in no list of peers.
    Gateway,
    /// It was removed, or left out of a recovery. It must stop even if it serves.
    Removed,
    /// The node that refuses needs newer metadata first.
    Behind,
    /// Its release does not support the cluster's feature level.
    OtherRelease,
}

impl Refusal {
    /// The refusal of a data directory whose bootstrap records cannot be decoded.
    #[must_use]
    pub fn unreadable(error: DecodeError) -> Refusal {
        let reason = format!("cannot read the membership record in the data directory: {error}");
        Refusal { kind: RefusalKind::OtherCluster, reason }
    }
}

impl RefusalKind {
    /// Whether trying again is useless until an operator changes something: a process that is not
    /// serving yet ends with exit code 78.
    #[must_use]
    pub const fn is_fatal(self) -> bool {
        match self {
            RefusalKind::OtherCluster
            | RefusalKind::OtherPeers
            | RefusalKind::OtherSettings
            | RefusalKind::OtherNode
            | RefusalKind::Duplicate
            | RefusalKind::Removed
            | RefusalKind::OtherRelease => true,
            RefusalKind::OtherProtocol
            | RefusalKind::Busy
            | RefusalKind::Myself
            | RefusalKind::Gateway
            | RefusalKind::Behind => false,
        }
    }

    const ALL: [RefusalKind; 12] = [
        RefusalKind::OtherCluster,
        RefusalKind::OtherPeers,
        RefusalKind::OtherSettings,
        RefusalKind::OtherNode,
        RefusalKind::OtherProtocol,
        RefusalKind::Duplicate,
        RefusalKind::Busy,
        RefusalKind::Myself,
        RefusalKind::Gateway,
        RefusalKind::Removed,
        RefusalKind::Behind,
        RefusalKind::OtherRelease,
    ];
}

/// A node's identity: enough to resolve the ids of a peer list that has none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Name {
    /// The name of its cluster.
    pub cluster: String,
    /// Its id.
    pub node: NodeId,
    /// A random number, new at every start.
    pub nonce: u64,
}

/// A message of the Hello exchange. A request is a name or a hello; the response is the same or a
/// refusal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Greeting {
    /// The identity of a node that does not know all its peers' ids yet.
    Name(Name),
    /// The bootstrap state of a node.
    Hello(Box<Hello>),
    /// A node will not work with this one.
    Refused(Refusal),
    /// A gateway asks for admission.
    Registration(Registration),
    /// A member admits it.
    Admission(Box<Admission>),
    /// A node asks to join.
    Join(Box<JoinRequest>),
    /// A member accepts it.
    Joined(JoinResponse),
}

/// A greeting could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HelloError {
    /// The sender speaks another version of the protocol.
    #[error("the other node speaks version {0} of the protocol, this one version {PROTOCOL}")]
    Protocol(u16),
    /// The bytes make no sense.
    #[error(transparent)]
    Malformed(#[from] DecodeError),
}

impl From<HelloError> for Refusal {
    fn from(error: HelloError) -> Refusal {
        Refusal { kind: RefusalKind::OtherProtocol, reason: error.to_string() }
    }
}

impl Hello {
    fn put(&self, out: &mut BytesMut) {
        put_text(out, &self.cluster);
        put_node(out, self.node);
        put_watermark(out, &self.mark);
        out.put_u64_le(self.recovered.0);
        out.put_u64_le(self.clock.0);
        out.put_u64_le(self.peers);
        out.put_u8(self.replication);
        out.put_u16_le(self.partitions);
        out.put_u64_le(self.layout);
        put_optional(out, self.bootstrapped.as_ref(), |out, bootstrapped| bootstrapped.put(out));
        out.put_u8(u8::from(self.rebuilding));
        put_settled(out, &self.settled);
        put_optional(out, self.known.as_ref(), put_watermark);
        put_optional(out, self.to, put_node);
        out.put_u64_le(self.version);
        out.put_u64_le(self.epoch);
        put_optional(out, self.metadata.as_deref(), put_metadata);
        // These two are left out while both are absent.
        if self.interim.is_some() || self.recovery_id.is_some() {
            put_optional(out, self.interim.as_ref(), put_watermark);
            put_optional(out, self.recovery_id, BufMut::put_u64_le);
        }
    }

    fn take(reader: &mut Reader) -> Result<Hello, DecodeError> {
        Ok(Hello {
            cluster: reader.text()?,
            node: reader.node()?,
            mark: take_watermark(reader)?,
            recovered: Lsn(reader.u64()?),
            clock: Hlc(reader.u64()?),
            peers: reader.u64()?,
            replication: reader.u8()?,
            partitions: reader.u16()?,
            layout: reader.u64()?,
            bootstrapped: reader.optional(BootstrapRecord::take)?,
            rebuilding: reader.flag()?,
            settled: take_settled(reader)?,
            known: reader.optional(take_watermark)?,
            to: reader.optional(Reader::node)?,
            version: reader.u64()?,
            epoch: reader.u64()?,
            metadata: reader.optional(take_metadata)?,
            interim: if reader.0.is_empty() { None } else { reader.optional(take_watermark)? },
            recovery_id: if reader.0.is_empty() { None } else { reader.optional(Reader::u64)? },
        })
    }
}

impl Greeting {
    /// The bytes of the greeting.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u16_le(PROTOCOL);
        match self {
            Greeting::Name(name) => {
                out.put_u8(0);
                put_text(&mut out, &name.cluster);
                put_node(&mut out, name.node);
                out.put_u64_le(name.nonce);
            }
            Greeting::Hello(hello) => {
                out.put_u8(1);
                hello.put(&mut out);
            }
            Greeting::Refused(refusal) => {
                out.put_u8(2);
                let kind = RefusalKind::ALL.iter().position(|kind| *kind == refusal.kind);
                out.put_u8(u8::try_from(kind.unwrap_or_default()).unwrap_or_default());
                put_text(&mut out, &refusal.reason);
            }
            Greeting::Registration(registration) => {
                out.put_u8(3);
                registration.put(&mut out);
            }
            Greeting::Admission(admission) => {
                out.put_u8(4);
                admission.put(&mut out);
            }
            Greeting::Join(request) => {
                out.put_u8(5);
                request.put(&mut out);
            }
            Greeting::Joined(response) => {
                out.put_u8(6);
                response.put(&mut out);
            }
        }
        out.freeze()
    }

    /// Reads [`Greeting::encode`].
    ///
    /// # Errors
    /// [`HelloError`] if the bytes are not a greeting of this version of the protocol.
    pub fn decode(bytes: Bytes) -> Result<Greeting, HelloError> {
        let mut reader = Reader(bytes);
        let protocol = reader.u16()?;
        if protocol != PROTOCOL {
            return Err(HelloError::Protocol(protocol));
        }
        let greeting = match reader.u8()? {
            0 => Greeting::Name(Name {
                cluster: reader.text()?,
                node: reader.node()?,
                nonce: reader.u64()?,
            }),
            1 => Greeting::Hello(Box::new(Hello::take(&mut reader)?)),
            2 => {
                let kind = RefusalKind::ALL.get(usize::from(reader.u8()?)).copied();
                let kind = kind.ok_or(DecodeError("unknown kind of refusal"))?;
                Greeting::Refused(Refusal { kind, reason: reader.text()? })
            }
            3 => Greeting::Registration(Registration::take(&mut reader)?),
            4 => Greeting::Admission(Box::new(Admission::take(&mut reader)?)),
            5 => Greeting::Join(Box::new(JoinRequest::take(&mut reader)?)),
            6 => Greeting::Joined(JoinResponse::take(&mut reader)?),
            _ => return Err(DecodeError("unknown kind of greeting").into()),
        };
        reader.end()?;
        Ok(greeting)
    }
}

pub(super) fn put_watermark(out: &mut BytesMut, mark: &Watermark) {
    out.put_u128_le(mark.log_id);
    out.put_u64_le(mark.nonce);
    out.put_u32_le(mark.start);
    out.put_u64_le(mark.durable.0);
}

pub(super) fn take_watermark(reader: &mut Reader) -> Result<Watermark, DecodeError> {
    Ok(Watermark {
        log_id: reader.u128()?,
        nonce: reader.u64()?,
        start: reader.u32()?,
        durable: Lsn(reader.u64()?),
    })
}

pub(super) fn put_settled(out: &mut BytesMut, settled: &[Settled]) {
    put_list(out, settled, |out, settled| {
        out.put_u128_le(settled.log_id);
        out.put_u64_le(settled.nonce);
    });
}

pub(super) fn take_settled(reader: &mut Reader) -> Result<Vec<Settled>, DecodeError> {
    reader.list(|reader| Ok(Settled { log_id: reader.u128()?, nonce: reader.u64()? }))
}
