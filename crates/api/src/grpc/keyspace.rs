//! A keyspace's settings as messages.

use kvorum_core::{CachePolicy, Error, Keyspace, Layout, Outcome};
use kvorum_proto::kvorum::v1;

use crate::data::KeyspaceSettings;

pub fn keyspace(layout: &Layout, keyspace: &Keyspace, cache: CachePolicy) -> v1::Keyspace {
    let policy = layout.placement(keyspace.placement).map(|own| own.regions.clone());
    let policy = policy.unwrap_or_default();
    let replicas = layout.partitions(keyspace.id).map(|one| layout.replicas(one).len()).max();
    v1::Keyspace {
        regions: policy.replicas.into_iter().map(|(name, count)| (name, count.into())).collect(),
        leader_region: policy.leader,
        max_size: cache.max_bytes,
        eviction: cache.eviction.order().map(|_| cache.eviction.name().to_owned()),
        id: keyspace.id.0,
        name: keyspace.name.clone(),
        mode: keyspace.mode.to_string(),
        read_consistency: keyspace.read.to_string(),
        write_consistency: keyspace.write.to_string(),
        partitions: u32::try_from(layout.partitions(keyspace.id).count()).unwrap_or(u32::MAX),
        replication_factor: layout
            .placement(keyspace.placement)
            .map_or(0, |own| own.replication.into()),
        database: keyspace.database.map(u32::from),
        replicas: replicas.and_then(|count| u32::try_from(count).ok()),
        keys: None,
    }
}

pub fn settings(request: &v1::KeyspaceRequest) -> Outcome<KeyspaceSettings> {
    let database = match (request.database, request.no_database) {
        (Some(_), true) => return Err(Error::invalid("database conflicts with no_database")),
        (None, false) => None,
        (number, _) => Some(number),
    };
    let regions = match (request.regions.is_empty(), request.no_regions) {
        (false, true) => return Err(Error::invalid("regions conflicts with no_regions")),
        (true, false) => None,
        _ => Some(request.regions.clone().into_iter().collect()),
    };
    Ok(KeyspaceSettings {
        regions,
        leader_region: request.leader_region.clone().map(Some),
        max_size: request.max_size,
        eviction: request.eviction.clone(),
        mode: request.mode.clone(),
        replication_factor: request.replication_factor,
        partitions: request.partitions,
        read_consistency: request.read_consistency.clone(),
        write_consistency: request.write_consistency.clone(),
        database,
    })
}
