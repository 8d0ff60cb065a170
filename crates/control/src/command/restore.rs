//! The metadata changes of a restore: staging keyspaces, and their publication.
//!
//! The name of a staging keyspace holds its id, so a repeated publication recognizes its own result.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_core::format::NEW_FORMATS_LEVEL;
use kvorum_core::{
    Consistency, Error, FunctionLibrary, Keyspace, KeyspaceId, Layout, Mode, Outcome, counted,
};

use super::keyspaces::{self, KeyspaceSpec, MAX_REPLICATION};
use crate::draft::{Draft, refuse};
use crate::metadata::Metadata;
use crate::seal;

/// The keyspaces and users that a restore publishes in one step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restore {
    /// Each replaces the keyspace of its name.
    pub keyspaces: Vec<RestoredKeyspace>,
    /// Drops the replaced keyspaces. Otherwise they stay, without taking writes, under the name
    /// [`RestoredKeyspace::retired`].
    pub drop_replaced: bool,
    /// The expected [`Metadata::access`] and its replacement.
    pub access: Option<(Bytes, Bytes)>,
    /// Function libraries. They replace those of the cluster only with `drop_replaced`.
    pub functions: Vec<FunctionLibrary>,
}

/// A staging keyspace and what it becomes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredKeyspace {
    /// Its present name.
    pub staging: String,
    /// Its final name.
    pub name: String,
    /// The Redis database number that it takes if that is free, and it inherits none.
    pub database: Option<u16>,
}

impl RestoredKeyspace {
    /// Whether it has its final name already.
    #[must_use]
    pub fn is_published(&self, layout: &Layout) -> bool {
        let id = self.suffix().parse().ok().map(KeyspaceId);
        id.and_then(|id| layout.keyspace(id)).is_some_and(|keyspace| keyspace.name == self.name)
    }

    /// The name under which the keyspace that it replaces is kept.
    #[must_use]
    pub fn retired(&self) -> String {
        format!("{}{}", Keyspace::RETIRED, self.suffix())
    }

    fn suffix(&self) -> &str {
        self.staging.strip_prefix(Keyspace::STAGING).unwrap_or_default()
    }
}

/// The keyspace that [`Command::Stage`](super::Command::Stage) created, from the metadata of its plan.
#[must_use]
pub fn staged(metadata: &Metadata) -> Option<&Keyspace> {
    metadata.layout.keyspaces().last().filter(|keyspace| keyspace.is_staging())
}

pub(super) fn stage(draft: &mut Draft, name: &str, spec: &KeyspaceSpec) -> Outcome<()> {
    keyspaces::check_name(name)?;
    let mut spec = KeyspaceSpec { database: None, ..spec.clone() };
    fit_regions(draft, name, &mut spec);
    let asked = spec.replication.filter(|asked| *asked > 0 && spec.regions.is_none());
    let replication = asked.map(|asked| fit_replication(draft, name, asked));
    // A keyspace is created with no more replicas than there are nodes.
    let nodes = u8::try_from(keyspaces::usable_nodes(draft)).unwrap_or(u8::MAX);
    spec.replication = replication.map(|fitted| fitted.min(nodes)).or(spec.replication);
    let max = keyspaces::max_partitions(draft, spec.mode.unwrap_or(Mode::Strong));
    if let Some(asked) = spec.partitions.filter(|asked| *asked > max) {
        draft.note(format!("keyspace {name} gets {max} partitions instead of {asked}"));
        spec.partitions = Some(max);
    }
    let staging = format!("{}{}", Keyspace::STAGING, draft.metadata.next_keyspace);
    keyspaces::add(draft, &staging, &spec)?;
    if let Some(replication) = replication {
        let (Keyspace { placement, .. }, ..) = keyspaces::find(draft, &staging)?;
        draft.layout.placements.entry(placement).and_modify(|one| one.replication = replication);
    }
    Ok(())
}

