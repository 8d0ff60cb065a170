//! The peers' last announced names and addresses, persisted so that the status can show them for a
//! node that is down.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_control::Metadata;
use kvorum_core::{NodeId, ReadError};
use kvorum_driver::local;
use kvorum_storage::Store;

use crate::announcement::Announcement;
use crate::options::{Advertised, PeerAddress};
use crate::peer::{decode_announcement, encode_announcement};

/// The names and addresses of other nodes.
#[derive(Debug, Default)]
pub(super) struct Addresses {
    known: BTreeMap<NodeId, (String, Advertised)>,
    /// Those that have changed since they were written.
    unwritten: BTreeSet<NodeId>,
    /// Those that were announced to this process.
    fresh: BTreeSet<NodeId>,
}

impl Addresses {
    /// Reads what is remembered of these nodes.
    ///
    /// # Errors
    /// A record is corrupted.
    pub(super) fn read(nodes: &[NodeId], store: &mut Store) -> Result<Addresses, ReadError> {
        let mut addresses = Addresses::default();
        for &id in nodes {
            let Some(record) = local::get(store, &key(id))? else { continue };
            match decode_announcement(record) {
                Ok(said) => drop(addresses.known.insert(id, (said.name, said.advertised))),
                Err(why) => tracing::warn!("the address of node {id} cannot be read: {why}"),
            }
        }
        Ok(addresses)
    }

    /// Notes what a node says of itself.
    pub(super) fn note(&mut self, id: NodeId, said: &Announcement) {
        self.fresh.insert(id);
        let new = (said.name.clone(), said.advertised.clone());
        if self.known.get(&id) != Some(&new) {
            self.known.insert(id, new);
            self.unwritten.insert(id);
        }
    }

    /// Notes what a node tells by gossip, which omits its start command, region, build and Sentinel port.
    pub(super) fn note_published(&mut self, id: NodeId, said: &Announcement) {
        let mut said = said.clone();
        if let Some((_, known)) = self.known.get(&id) {
            said.advertised.start_command.clone_from(&known.start_command);
            said.advertised.region.clone_from(&known.region);
            said.advertised.build.clone_from(&known.build);
            said.advertised.resp_sentinel_port = known.resp_sentinel_port;
        }
        self.note(id, &said);
    }

    /// Writes what has changed.
    pub(super) fn keep(&mut self, store: &mut Store) {
        while let Some(id) = self.unwritten.first().copied() {
            let Some((name, advertised)) = self.known.get(&id).cloned() else { return };
            // These are not part of the stored format; the next handshake tells them again.
            let advertised =
                Advertised { build: String::new(), resp_sentinel_port: 0, ..advertised };
            let said = Announcement { name, advertised, ..Announcement::default() };
            // If this turn's frame is full a later turn tries again.
            if local::put(store, &key(id), encode_announcement(said)).is_err() {
                return;
            }
            self.unwritten.remove(&id);
        }
    }

    /// The name and the addresses of a node. Those of one that was never met come from the list of peers
    /// or the metadata.
    pub(super) fn of(
        &self,
        id: NodeId,
        peers: &[PeerAddress],
        metadata: Option<&Metadata>,
    ) -> (String, Advertised) {
        self.known.get(&id).cloned().unwrap_or_else(|| {
            let peer = listed(id, peers).or_else(|| registered(id, metadata?));
            let advertised = peer.map(|peer| Advertised {
                host: peer.host,
                grpc_port: peer.port,
                region: metadata.map_or("", |one| one.layout.regions().of(id)).to_owned(),
                ..Advertised::default()
            });
            let name = metadata
                .and_then(|metadata| Some(metadata.nodes.get(&id)?.info.name.clone()))
                .filter(|name| !name.is_empty());
            (name.unwrap_or_else(|| format!("node-{id}")), advertised.unwrap_or_default())
        })
    }

    /// The addresses at which to try a node. One that the list of peers covers is never sought at a stored
    /// address: a cluster restored elsewhere would disturb its original.
    pub(super) fn candidates(
        &self,
        id: NodeId,
        peers: &[PeerAddress],
        covered: bool,
        metadata: Option<&Metadata>,
    ) -> Vec<PeerAddress> {
        let listed = listed(id, peers);
        let stored = listed.is_none() && !covered;
        let announced = self.known.get(&id).filter(|_| stored || self.fresh.contains(&id));
        let announced = announced.map(|(_, said)| PeerAddress {
            id: Some(id),
            host: said.host.clone(),
            port: said.grpc_port,
        });
        let registered = metadata.filter(|_| stored).and_then(|metadata| registered(id, metadata));
        let mut all: Vec<_> = [listed, announced, registered].into_iter().flatten().collect();
        all.dedup();
        all
    }
}

fn listed(id: NodeId, peers: &[PeerAddress]) -> Option<PeerAddress> {
    peers.iter().find(|peer| peer.id == Some(id)).cloned()
}

fn registered(id: NodeId, metadata: &Metadata) -> Option<PeerAddress> {
    let address = PeerAddress::parse_list(&metadata.nodes.get(&id)?.info.address).ok()?.pop()?;
    Some(PeerAddress { id: Some(id), ..address })
}

/// The key of a node's record.
fn key(id: NodeId) -> Vec<u8> {
    format!("address/{id}").into_bytes()
}
