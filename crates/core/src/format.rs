//! The versions of all stored formats, and of the peer protocol.
//!
//! Data that passes its checksum but has an unknown version was written by another release. That is
//! not corruption: the node refuses to start and changes nothing.
//!
//! **Invariant:** a release that adds a stored format also raises [`SEGMENT`] or [`METADATA`]. Older
//! releases check both at their start, and so refuse the directory before they use a record.
//!
//! **Invariant:** a new format, local or replicated, and a new peer message wait for the highest level
//! in [`FEATURE_LEVELS`], and are neither written nor sent until the cluster has that level. So this
//! release can run beside its predecessor, and a node can go back to that until the level rises.

/// A stored format and the versions of it that this release reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Format {
    /// Its name in messages.
    pub name: &'static str,
    /// The oldest readable version.
    pub oldest: u8,
    /// The newest version.
    pub current: u8,
}

/// Log segments. This is also the version of the data directory as a whole.
pub const SEGMENT: Format = Format { name: "log segment", oldest: 1, current: 9 };
/// Checkpoints of the index: odd versions are plain, even ones encrypted. From version 5 on, a block may
/// be longer than 4 GiB.
pub const CHECKPOINT: Format = Format { name: "checkpoint", oldest: 1, current: 6 };
/// The index table of an on-disk engine. Version 3 stores its manifest.
pub const INDEX_TABLE: Format = Format { name: "index table", oldest: 1, current: 3 };
/// The wrapped data keys of an encrypted store.
pub const KEYRING: Format = Format { name: "keyring", oldest: 1, current: 1 };
/// The cluster that a node belongs to.
pub const MEMBERSHIP: Format = Format { name: "membership record", oldest: 3, current: 5 };
/// How far the logs of the peers were durable.
pub const WATERMARKS: Format = Format { name: "watermark record", oldest: 1, current: 3 };
/// The payload of a Raft entry: commands up to version 3, then effects. Version 6 is written only for
/// the parts of a write that spans entries. Replicated.
pub const RAFT_ENTRY: Format = Format { name: "Raft entry", oldest: 2, current: 6 };
/// The applied index and membership of a Raft replica. Version 3 is written only while such parts are
/// applied.
pub const RAFT_STATE: Format = Format { name: "Raft state record", oldest: 1, current: 3 };
/// Node sessions and their cached replies; version 1 is the legacy dedup ring. Version 4 is written
/// only for replies that share bytes. Replicated.
pub const RAFT_SESSIONS: Format = Format { name: "Raft session record", oldest: 1, current: 4 };
/// Cached replies by idempotency key. Replicated.
pub const RAFT_CLIENTS: Format = Format { name: "Raft client record", oldest: 1, current: 2 };
/// The metadata of a collection or paged string, which also stands for its pages. Versions 2 to 5 are
/// written only where they are needed. Replicated.
pub const COLLECTION: Format = Format { name: "collection", oldest: 1, current: 5 };
/// The GC horizon and write fence of an eventual partition. Version 2 is written only for a stale
/// replica.
pub const GC_HORIZON: Format = Format { name: "GC horizon record", oldest: 1, current: 2 };
/// The slots in which a peer may have missed writes.
pub const DIRTY_SLOTS: Format = Format { name: "dirty-slot record", oldest: 1, current: 1 };
/// The records of a keyspace's history. Replicated by snapshots.
pub const HISTORY: Format = Format { name: "history record", oldest: 1, current: 2 };
/// The keyspace notifications of a Raft entry. Version 2 is written only for
/// the empty key and for events that version 1 lacks.
pub const NOTIFICATIONS: Format = Format { name: "notification record", oldest: 1, current: 2 };
/// A function library, in the metadata's settings and in backups. Replicated.
pub const FUNCTION_LIBRARY: Format = Format { name: "function library", oldest: 1, current: 1 };
/// The size limit and eviction policy of a keyspace, in the metadata's settings. Replicated.
pub const CACHE_POLICY: Format = Format { name: "cache policy", oldest: 1, current: 1 };
/// The cluster's metadata. Version 2 adds regions, 3 settings, and 4 the times of backups, swaps and
/// pauses. Replicated.
pub const METADATA: Format = Format { name: "cluster metadata", oldest: 1, current: 4 };
/// Users, roles and revocations in the metadata. Replicated.
pub const ACCESS: Format = Format { name: "user directory", oldest: 1, current: 2 };
/// The replicas that may have missed a change of a keyspace, in the metadata's settings.
/// Replicated.
pub const UNCONFIRMED: Format = Format { name: "unconfirmed change", oldest: 1, current: 1 };
/// The list of the replicas that have state in this store.
pub const REPLICA_LIST: Format = Format { name: "replica list", oldest: 1, current: 1 };
/// How far the log was durable.
pub const DURABLE_LSN: Format = Format { name: "durable-LSN file", oldest: 1, current: 1 };
/// The intent and the receipt of a `MOVE`. Replicated.
pub const MOVE_RECORD: Format = Format { name: "move record", oldest: 1, current: 1 };
/// A quarantined record.
pub const QUARANTINE: Format = Format { name: "quarantine record", oldest: 1, current: 1 };

/// The version in greetings and stream handshakes. Nodes of different versions refuse each other.
pub const PEER_PROTOCOL: u16 = 5;