pub(super) fn publish(draft: &mut Draft, restore: &Restore) -> Outcome<()> {
    let mut names = BTreeSet::new();
    for restored in &restore.keyspaces {
        keyspaces::check_name(&restored.name)?;
        if !names.insert(&restored.name) {
            refuse!("keyspace {} is restored twice", restored.name);
        }
        if !restored.is_published(&draft.metadata.layout) {
            publish_one(draft, restored, restore.drop_replaced)?;
        }
    }
    if let Some((expected, new)) = &restore.access {
        if draft.metadata.access != *expected {
            return Err(Error::NotServing("the users were changed during the restore".into()));
        }
        if new.first() > Some(&1) && !draft.metadata.has_new_formats() {
            refuse!(
                "a user's second password needs feature level {NEW_FORMATS_LEVEL}; run `kvorum cluster upgrade`"
            );
        }
        draft.metadata.access = new.clone();
    }
    Ok(())
}

fn publish_one(draft: &mut Draft, restored: &RestoredKeyspace, drop_replaced: bool) -> Outcome<()> {
    let RestoredKeyspace { staging, name, .. } = restored;
    let (new, ..) = keyspaces::find(draft, staging)?;
    if !new.is_staging() {
        refuse!("keyspace {staging} is not a staging keyspace");
    }
    let mut database = restored.database;
    if let Ok((old, ..)) = keyspaces::find(draft, name) {
        database = old.database.or(database);
        if drop_replaced {
            keyspaces::delete(draft, &old);
        } else {
            // The restore must read it to see whether it is still empty.
            seal::lift(draft, old.id);
            keyspaces::update(draft, Keyspace { name: restored.retired(), database: None, ..old });
        }
    }
    let holder = draft.layout.keyspaces.iter().find(|other| other.database == database);
    if let (Some(number), Some(other)) = (database, holder) {
        let other = &other.name;
        draft.note(format!("keyspace {name} has no database number: {number} belongs to {other}"));
        database = None;
    }
    let new = Keyspace { name: name.clone(), database, ..new };
    keyspaces::check_settings(draft, &new)?;
    keyspaces::update(draft, new);
    Ok(())
}

/// Drops the region settings that the cluster has no nodes for.
fn fit_regions(draft: &mut Draft, name: &str, spec: &mut KeyspaceSpec) {
    let lacks =
        |draft: &Draft, region: &str, need: u8| draft.active_in(region).count() < need.into();
    let regions = spec.regions.take().filter(|regions| !regions.is_empty());
    match regions.iter().flatten().find(|(region, count)| lacks(draft, region, **count)) {
        None => spec.regions = regions,
        Some((region, _)) => {
            draft.note(format!(
                "keyspace {name} loses its regions and local consistency levels: region \
                 {region:?} has too few nodes"
            ));
            let global = |level| match level {
                Consistency::LocalOne => Consistency::One,
                Consistency::LocalQuorum => Consistency::Quorum,
                level => level,
            };
            (spec.read, spec.write) = (spec.read.map(global), spec.write.map(global));
        }
    }
    if let Some(Some(region)) = &spec.leader_region
        && lacks(draft, region, 1)
    {
        draft.note(format!("keyspace {name} loses its leader region: {region:?} has no node"));
        spec.leader_region = None;
    }
}

/// The replication factor, no lower than that of the replaced keyspace. It exceeds the number of nodes
/// only up to the cluster's default, which a small cluster grows to.
fn fit_replication(draft: &mut Draft, name: &str, asked: u8) -> u8 {
    let count = keyspaces::usable_nodes(draft);
    let max = u8::try_from(count).unwrap_or(u8::MAX).max(draft.metadata.default_replication);
    let present = keyspaces::find(draft, name).map_or(0, |(_, replication, _)| replication);
    let fitted = asked.max(present).min(max).min(MAX_REPLICATION);
    let nodes = counted(count, "node");
    if usize::from(fitted) > count {
        draft.note(format!(
            "keyspace {name} has replication factor {fitted} on {nodes}; it gets its other \
             replicas as nodes join"
        ));
    }
    if fitted < asked {
        draft.note(format!(
            "keyspace {name} gets replication factor {fitted} instead of {asked}: the cluster has \
             {nodes}"
        ));
    } else if fitted > asked {
        draft.note(format!(
            "keyspace {name} keeps replication factor {fitted}; that of the backup is {asked}"
        ));
    } else if fitted < draft.metadata.default_replication {
        draft.note(format!(
            "keyspace {name} has replication factor {fitted}, below the cluster's default; \
             `kvorum keyspace alter {name}` raises it"
        ));
    }
    fitted
}
