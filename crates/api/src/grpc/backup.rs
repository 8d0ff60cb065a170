//! `kvorum.v1.Backup`.

use kvorum_control::Metadata;
use prost::Message;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use kvorum_auth::Author;
use kvorum_control::{NodeState, RestoredKeyspace};
use kvorum_core::{
    CachePolicy, Error, FeedRead, FunctionLibrary, Hlc, Keyspace, KeyspaceId, Layout, Outcome,
    SLOTS, Slot, limits,
};
use kvorum_proto::kvorum::v1;
use kvorum_proto::kvorum::v1::backup_server::Backup;
use tonic::{Request, Response, Status};

use super::RpcResult;
use super::caller::Gate;
use super::keyspace::settings;
use super::status::refuse;
use crate::data::Backups;
use crate::data::{BackupUsers, Catalog, RedisState};

/// The longest request: the largest log entry, after a full batch of others.
pub const MAX_MESSAGE: usize = 2 * limits::HARD_MAX_VALUE + (4 << 20);

/// The service.
#[derive(Debug)]
pub struct BackupService {
    gate: Gate,
}

impl BackupService {
    pub const fn new(gate: Gate) -> BackupService {
        BackupService { gate }
    }

    fn open<M>(&self, request: Request<M>) -> Result<(Author, M), Status> {
        Ok((self.gate.author(&request).map_err(refuse)?, request.into_inner()))
    }

    async fn catalog(&self, request: Request<v1::CatalogRequest>) -> RpcResult<v1::Catalog> {
        let (author, _) = self.open(request)?;
        // Whatever was acknowledged before this time is in the catalog, and in later dumps.
        let time_ms = self.gate.data.wall_ms();
        let found = self.gate.data.backups().catalog(author).await.map_err(refuse)?;
        Ok(Response::new(catalog(&found, time_ms)))
    }

    async fn changes(&self, request: v1::ChangesRequest) -> Outcome<v1::ChangesResponse> {
        let data = &self.gate.data;
        let slot = u16::try_from(request.slot).ok().and_then(Slot::new).ok_or_else(|| {
            Error::invalid(format!("slot is {}; the last is {}", request.slot, SLOTS - 1))
        })?;
        let (_, keyspace) = data.backups().published(KeyspaceId(request.keyspace_id))?;
        let after = request.after.map(Hlc);
        let wait = Duration::from_millis(request.wait_ms.into());
        let state = data.local_state()?;
        let recovery_id = state.metadata.recovery_id();
        let stamp_epoch = state.metadata.epoch();
        // The position must show that no recovery followed it.
        if after.is_some_and(|after| !after.has_mark(stamp_epoch)) {
            return Err(Error::Compacted);
        }
        // Also without marks, a position past the end of the log is a lost entry's.
        if recovery_id != 0 && after.is_some() {
            let head = data.read_feed(keyspace.id, FeedRead::head(slot)).await?;
            if after > Some(head.through) {
                return Err(Error::Compacted);
            }
        }
        let page = data.read_feed(keyspace.id, FeedRead { after, wait, ..FeedRead::head(slot) });
        let page = page.await?;
        let metadata = &data.local_state()?.metadata;
        if metadata.recovery_id() != recovery_id {
            return Err(Error::Compacted);
        }
        if after.is_none() && !page.through.has_mark(stamp_epoch) {
            return Err(Error::NotServing("waiting for the partition to log its position".into()));
        }
        let changes = page.entries.into_iter().map(|entry| v1::ChangeSet {
            stamp: entry.stamp.0,
            time_ms: entry.time_ms,
            records: entry.batch.bytes().clone(),
        });
        Ok(v1::ChangesResponse {
            first_slot: page.slots.start().get().into(),
            last_slot: page.slots.end().get().into(),
            changes: changes.collect(),
            through: page.through.0,
            complete_at_ms: page.complete_at_ms,
            cluster_id: format!("{:032x}", metadata.cluster_id),
            recovery_id: Some(recovery_id),
            keyspace: metadata
                .layout
                .keyspace(keyspace.id)
                .map(|now| now.name.clone())
                .unwrap_or_default(),
            functions_checksum: FunctionLibrary::checksum(&metadata.settings),
            catalog_checksum: catalog_checksum(metadata),
        })
    }
}

