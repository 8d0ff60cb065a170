//! Validation of the region settings of a keyspace.

use kvorum_core::layout::{Placement, RegionPolicy};
use kvorum_core::{Mode, Outcome, counted};

use super::KeyspaceSpec;
use crate::draft::{Draft, refuse};

/// The policy that a spec makes of the present one.
pub(super) fn policy(old: &RegionPolicy, spec: &KeyspaceSpec) -> RegionPolicy {
    RegionPolicy {
        replicas: spec.regions.as_ref().unwrap_or(&old.replicas).clone(),
        leader: spec.leader_region.as_ref().unwrap_or(&old.leader).clone(),
    }
}

/// Checks a new policy, and returns its replication factor if it has one.
pub(super) fn check(
    draft: &mut Draft,
    mode: Mode,
    [old, new]: [&RegionPolicy; 2],
    spec: &KeyspaceSpec,
) -> Outcome<Option<u8>> {
    let local = spec.read.into_iter().chain(spec.write).any(|level| level.is_local());
    if let Some(leader) = &new.leader {
        if mode == Mode::Eventual {
            refuse!("an eventual keyspace has no leaders, and so no leader region");
        }
        if !new.replicas.is_empty() && !new.replicas.contains_key(leader) {
            refuse!("the leader region {leader:?} must be one of the keyspace's regions");
        }
        if new.leader != old.leader {
            check_nodes(draft, leader, 1)?;
        }
    }
    if new.replicas.is_empty() {
        let members = draft.metadata.members().map(|(node, _)| node);
        if local && draft.metadata.regions().span(members) {
            draft.note(
                "without --regions, a region may hold one replica of a key or none; a local level \
                 is then no more durable than one, or refused",
            );
        }
        return Ok(None);
    }
    let total: usize = new.replicas.values().copied().map(usize::from).sum();
    let Some(sum) = u8::try_from(total).ok().filter(|_| total <= Placement::MAX_REPLICAS) else {
        refuse!("the regions have at most {} replicas, not {total}", Placement::MAX_REPLICAS);
    };
    if let Some(asked) = spec.replication.filter(|asked| *asked != sum) {
        refuse!(
            "the replication factor is the sum over the regions, {sum}, not {asked}; set or clear \
             the regions instead"
        );
    }
    for (region, &count) in new.replicas.iter().filter(|_| new.replicas != old.replicas) {
        if count == 0 {
            refuse!("region {region:?} needs at least one replica; leave it out instead");
        }
        if old.replicas.get(region).is_none_or(|before| *before < count) {
            check_nodes(draft, region, count.into())?;
        }
        if mode == Mode::Strong && new.replicas.len() > 1 && 2 * count >= sum {
            draft.note(format!("without region {region}, the keyspace has no majority"));
        }
    }
    Ok(Some(sum))
}

fn check_nodes(draft: &Draft, region: &str, need: usize) -> Outcome<()> {
    let nodes = if region.is_empty() { 0 } else { draft.active_in(region).count() };
    if nodes == 0 {
        let mut known: Vec<String> = draft.metadata.regions().names.into_values().collect();
        known.sort_unstable();
        known.dedup();
        let advice = match known.is_empty() {
            true => "start the nodes with --region".to_owned(),
            false => format!("the regions are {}", known.join(", ")),
        };
        refuse!("region {region:?} has no active node; {advice}");
    }
    if nodes < need {
        refuse!(
            "region {region} has {}, too few for {need} replicas; add nodes with `kvorum server \
             --join --region {region}`",
            counted(nodes, "active node")
        );
    }
    Ok(())
}
