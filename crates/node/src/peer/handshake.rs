//! The handshake frame, which identifies both ends of a stream.

use kvorum_core::NodeId;
use kvorum_proto::kvorum::peer::v1 as proto;
use kvorum_shard::Class;

use crate::options::Options;

/// The version of the stream protocol.
const PROTOCOL: u32 = kvorum_core::format::PEER_PROTOCOL as u32;

/// The identity of this process in handshakes.
#[derive(Clone, Debug)]
pub(crate) struct LocalNode {
    /// The name of the cluster.
    pub(crate) cluster: String,
    /// This node.
    pub(crate) me: NodeId,
    /// Drawn at random at the start of the process.
    pub(crate) process: u64,
    /// It is a gateway.
    pub(crate) gateway: bool,
    /// The lowest and highest feature level of its release.
    pub(crate) feature_levels: (u16, u16),
}

/// A handshake that was checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Handshake {
    /// The speaker.
    pub(crate) from: NodeId,
    /// Which stream of the connection this is.
    pub(crate) class: Class,
    /// Tells two processes of one id apart.
    pub(crate) process: u64,
    /// Joins the streams of one connection.
    pub(crate) connection: u64,
}

impl LocalNode {
    /// The process `process` of the node with these options.
    pub(crate) fn of(options: &Options, process: u64) -> LocalNode {
        let Options { cluster, id, gateway, .. } = options;
        LocalNode {
            cluster: cluster.clone(),
            me: *id,
            process,
            gateway: *gateway,
            feature_levels: options.feature_levels,
        }
    }

    /// Whether this node dials another one: the lower id does, and a gateway always.
    pub(crate) fn dials(&self, peer: NodeId) -> bool {
        self.gateway || self.me < peer
    }

    /// This node's handshake for a stream.
    pub(crate) fn speak(&self, to: NodeId, class: Class, connection: u64) -> proto::Handshake {
        proto::Handshake {
            protocol: PROTOCOL,
            feature_levels: Some(encode_levels(self.feature_levels)),
            cluster: self.cluster.clone(),
            from: self.me.get(),
            to: to.get(),
            class: match class {
                Class::Data => proto::Class::Data.into(),
                Class::Bulk => proto::Class::Bulk.into(),
            },
            process: self.process,
            connection,
        }
    }

    /// Checks what the other side said first.
    ///
    /// # Errors
    /// Why the stream is refused, in words for both sides' logs.
    pub(crate) fn check(&self, said: &proto::Handshake) -> Result<Handshake, String> {
        let them = said.from;
        if said.protocol != PROTOCOL {
            let theirs = said.protocol;
            return Err(format!("node {them} speaks peer protocol {theirs}, this node {PROTOCOL}"));
        }
        let (lowest, highest) = decode_levels(said.feature_levels);
        let ours = self.feature_levels;
        if highest < ours.0 || ours.1 < lowest {
            return Err(format!(
                "node {them} supports feature levels {lowest} to {highest}, this node {} to {}",
                ours.0, ours.1
            ));
        }
        if said.cluster != self.cluster {
            let theirs = &said.cluster;
            let ours = &self.cluster;
            return Err(format!(
                "node {them} belongs to cluster {theirs:?}, this node to {ours:?}"
            ));
        }
        if said.to != self.me.get() {
            let to = said.to;
            let me = self.me;
            return Err(format!("node {them} wants to speak to node {to}; this is node {me}"));
        }
        let from = NodeId::new(them).filter(|id| *id != self.me);
        let from = from.ok_or_else(|| format!("{them} is not the id of another node"))?;
        let class = match said.class() {
            proto::Class::Data => Class::Data,
            proto::Class::Bulk => Class::Bulk,
            proto::Class::Unspecified => return Err("the stream has no class".to_owned()),
        };
        Ok(Handshake { from, class, process: said.process, connection: said.connection })
    }
}

pub(super) fn encode_levels((lowest, highest): (u16, u16)) -> proto::FeatureLevels {
    proto::FeatureLevels { lowest: lowest.into(), highest: highest.into() }
}

pub(super) fn decode_levels(levels: Option<proto::FeatureLevels>) -> (u16, u16) {
    let level = |level| u16::try_from(level).unwrap_or(u16::MAX);
    levels.map_or((0, 0), |levels| (level(levels.lowest), level(levels.highest)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(me: u32, cluster: &str) -> LocalNode {
        LocalNode {
            cluster: cluster.to_owned(),
            me: NodeId::new(me).unwrap(),
            process: u64::from(me),
            gateway: false,
            feature_levels: (1, 2),
        }
    }

    #[test]
    fn only_intended_compatible_node_accepts_handshake() {
        let one = node(1, "a");
        let two = node(2, "a");
        let said = one.speak(two.me, Class::Bulk, 42);
        let heard = two.check(&said).unwrap();
        assert_eq!(
            heard,
            Handshake { from: one.me, class: Class::Bulk, process: 1, connection: 42 }
        );
        assert!(node(3, "a").check(&said).unwrap_err().contains("this is node 3"));
        assert!(node(2, "b").check(&said).unwrap_err().contains("cluster"));
        for (feature_levels, overlaps) in [((2, 3), true), ((1, 1), true), ((3, 4), false)] {
            assert_eq!(LocalNode { feature_levels, ..two.clone() }.check(&said).is_ok(), overlaps);
        }
        let later = proto::Handshake { protocol: PROTOCOL + 1, ..said };
        assert!(two.check(&later).unwrap_err().contains(&format!("this node {PROTOCOL}")));
        let released = proto::Handshake { protocol: 2, ..later };
        assert!(two.check(&released).is_err(), "b5e232b cannot apply today's Raft entries");
    }
}