#[tonic::async_trait]
impl Backup for BackupService {
    async fn get_catalog(&self, request: Request<v1::CatalogRequest>) -> RpcResult<v1::Catalog> {
        self.catalog(request).await
    }

    async fn peek_catalog(&self, request: Request<v1::CatalogRequest>) -> RpcResult<v1::Catalog> {
        self.catalog(request).await
    }

    async fn dump(&self, request: Request<v1::DumpRequest>) -> RpcResult<v1::DumpResponse> {
        let v1::DumpRequest { keyspace_id, cursor } = request.into_inner();
        let page = self.gate.data.backups().dump(KeyspaceId(keyspace_id), &cursor).await;
        let (records, cursor) = page.map_err(refuse)?;
        Ok(Response::new(v1::DumpResponse { records, cursor }))
    }

    async fn read_changes(
        &self,
        request: Request<v1::ChangesRequest>,
    ) -> RpcResult<v1::ChangesResponse> {
        self.changes(request.into_inner()).await.map(Response::new).map_err(refuse)
    }

    async fn report_backup(&self, request: Request<v1::BackupReport>) -> RpcResult<v1::Plan> {
        let (author, v1::BackupReport { time_ms, following, keyspaces }) = self.open(request)?;
        let keyspaces =
            keyspaces.into_iter().map(|(id, time_ms)| (KeyspaceId(id), time_ms)).collect();
        let outcome = self.gate.data.backups().record(author, time_ms, keyspaces, following).await;
        outcome.map(Response::new).map_err(refuse)
    }

    async fn plan_restore(&self, request: Request<v1::KeyspaceRequest>) -> RpcResult<v1::Restore> {
        let (author, definition) = self.open(request)?;
        let settings = settings(&definition).map_err(refuse)?;
        let notes = self.gate.data.restores().plan(author, definition.name, settings).await;
        Ok(Response::new(v1::Restore { staging: String::new(), notes: notes.map_err(refuse)? }))
    }

    async fn begin_restore(
        &self,
        request: Request<v1::BeginRestoreRequest>,
    ) -> RpcResult<v1::Restore> {
        let (author, v1::BeginRestoreRequest { definition, newest }) = self.open(request)?;
        let definition = definition.unwrap_or_default();
        if definition.dry_run {
            return Err(refuse(Error::invalid("use PlanRestore for a dry run")));
        }
        let settings = settings(&definition).map_err(refuse)?;
        let begun = self.gate.data.restores().begin(author, definition.name, settings, Hlc(newest));
        let (staging, notes) = begun.await.map_err(refuse)?;
        Ok(Response::new(v1::Restore { staging, notes }))
    }

    async fn load(&self, request: Request<v1::LoadRequest>) -> RpcResult<v1::LoadResponse> {
        let caller = self.gate.caller(&request).map_err(refuse)?;
        let v1::LoadRequest { staging, records } = request.into_inner();
        let loaded = self.gate.data.load(&caller.identity, &staging, records, caller.key).await;
        loaded.map(|()| Response::new(v1::LoadResponse {})).map_err(refuse)
    }

    async fn commit_restore(
        &self,
        request: Request<v1::CommitRestoreRequest>,
    ) -> RpcResult<v1::Plan> {
        let (author, request) = self.open(request)?;
        let v1::CommitRestoreRequest {
            keyspaces,
            users,
            replace,
            accept_data_loss,
            replace_users,
            functions,
            settings,
        } = request;
        let functions = FunctionLibrary::all(&functions.into_iter().collect())
            .map_err(|error| refuse(Error::invalid(format!("functions: {error}"))))?;
        let users = BackupUsers { stored: users, replace: replace_users };
        let keyspaces =
            keyspaces.into_iter().map(restored).collect::<Outcome<_>>().map_err(refuse)?;
        let outcome = self
            .gate
            .data
            .restores()
            .commit(
                author,
                keyspaces,
                users,
                RedisState { functions, settings: settings.into_iter().collect() },
                replace,
                accept_data_loss,
            )
            .await;
        outcome.map(Response::new).map_err(refuse)
    }

