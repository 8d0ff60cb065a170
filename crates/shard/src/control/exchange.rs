//! Spreads metadata and node reports over the peer links.
//!
//! A node announces its metadata version, and one that is behind pulls from a single peer. So the
//! metadata also reaches nodes without a link to a voter, and crosses the network once per node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_control::{ClusterView, Metadata, NodeReport};
use kvorum_core::{Mono, NodeId, PartitionId};

use super::copy::LocalCopy;
use crate::Out;
use crate::links::Links;
use crate::wire::{ControlMessage, Envelope};

/// How long a pull may take before another peer is asked.
const PULL_TIMEOUT: Duration = Duration::from_millis(400);
/// In a larger cluster only the metadata voters get every report at once.
const SMALL_CLUSTER: usize = 9;
/// How often the other nodes get one.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How often version and report are repeated, in case a frame was lost.
const REFRESH_INTERVAL: Duration = Duration::from_secs(6);

#[derive(Debug, Default)]
pub(super) struct Exchange {
    peers: BTreeMap<NodeId, Peer>,
    view: ClusterView,
    changed: bool,
    /// The sequence number and encoding of this node's report.
    report: (u64, Bytes),
    /// The timeout of the pull in flight.
    pull: Option<Mono>,
    refresh: Mono,
}

/// The state of one connection.
#[derive(Debug, Default)]
struct Peer {
    version: Option<u64>,
    announced: u64,
    wants_metadata: bool,
    pulled: Mono,
    received_report: u64,
    sent_report: u64,
    next_report: Mono,
}

impl Exchange {
    pub(super) const fn view(&self) -> &ClusterView {
        &self.view
    }

    pub(super) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.changed)
    }

    /// The version that a connected peer has announced.
    pub(super) fn version_of(&self, node: NodeId) -> Option<u64> {
        self.peers.get(&node)?.version
    }

    /// The oldest version that a connected peer runs.
    pub(super) fn oldest_version(&self) -> u64 {
        self.peers.values().filter_map(|peer| peer.version).min().unwrap_or(u64::MAX)
    }

    pub(super) fn on_link(&mut self, node: NodeId, up: bool) {
        self.changed |= self.view.reports.remove(&node).is_some();
        if up {
            self.peers.insert(node, Peer::default());
        } else {
            self.peers.remove(&node);
        }
    }

    pub(super) fn on_metadata(&mut self, metadata: &Metadata) {
        self.view.reports.retain(|node, _| metadata.layout.nodes().binary_search(node).is_ok());
        self.changed = true;
    }

    pub(super) fn on_message(
        &mut self,
        from: NodeId,
        message: ControlMessage,
        copy: &mut LocalCopy,
    ) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        match message {
            ControlMessage::Version(version) => peer.version = Some(version),
            ControlMessage::Pull => peer.wants_metadata = true,
            ControlMessage::Metadata(body) => {
                if let Ok(metadata) = Metadata::decode(body) {
                    self.pull = None;
                    copy.offer(Arc::new(metadata));
                }
            }
            // A large report travels in the bulk class, and may be overtaken.
            ControlMessage::Report(seq, body) => {
                if seq > peer.received_report
                    && let Ok(report) = NodeReport::decode(body)
                {
                    (peer.received_report, self.changed) = (seq, true);
                    self.view.reports.insert(from, Arc::new(report));
                }
            }
        }
    }

    pub(super) fn publish(&mut self, me: NodeId, report: Arc<NodeReport>) {
        (self.report, self.changed) = ((self.report.0 + 1, report.encode()), true);
        self.view.reports.insert(me, report);
    }

    /// Sends what is due. A peer without room gets the latest state later, so nothing queues up.
    pub(super) fn send(
        &mut self,
        copy: &LocalCopy,
        now: Mono,
        links: &mut Links,
        out: &mut Vec<Out>,
    ) {
        let metadata = copy.running();
        let source = self.pull_source(copy, now);
        let version = metadata.version();
        let layout = &metadata.layout;
        let mut encoded = None;
        let refresh = self.refresh <= now;
        if refresh {
            self.refresh = now + REFRESH_INTERVAL;
        }
        for (&node, peer) in &mut self.peers {
            if !links.takes_small_messages(node) {
                continue;
            }
            let choked = links.is_choked(node);
            let mut send = |message| links.push(node, &Envelope::Control(message), out);
            if std::mem::replace(&mut peer.announced, version) != version || refresh {
                send(ControlMessage::Version(version));
            }
            if source == Some(node) {
                send(ControlMessage::Pull);
            }
            if choked || copy.is_gateway() {
                continue;
            }
            if std::mem::take(&mut peer.wants_metadata) {
                send(ControlMessage::Metadata(
                    encoded.get_or_insert_with(|| metadata.encode()).clone(),
                ));
            }
            let due = layout.nodes().len() <= SMALL_CLUSTER
                || peer.next_report <= now
                || layout.assignment(PartitionId::METADATA).is_some_and(|one| one.is_on(node));
            let (seq, report) = &self.report;
            if due && (peer.sent_report < *seq || refresh && *seq > 0) {
                (peer.sent_report, peer.next_report) = (*seq, now + REPORT_INTERVAL);
                send(ControlMessage::Report(*seq, report.clone()));
            }
        }
    }

    /// Starts a pull from the member that is ahead and was asked least recently.
    fn pull_source(&mut self, copy: &LocalCopy, now: Mono) -> Option<NodeId> {
        if self.pull.is_some_and(|timeout| now < timeout) {
            return None;
        }
        let version = copy.newest().version();
        let members = copy.running().layout.nodes();
        let ahead = self.peers.iter_mut().filter(|(node, peer)| {
            peer.version > Some(version) && members.binary_search(node).is_ok()
        });
        let (node, peer) = ahead.min_by_key(|(_, peer)| peer.pulled)?;
        (peer.pulled, self.pull) = (now, Some(now + PULL_TIMEOUT));
        Some(*node)
    }
}
