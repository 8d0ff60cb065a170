//! The JSON documents of the format: the manifest, and the header of a segment.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kvorum_client::backup::Catalog;
use std::collections::BTreeMap;

use kvorum_client::backup::{CatalogKeyspace, KeyspaceRequest};
use serde::{Deserialize, Serialize};

/// The header of a manifest, which is readable without the key. Times are cluster time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The source cluster.
    pub cluster_id: String,
    /// The backup holds every write that was acknowledged before this time.
    pub started_ms: u64,
    /// The earliest time that can be restored, since the dump holds no later change.
    pub consistent_ms: u64,
    /// Whether it holds only selected keyspaces, and no users.
    pub partial: bool,
    /// The keys in its dump.
    pub keys: u64,
    /// The size of its chunks.
    pub bytes: u64,
    /// The number of its chunks.
    pub(crate) chunks: u64,
    /// The number of segments without which the dump is inconsistent.
    pub(crate) segments: u64,
    /// The wrapped data key, in base64.
    pub(crate) key: Option<String>,
}

impl Summary {
    /// Whether reading the backup needs a key.
    #[must_use]
    pub const fn is_encrypted(&self) -> bool {
        self.key.is_some()
    }
}

/// The body of a manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) keyspaces: Vec<Keyspace>,
    /// The user directory in its stored format, in base64.
    pub(crate) users: String,
    /// The checksum of the last segment that the dump needs, which vouches for those before it.
    pub(crate) last_segment: String,
    /// The function libraries in their stored format.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) functions: BTreeMap<String, String>,
    /// The cluster-wide values of `CONFIG SET`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) settings: BTreeMap<String, String>,
}

impl Manifest {
    /// What a catalog says of these keyspaces and, unless the backup `is_partial`, of the cluster.
    pub(crate) fn of(catalog: &Catalog, ids: &[u32], is_partial: bool) -> Manifest {
        let keyspaces = catalog
            .keyspaces
            .iter()
            .filter(|one| ids.contains(&one.id))
            .map(Keyspace::of)
            .collect();
        if is_partial {
            return Manifest { keyspaces, ..Manifest::default() };
        }
        Manifest {
            keyspaces,
            users: STANDARD.encode(&catalog.users),
            last_segment: String::new(),
            functions: catalog.functions.clone().into_iter().collect(),
            settings: catalog.settings.clone().into_iter().collect(),
        }
    }

    /// Takes the users, settings and keyspaces of a later one, and keeps its own dumps. A keyspace that was
    /// dropped meanwhile stays only if its name is `wanted`, and no other has taken it.
    pub(crate) fn update(&mut self, later: Manifest, wanted: Option<&str>) {
        for old in std::mem::replace(&mut self.keyspaces, later.keyspaces) {
            if let Some(new) = self.keyspaces.iter_mut().find(|new| new.id == old.id) {
                (new.newest, new.chunks) = (old.newest, old.chunks);
            } else if wanted == Some(&old.name)
                && self.keyspaces.iter().all(|new| new.name != old.name)
            {
                self.keyspaces.push(old);
            }
        }
        self.users = later.users;
        self.functions = later.functions;
        self.settings = later.settings;
    }
}

/// The definition and the dump of a keyspace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Keyspace {
    pub(crate) id: u32,
    pub(crate) name: String,
    pub(crate) mode: Option<String>,
    pub(crate) replication_factor: Option<u32>,
    pub(crate) partitions: Option<u32>,
    pub(crate) read_consistency: Option<String>,
    pub(crate) write_consistency: Option<String>,
    pub(crate) database: Option<u32>,
    pub(crate) regions: BTreeMap<String, u32>,
    pub(crate) leader_region: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) max_size: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) eviction: Option<String>,
    /// The highest clock reading of the versions in its dump.
    pub(crate) newest: u64,
    /// The checksums of its chunks, by number.
    pub(crate) chunks: BTreeMap<u64, String>,
}

impl Keyspace {
    pub(crate) fn of(listed: &CatalogKeyspace) -> Keyspace {
        let definition = listed.definition.clone().unwrap_or_default();
        Keyspace {
            id: listed.id,
            name: definition.name,
            mode: definition.mode,
            replication_factor: definition.replication_factor,
            partitions: definition.partitions,
            read_consistency: definition.read_consistency,
            write_consistency: definition.write_consistency,
            database: definition.database,
            regions: definition.regions.into_iter().collect(),
            leader_region: definition.leader_region,
            max_size: definition.max_size,
            eviction: definition.eviction,
            ..Keyspace::default()
        }
    }

    pub(crate) fn definition(&self) -> KeyspaceRequest {
        KeyspaceRequest {
            name: self.name.clone(),
            mode: self.mode.clone(),
            replication_factor: self.replication_factor,
            partitions: self.partitions,
            read_consistency: self.read_consistency.clone(),
            write_consistency: self.write_consistency.clone(),
            regions: self.regions.clone().into_iter().collect(),
            leader_region: self.leader_region.clone(),
            max_size: self.max_size,
            eviction: self.eviction.clone(),
            ..KeyspaceRequest::default()
        }
    }

    pub(crate) fn is_strong(&self) -> bool {
        self.mode.as_deref() != Some("eventual")
    }
}

/// The header of a segment. It describes the segment together with all before it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SegmentHeader {
    /// The checksum of the previous segment; empty in the first.
    pub(crate) previous: String,
    /// They hold every change that was acknowledged before this cluster time.
    pub(crate) complete_ms: u64,
    /// The highest clock reading of their versions and positions.
    pub(crate) newest: u64,
    /// Whether the writer has finished.
    pub(crate) last: bool,
    /// It ends amid the parts of a large write, or its partitions end at different times. It is of use
    /// only with later segments.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) mid_write: bool,
    /// The newest segment up to this one that has a change of the catalog.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) catalog: Option<u64>,
}
