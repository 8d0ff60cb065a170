//! Commands on keyspaces.

use std::collections::BTreeMap;

use kvorum_core::layout::{Assignment, Placement, RegionPolicy};
use kvorum_core::{
    CachePolicy, Consistency, Error, Eviction, Keyspace, KeyspaceId, Mode, Outcome, PartitionId,
    counted,
};

use super::regions;
use crate::draft::{Draft, refuse};
use crate::metadata::NodeState;
use crate::split::{MAX_PARTITIONS, recommended_partitions};
use crate::view::ClusterView;
use crate::{Fence, leaders, seal};

const MAX_NAME: usize = 64;
const MAX_DATABASE: u16 = 15;
pub(super) const MAX_REPLICATION: u8 = 7;
/// The most Raft groups of one keyspace, unless the size of the cluster calls for more.
const MAX_STRONG_PARTITIONS: u16 = 256;

/// Settings of a keyspace; absent ones take their default or stay unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyspaceSpec {
    /// The replication mode.
    pub mode: Option<Mode>,
    /// The replication factor.
    pub replication: Option<u8>,
    /// The number of partitions.
    pub partitions: Option<u16>,
    /// The default level of reads.
    pub read: Option<Consistency>,
    /// The default level of writes.
    pub write: Option<Consistency>,
    /// The Redis database number, or none.
    pub database: Option<Option<u16>>,
    /// The replication factor per region; empty to spread the replicas over all regions.
    pub regions: Option<BTreeMap<String, u8>>,
    /// The preferred region of the leaders, or none.
    pub leader_region: Option<Option<String>>,
    /// The size limit in bytes; zero for none.
    pub max_size: Option<u64>,
    /// The eviction policy.
    pub eviction: Option<Eviction>,
}

impl KeyspaceSpec {
    /// Whether it sets a policy that evicts, or the size limit of one.
    #[must_use]
    pub fn evicts(&self, old: CachePolicy) -> bool {
        let sets_cache = self.max_size.is_some() || self.eviction.is_some();
        sets_cache && self.cache_policy(old).eviction.order().is_some()
    }

    /// A policy with the changes that it asks for.
    #[must_use]
    pub fn cache_policy(&self, old: CachePolicy) -> CachePolicy {
        CachePolicy {
            max_bytes: self.max_size.unwrap_or(old.max_bytes),
            eviction: self.eviction.unwrap_or(old.eviction),
        }
    }
}

pub(super) fn create(draft: &mut Draft, name: &str, spec: &KeyspaceSpec) -> Outcome<()> {
    check_name(name)?;
    if let Ok((keyspace, replication, partitions)) = find(draft, name) {
        let policy = policy_of(draft, &keyspace);
        let cache = CachePolicy::of(&draft.metadata.settings, keyspace.id);
        if with_settings(&keyspace, spec) != keyspace
            || spec.cache_policy(cache) != cache
            || regions::policy(&policy, spec) != policy
            || spec.mode.is_some_and(|mode| mode != keyspace.mode)
            || spec.replication.is_some_and(|asked| asked != replication)
            || spec.partitions.is_some_and(|asked| asked != partitions)
        {
            refuse!(
                "keyspace {name} already exists with other settings; use `kvorum keyspace alter`"
            );
        }
        draft.note(format!("keyspace {name} already exists"));
        return Ok(());
    }
    add(draft, name, spec)?;
    let (Keyspace { mode, .. }, replication, count) = find(draft, name)?;
    let partitions = counted(count, "partition");
    draft.note(format!("keyspace {name}: {mode}, replication factor {replication}, {partitions}"));
    Ok(())
}