/// The lowest and highest feature level that this release supports. The lowest is the highest of its
/// predecessor. Stored metadata of a lower level is read as that of the lowest.
pub const FEATURE_LEVELS: (u16, u16) = (5, NEW_FORMATS_LEVEL);
/// The level that the formats and messages of this release wait for.
pub const NEW_FORMATS_LEVEL: u16 = 6;

impl Format {
    /// Checks that this release reads a version.
    ///
    /// # Errors
    /// [`UnknownFormat`] if it does not.
    pub fn check(self, found: u32) -> Result<(), UnknownFormat> {
        let known = (self.oldest.into()..=self.current.into()).contains(&found);
        if known { Ok(()) } else { Err(UnknownFormat { format: self, found }) }
    }

    /// Checks a record whose first byte is its version. An empty one is left to its decoder.
    ///
    /// # Errors
    /// [`UnknownFormat`] if this release does not read it.
    pub fn check_record(self, value: &[u8]) -> Result<(), UnknownFormat> {
        value.first().map_or(Ok(()), |&version| self.check(version.into()))
    }
}

/// Intact data of a version that this release does not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "unknown {} format version {found} (the newest that this kvorum reads is {})",
    format.name,
    format.current
)]
pub struct UnknownFormat {
    /// The format.
    pub format: Format,
    /// The version found.
    pub found: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPLICATED: [Format; 12] = [
        RAFT_ENTRY,
        RAFT_SESSIONS,
        RAFT_CLIENTS,
        METADATA,
        ACCESS,
        COLLECTION,
        HISTORY,
        NOTIFICATIONS,
        UNCONFIRMED,
        FUNCTION_LIBRARY,
        CACHE_POLICY,
        MOVE_RECORD,
    ];
    const LOCAL: [Format; 12] = [
        CHECKPOINT,
        INDEX_TABLE,
        KEYRING,
        MEMBERSHIP,
        WATERMARKS,
        RAFT_STATE,
        GC_HORIZON,
        DIRTY_SLOTS,
        QUARANTINE,
        REPLICA_LIST,
        // No longer read; the directories of b999370c may hold one.
        Format { name: "origin record", oldest: 1, current: 1 },
        DURABLE_LSN,
    ];

    /// Segment, peer protocol, replicated and local versions, from b5e232b on. Append only, except that
    /// all formats of the feature level that is not released yet share the last row.
    const GENERATIONS: &[(u8, u16, &[u8], &[u8])] = &[
        (2, 2, &[2, 1, 1], &[2, 1, 1, 3, 1, 1, 1, 1, 1]),
        (3, 3, &[3, 1, 1], &[2, 1, 1, 3, 1, 1, 1, 1, 1]),
        (4, 4, &[4, 2, 1], &[4, 2, 1, 3, 1, 1, 1, 1, 1]),
        (5, 5, &[5, 2, 1, 1, 1], &[4, 2, 1, 4, 1, 2, 1, 1, 1, 1]),
        (6, 5, &[5, 2, 1, 2, 1], &[4, 2, 1, 4, 1, 2, 1, 1, 1, 1]),
        (7, 5, &[5, 3, 2, 2, 1, 1], &[4, 2, 1, 4, 1, 2, 1, 1, 1, 1]),
        (8, 5, &[5, 3, 2, 3, 1, 1, 1, 1], &[4, 2, 1, 4, 1, 2, 1, 1, 1, 1]),
        (9, 5, &[6, 4, 2, 3, 1, 4, 2, 2, 1, 1, 1], &[4, 3, 1, 5, 3, 3, 2, 1, 1, 1, 1, 1]),
        (9, 5, &[6, 4, 2, 4, 2, 5, 2, 2, 1, 1, 1, 1], &[6, 3, 1, 5, 3, 3, 2, 1, 1, 1, 1, 1]),
    ];

    #[test]
    fn a_format_change_locks_out_older_releases() {
        let replicated = REPLICATED.map(|f| f.current);
        let local = LOCAL.map(|f| f.current);
        let current = (SEGMENT.current, PEER_PROTOCOL, &replicated[..], &local[..]);
        assert_eq!(GENERATIONS.last(), Some(&current), "append a generation and add a fixture");
        let metadata = REPLICATED.iter().position(|format| *format == METADATA).unwrap();
        for (old, new) in GENERATIONS.iter().zip(&GENERATIONS[1..]) {
            let is_refused = new.0 > old.0 || new.2.get(metadata) > old.2.get(metadata);
            assert!((old.2, old.3) == (new.2, new.3) || is_refused, "raise SEGMENT or METADATA");
            assert!(
                old.2 == new.2 || new.1 > old.1 || old.1 == PEER_PROTOCOL,
                "raise PEER_PROTOCOL"
            );
        }
        let rolling = GENERATIONS.iter().filter(|generation| generation.1 == PEER_PROTOCOL).count();
        assert!(
            usize::from(FEATURE_LEVELS.1) >= rolling,
            "gate the formats by a new feature level"
        );
    }

    #[test]
    fn released_versions_accepted_and_newer_rejected() {
        for &(_, _, replicated, local) in GENERATIONS {
            for (format, &version) in
                REPLICATED.iter().zip(replicated).chain(LOCAL.iter().zip(local))
            {
                assert_eq!(format.check_record(&[version]), Ok(()));
                assert!(format.check_record(&[format.current + 1]).is_err());
            }
        }
    }
}