    async fn abort_restore(
        &self,
        request: Request<v1::AbortRestoreRequest>,
    ) -> RpcResult<v1::Plan> {
        let (author, v1::AbortRestoreRequest { staging }) = self.open(request)?;
        let outcome = self.gate.data.restores().abort(author, staging).await;
        outcome.map(Response::new).map_err(refuse)
    }
}

fn catalog(
    Catalog { metadata, keyspaces, encrypted, settings }: &Catalog,
    time_ms: u64,
) -> v1::Catalog {
    let layout = &metadata.layout;
    let keyspaces = keyspaces.iter().map(|(keyspace, keys)| v1::CatalogKeyspace {
        definition: Some(definition(
            layout,
            keyspace,
            CachePolicy::of(&metadata.settings, keyspace.id),
        )),
        id: keyspace.id.0,
        keys: *keys,
        swapped_ms: metadata.times.swaps.get(&keyspace.id).copied().unwrap_or(0),
    });
    let states = metadata.nodes.values().map(|node| node.state);
    let nodes = states.filter(|state| matches!(state, NodeState::Joining | NodeState::Active));
    let staging = layout.keyspaces().iter().filter(|one| one.is_staging() && !one.is_retired());
    let functions =
        metadata.settings.iter().filter(|(name, _)| name.starts_with(FunctionLibrary::SETTING));
    v1::Catalog {
        cluster_id: format!("{:032x}", metadata.cluster_id),
        encrypted: *encrypted,
        checksum: catalog_checksum(metadata),
        feature_level: metadata.feature_level.into(),
        keyspaces: keyspaces.collect(),
        users: metadata.access.clone(),
        functions: functions.map(|(name, value)| (name.clone(), value.clone())).collect(),
        settings: settings.clone().into_iter().collect(),
        time_ms,
        nodes: u32::try_from(nodes.count()).unwrap_or(u32::MAX),
        staging: staging.map(|keyspace| keyspace.name.clone()).collect(),
    }
}

/// Covers what a backup takes from the catalog. It is compared only within one run of a backup.
fn catalog_checksum(metadata: &Metadata) -> u64 {
    let mut hasher = DefaultHasher::new();
    metadata.access.hash(&mut hasher);
    Backups::saved_settings(metadata).for_each(|setting| setting.hash(&mut hasher));
    for keyspace in metadata.layout.keyspaces().iter().filter(|one| !one.is_staging()) {
        let mut definition = definition(
            &metadata.layout,
            keyspace,
            CachePolicy::of(&metadata.settings, keyspace.id),
        );
        let regions: BTreeMap<_, _> = std::mem::take(&mut definition.regions).into_iter().collect();
        (keyspace.id, regions, definition.encode_to_vec()).hash(&mut hasher);
    }
    hasher.finish()
}

fn definition(layout: &Layout, keyspace: &Keyspace, cache: CachePolicy) -> v1::KeyspaceRequest {
    let keyspace = super::keyspace::keyspace(layout, keyspace, cache);
    v1::KeyspaceRequest {
        name: keyspace.name,
        mode: Some(keyspace.mode),
        replication_factor: Some(keyspace.replication_factor),
        partitions: Some(keyspace.partitions),
        read_consistency: Some(keyspace.read_consistency),
        write_consistency: Some(keyspace.write_consistency),
        database: keyspace.database,
        regions: keyspace.regions,
        leader_region: keyspace.leader_region,
        max_size: Some(keyspace.max_size).filter(|bytes| *bytes > 0),
        eviction: keyspace.eviction,
        ..v1::KeyspaceRequest::default()
    }
}

fn restored(keyspace: v1::RestoredKeyspace) -> Outcome<RestoredKeyspace> {
    let database = keyspace.database.map(u16::try_from).transpose();
    let database = database.map_err(|_| Error::invalid("the database number is too large"))?;
    Ok(RestoredKeyspace { staging: keyspace.staging, name: keyspace.name, database })
}