/// Creates a keyspace under a name that is free.
pub(super) fn add(draft: &mut Draft, name: &str, spec: &KeyspaceSpec) -> Outcome<()> {
    let mode = spec.mode.unwrap_or(Mode::Strong);
    let count = spec.partitions.unwrap_or(match mode {
        Mode::Strong => 1,
        Mode::Eventual => recommended_partitions(mode, usable_nodes(draft)),
    });
    check_partitions(draft, mode, count)?;
    let regions = regions::policy(&RegionPolicy::default(), spec);
    let sum = regions::check(draft, mode, [&RegionPolicy::default(), &regions], spec)?;
    if let (Some(asked), None) = (spec.replication, sum) {
        check_replication(draft, mode, asked)?;
    }
    let replication = sum.or(spec.replication).unwrap_or(draft.metadata.default_replication);
    let (read, write) = match mode {
        Mode::Strong => (Consistency::Lease, Consistency::Quorum),
        Mode::Eventual => (Consistency::Quorum, Consistency::Quorum),
    };
    check_placement_ids(draft)?;
    // The planner fills in the replicas.
    let partitions = vec![Assignment::default(); count.into()];
    let placement =
        draft.add_placement(Placement { partitions, replication, parent: None, regions });
    let id = KeyspaceId(draft.metadata.next_keyspace);
    draft.metadata.next_keyspace += 1;
    let defaults =
        Keyspace { id, name: name.to_owned(), mode, placement, database: None, read, write };
    let keyspace = with_settings(&defaults, spec);
    check_settings(draft, &keyspace)?;
    set_cache_policy(draft, &keyspace, spec)?;
    draft.layout.keyspaces.push(keyspace);
    Ok(())
}

pub(super) fn create_database(draft: &mut Draft, number: u16) -> Outcome<()> {
    if draft.layout.keyspaces.iter().any(|keyspace| keyspace.database == Some(number)) {
        return Ok(());
    }
    let mut name = format!("db{number}");
    let mut suffix = 1;
    while find(draft, &name).is_ok() {
        suffix += 1;
        name = format!("db{number}-{suffix}");
    }
    create(draft, &name, &KeyspaceSpec { database: Some(Some(number)), ..KeyspaceSpec::default() })
}

pub(super) fn alter(draft: &mut Draft, name: &str, spec: &KeyspaceSpec) -> Outcome<()> {
    let (old, replication, partitions) = find_published(draft, name)?;
    if let Some(mode) = spec.mode.filter(|mode| *mode != old.mode) {
        refuse!(
            "the mode of keyspace {name} cannot be altered; run `kvorum keyspace create NAME \
             --mode {mode}` and copy the keys"
        );
    }
    if let Some(count) = spec.partitions.filter(|count| *count != partitions) {
        refuse!(
            "only a split changes the number of partitions; run `kvorum keyspace split {name} \
             --partitions {count}`"
        );
    }
    let new = with_settings(&old, spec);
    if old.is_default() && new.database != old.database {
        refuse!("keyspace {name} is always database 0");
    }
    check_settings(draft, &new)?;
    let old_cache = CachePolicy::of(&draft.metadata.settings, old.id);
    set_cache_policy(draft, &new, spec)?;
    let changes =
        describe(&old, old_cache).into_iter().zip(describe(&new, spec.cache_policy(old_cache)));
    for ((setting, from), (_, to)) in changes.filter(|(from, to)| from != to) {
        draft.note(format!("the {setting} of {name} goes from {from} to {to}"));
    }
    let before = policy_of(draft, &old);
    let policy = regions::policy(&before, spec);
    let sum = regions::check(draft, old.mode, [&before, &policy], spec)?;
    let asked = sum.or(spec.replication).unwrap_or(replication);
    if asked != replication {
        draft.note(format!("the replication factor of {name} goes from {replication} to {asked}"));
        if sum.is_none() {
            check_replication(draft, old.mode, asked)?;
        }
    }
    if asked != replication || policy != before {
        let leaders_move = policy.leader != before.leader;
        let placement = draft.layout.placements.entry(old.placement);
        placement.and_modify(|one| (one.replication, one.regions) = (asked, policy));
        note_shared_placement(draft, &old);
        if leaders_move {
            leaders::spread(draft, old.placement);
        }
    }
    update(draft, new);
    Ok(())
}

/// The settings of a keyspace that move no replica, for the notes of a plan.
fn describe(keyspace: &Keyspace, cache: CachePolicy) -> [(&'static str, String); 5] {
    let none = || "none".to_owned();
    let limit = Some(cache.max_bytes).filter(|bytes| *bytes > 0);
    [
        ("database number", keyspace.database.map_or_else(none, |number| number.to_string())),
        ("read consistency", keyspace.read.to_string()),
        ("write consistency", keyspace.write.to_string()),
        ("size limit", limit.map_or_else(none, |bytes| format!("{bytes} bytes"))),
        ("eviction policy", cache.eviction.name().to_owned()),
    ]
}

/// Replaces the keyspace of the same id.
pub(super) fn update(draft: &mut Draft, new: Keyspace) {
    draft.layout.keyspaces.retain(|keyspace| keyspace.id != new.id);
    draft.layout.keyspaces.push(new);
}

fn set_cache_policy(draft: &mut Draft, keyspace: &Keyspace, spec: &KeyspaceSpec) -> Outcome<()> {
    let old = CachePolicy::of(&draft.metadata.settings, keyspace.id);
    let new = spec.cache_policy(old);
    if new == old {
        return Ok(());
    }
    if keyspace.mode != Mode::Strong {
        refuse!("a size limit or eviction policy needs a strong keyspace");
    }
    if new.eviction != Eviction::Never && !keyspace.is_staging() {
        let policy = new.eviction.name();
        draft.note(format!(
            "keyspace {} deletes keys by {policy} when it or a node is full",
            keyspace.name
        ));
    }
    new.store(&mut draft.metadata.settings, keyspace.id);
    Ok(())
}

/// Exchanges the partitions of two databases. Each keeps its name, and so its permissions, its default
/// levels and its cache policy.
pub(super) fn swap(draft: &mut Draft, numbers: [u16; 2], time_ms: u64) -> Outcome<()> {
    let holder = |draft: &Draft, number| {
        draft.layout.keyspaces.iter().find(|one| one.database == Some(number)).cloned()
    };
    if numbers[0] == numbers[1] || numbers.iter().all(|number| holder(draft, *number).is_none()) {
        return Ok(());
    }
    numbers.into_iter().try_for_each(|number| create_database(draft, number))?;
    let [Some(one), Some(other)] = numbers.map(|number| holder(draft, number)) else {
        refuse!("DB index is out of range")
    };
    if one.mode != Mode::Strong || other.mode != Mode::Strong {
        return Err(Error::NotStrong("SWAPDB"));
    }
    // The replicas go with the data, and later writes must be as safe as earlier ones.
    if find(draft, &one.name)?.1 != find(draft, &other.name)?.1
        || policy_of(draft, &one) != policy_of(draft, &other)
    {
        refuse!(
            "keyspaces {} and {} differ in their replication factors or regions",
            one.name,
            other.name
        );
    }
    let policies =
        [&one, &other].map(|keyspace| CachePolicy::of(&draft.metadata.settings, keyspace.id));
    for ((named, data), policy) in [(&one, &other), (&other, &one)].into_iter().zip(policies) {
        policy.store(&mut draft.metadata.settings, data.id);
        Fence::Swap(data.id).raise(draft);
        if draft.metadata.has_new_formats() {
            draft.metadata.times.swaps.insert(data.id, time_ms);
        }
        update(draft, Keyspace { id: data.id, placement: data.placement, ..named.clone() });
    }
    Ok(())
}

pub(super) fn split(draft: &mut Draft, view: &ClusterView, name: &str, count: u16) -> Outcome<()> {
    let (keyspace, _, partitions) = find_published(draft, name)?;
    let has = counted(partitions, "partition");
    if count == partitions {
        draft.note(format!("keyspace {name} already has {has}"));
        if let Some(pending) = draft.metadata.splits.remove(&keyspace.placement) {
            draft.note(format!("its pending split into {pending} partitions is cancelled"));
        }
        return Ok(());
    }
    check_partitions(draft, keyspace.mode, count)?;
    if count < partitions {
        refuse!("keyspace {name} has {has}, and partitions cannot be merged");
    }
    check_placement_ids(draft)?;
    draft.note(format!("keyspace {name} goes from {has} to {count}; only a backup and a restore with --partitions can undo that"));
    if partitions == 1 && keyspace.mode == Mode::Strong {
        draft.note(
            "once it is sharded, the keys of a transaction must share a slot (CROSSSLOT \
             otherwise; use hash tags), and MSET is atomic and pipelined writes are ordered only \
             per slot",
        );
    }
    note_shared_placement(draft, &keyspace);
    draft.metadata.splits.insert(keyspace.placement, count);
    crate::split::start_pending(draft, view);
    if draft.metadata.splits.contains_key(&keyspace.placement) {
        draft.note("the split starts once the keyspace is available and its running moves end");
    }
    Ok(())
}

pub(super) fn remove(draft: &mut Draft, name: &str) -> Outcome<()> {
    let (keyspace, ..) = find(draft, name)?;
    if keyspace.is_default() {
        refuse!("keyspace {name} cannot be dropped; FLUSHDB deletes its keys");
    }
    delete(draft, &keyspace);
    draft.note(format!("keyspace {name} and all its keys are deleted; this cannot be undone"));
    Ok(())
}

/// Takes a keyspace out of the layout, with its placement unless that is shared.
pub(super) fn delete(draft: &mut Draft, &Keyspace { id, placement, .. }: &Keyspace) {
    draft.layout.keyspaces.retain(|keyspace| keyspace.id != id);
    seal::lift(draft, id);
    draft.metadata.times.backups.remove(&id);
    draft.metadata.times.swaps.remove(&id);
    draft.metadata.settings.remove(&Fence::Swap(id).setting());
    CachePolicy::default().store(&mut draft.metadata.settings, id);
    if draft.layout.keyspaces.iter().all(|keyspace| keyspace.placement != placement) {
        draft.metadata.splits.remove(&placement);
        if let Some(parent) = draft.layout.placements.remove(&placement).and_then(|one| one.parent)
        {
            draft.layout.placements.remove(&parent);
        }
    }
}

/// A user's keyspace, with its replication factor and its number of partitions.
pub(super) fn find(draft: &Draft, name: &str) -> Outcome<(Keyspace, u8, u16)> {
    let found = draft.keyspaces().find(|(keyspace, _)| keyspace.name == name);
    let (keyspace, placement) = found.ok_or_else(|| Error::NoKeyspace(name.to_owned()))?;
    let partitions = u16::try_from(placement.partitions.len()).unwrap_or(u16::MAX);
    Ok((keyspace.clone(), placement.replication, partitions))
}

/// A restore relies on the partitions of its staging keyspace, and on nobody selecting it.
fn find_published(draft: &Draft, name: &str) -> Outcome<(Keyspace, u8, u16)> {
    let found = find(draft, name)?;
    if found.0.is_staging() {
        refuse!("keyspace {name} belongs to a restore; it can only be dropped");
    }
    Ok(found)
}

fn policy_of(draft: &Draft, keyspace: &Keyspace) -> RegionPolicy {
    let placement = draft.layout.placements.get(&keyspace.placement);
    placement.map(|one| one.regions.clone()).unwrap_or_default()
}

fn with_settings(keyspace: &Keyspace, spec: &KeyspaceSpec) -> Keyspace {
    Keyspace {
        read: spec.read.unwrap_or(keyspace.read),
        write: spec.write.unwrap_or(keyspace.write),
        database: spec.database.unwrap_or(keyspace.database),
        ..keyspace.clone()
    }
}

/// Two eventual keyspaces of a bootstrap layout share one placement.
fn note_shared_placement(draft: &mut Draft, keyspace: &Keyspace) {
    let shares =
        |other: &&Keyspace| other.placement == keyspace.placement && other.id != keyspace.id;
    if let Some(other) = draft.layout.keyspaces.iter().find(shares) {
        draft.note(format!("keyspace {} shares these partitions and changes too", other.name));
    }
}

pub(super) fn usable_nodes(draft: &Draft) -> usize {
    draft.metadata.nodes_in(&[NodeState::Joining, NodeState::Active]).count()
}

pub(super) fn check_name(name: &str) -> Outcome<()> {
    if name.len() > MAX_NAME
        || !name.starts_with(|first: char| first.is_ascii_alphanumeric())
        || !name.chars().all(|one| one.is_ascii_alphanumeric() || "_-.".contains(one))
    {
        refuse!(
            "a keyspace name has 1 to {MAX_NAME} ASCII letters, digits, '_', '-' or '.', and \
             starts with a letter or digit"
        );
    }
    Ok(())
}

fn check_placement_ids(draft: &Draft) -> Outcome<()> {
    let limit = PartitionId::METADATA.placement;
    if draft.metadata.next_placement == limit {
        refuse!("this cluster has reached its limit of {limit} keyspace creations and splits");
    }
    Ok(())
}

pub(super) fn max_partitions(draft: &Draft, mode: Mode) -> u16 {
    match mode {
        Mode::Strong => {
            recommended_partitions(mode, usable_nodes(draft)).max(MAX_STRONG_PARTITIONS)
        }
        Mode::Eventual => MAX_PARTITIONS,
    }
}

fn check_partitions(draft: &Draft, mode: Mode, count: u16) -> Outcome<()> {
    let max = max_partitions(draft, mode);
    if !count.is_power_of_two() || count > max {
        refuse!("the number of partitions must be a power of two from 1 to {max}, not {count}");
    }
    Ok(())
}

fn check_replication(draft: &mut Draft, mode: Mode, asked: u8) -> Outcome<()> {
    if !(1..=MAX_REPLICATION).contains(&asked) {
        refuse!("the replication factor must be between 1 and {MAX_REPLICATION}, not {asked}");
    }
    let nodes = usable_nodes(draft);
    if usize::from(asked) > nodes {
        refuse!(
            "replication factor {asked} needs {asked} active nodes, and the cluster has {nodes}; \
             add nodes with `kvorum server --join`"
        );
    }
    if asked == 2 {
        draft.note(match mode {
            Mode::Strong => {
                "a strong keyspace with two replicas is unavailable while either is down"
            }
            Mode::Eventual => "a quorum of two replicas is both, so it fails while either is down",
        });
    }
    Ok(())
}

pub(super) fn check_settings(draft: &Draft, keyspace: &Keyspace) -> Outcome<()> {
    let Keyspace { read, write, .. } = keyspace;
    match keyspace.mode {
        Mode::Eventual if read.is_of_reads() || write.is_of_reads() => {
            refuse!(
                "the consistency levels of an eventual keyspace are one, quorum and all, and \
                 local_one and local_quorum"
            );
        }
        Mode::Strong if !read.is_of_reads() && *read != Consistency::Quorum => refuse!(
            "the read consistency of a strong keyspace is lease, safe, follower or \
             stale:MILLISECONDS, not {read}"
        ),
        Mode::Strong if *write != Consistency::Quorum => {
            refuse!("the write consistency of a strong keyspace is quorum, not {write}");
        }
        _ => {}
    }
    let Some(number) = keyspace.database else { return Ok(()) };
    if number > MAX_DATABASE {
        refuse!("the database number must be between 0 and {MAX_DATABASE}, not {number}");
    }
    let holds = |other: &&Keyspace| other.database == Some(number) && other.id != keyspace.id;
    if let Some(other) = draft.layout.keyspaces.iter().find(holds) {
        refuse!("database {number} already belongs to keyspace {}", other.name);
    }
    Ok(())
}
