//! Collects the state of a cluster from Kubernetes and kvorum.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{self, ConfigMap, PersistentVolumeClaim};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::{Resource, ResourceExt};
use kvorum_client::Client;

use super::manifests::Manifests;
use super::state::{Check, Location, Node, Pod, State, Volume};
use crate::connection::{connect_to, is_running};
use crate::error::Result;
use crate::names::{
    CLASS, EMPTIED, INITIAL_NODES, LEAVING, REPLACE, REVISION, SIZE, STALE_POD, TOPOLOGY_ZONE,
    ZONE, annotation, node_of,
};
use crate::objects::Objects;

/// The time that Services and clients get to pick up a ready pod before the next one stops.
const MIN_READY: SignedDuration = SignedDuration::from_secs(5);
/// A pod that cannot start for this long is not merely restarting.
const FAILING_AFTER: SignedDuration = SignedDuration::from_secs(60);

/// The state, and a client if the cluster has a metadata quorum.
pub async fn observe(
    objects: &Objects,
    manifests: &Manifests<'_>,
) -> Result<(State, Option<Client>)> {
    let mut state = State { revision: manifests.revision().to_owned(), ..State::default() };
    let claims = by_node(objects.list::<PersistentVolumeClaim>("node").await?);
    let sets = by_node(objects.list::<StatefulSet>("node").await?);
    let configs = by_node(objects.list::<ConfigMap>("node").await?);
    let pods = objects.list::<v1::Pod>("node").await?;
    let check = objects.api::<v1::Pod>().get_opt(&objects.names.of("check")).await?;
    state.check = check.map_or(Check::Absent, |pod| check_of(&pod, &state.revision));
    let client = read_metadata(objects, &pods, &mut state).await;
    let client = client.map_err(|error| state.unavailable = error.to_string()).ok();
    let pods = by_node(pods);

    let members = state.cluster.iter().flat_map(|cluster| &cluster.nodes);
    let members: BTreeMap<_, _> = members.map(|member| (member.id, member)).collect();
    let live = claims.values().filter(|claim| claim.metadata.deletion_timestamp.is_none());
    let marked =
        live.map(ResourceExt::annotations).chain(sets.values().map(ResourceExt::annotations));
    let initial = marked.filter_map(|marks| marks.get(INITIAL_NODES)?.parse().ok()).max();
    let is_new = claims.is_empty() && sets.is_empty() && pods.is_empty();
    state.bootstrap =
        initial.or(is_new.then_some(manifests.spec().replicas)).filter(|_| state.cluster.is_none());
    let initial = state.bootstrap.unwrap_or(0);
    let mut ids: Vec<u32> = claims
        .keys()
        .chain(sets.keys())
        .chain(members.keys())
        .copied()
        .chain(1..=initial)
        .collect();
    ids.sort_unstable();
    ids.dedup();
    state.highest = ids.last().copied().unwrap_or(0);
    for id in ids {
        let claim = claims.get(&id);
        let set = sets.get(&id);
        let config = configs.get(&id);
        let node = Node {
            id,
            volume: claim.map_or(Volume::Missing, volume_of),
            size: claim
                .filter(|claim| phase(claim) == Some("Bound"))
                .and_then(|claim| annotation(claim, SIZE)),
            unbound: claim.is_some_and(is_unbound),
            class: claim.and_then(|claim| annotation(claim, CLASS)),
            initial: claim.is_some_and(|claim| claim.annotations().contains_key(INITIAL_NODES))
                || set.is_some_and(|set| set.annotations().contains_key(INITIAL_NODES)),
            emptied: claim.is_some_and(|claim| claim.annotations().contains_key(EMPTIED)),
            leaving: claim.is_some_and(|claim| claim.annotations().contains_key(LEAVING)),
            pinned_zone: claim
                .and_then(|claim| annotation(claim, ZONE))
                .or_else(|| annotation(set?, ZONE)),
            location: config.map(location_of),
            template: set.map(|set| annotation(set, REVISION).unwrap_or_default()),
            orphaned: set.is_some_and(|set| {
                set.owner_references().is_empty() && set.metadata.deletion_timestamp.is_none()
            }),
            pod: pods.get(&id).map(|pod| pod_of(pod, config, set)),
            member: members.get(&id).map(|&member| member.clone()),
        };
        // A node that was joined by hand has another address, and is not ours to manage.
        let is_member =
            node.member.as_ref().is_some_and(|member| member.address == objects.names.address(id));
        let has_volume = matches!(node.volume, Volume::Present | Volume::Condemned | Volume::Lost);
        if has_volume || set.is_some() || id <= initial || is_member && !node.is_departing() {
            state.nodes.push(node);
        }
    }
    Ok((state, client))
}

async fn read_metadata(objects: &Objects, pods: &[v1::Pod], state: &mut State) -> Result<Client> {
    let client = connect_to(objects, pods).await?;
    let cluster = client.cluster_status(true).await?;
    state.keyspaces = client.keyspaces().await?;
    state.cluster = Some(cluster);
    Ok(client)
}

fn by_node<K: Resource>(objects: Vec<K>) -> BTreeMap<u32, K> {
    objects.into_iter().filter_map(|object| Some((node_of(&object)?, object))).collect()
}

fn phase(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.status.as_ref()?.phase.as_deref()
}

/// A claim that somebody else made, as for a restore, has no size annotation and is left alone.
fn is_unbound(claim: &PersistentVolumeClaim) -> bool {
    claim.annotations().contains_key(SIZE)
        && claim.spec.iter().all(|spec| spec.volume_name.is_none())
}

fn volume_of(claim: &PersistentVolumeClaim) -> Volume {
    match phase(claim) {
        Some("Lost") if claim.metadata.deletion_timestamp.is_some() => Volume::Released,
        _ if claim.metadata.deletion_timestamp.is_some() => Volume::Terminating,
        Some("Lost") => Volume::Lost,
        Some("Bound") if annotation(claim, REPLACE).as_deref() == Some("true") => Volume::Condemned,
        _ => Volume::Present,
    }
}

fn location_of(config: &ConfigMap) -> Location {
    let get =
        |key| config.data.as_ref().and_then(|data| data.get(key)).cloned().unwrap_or_default();
    Location { region: get("KVORUM_REGION"), zone: get("KVORUM_ZONE") }
}

fn pod_of(pod: &v1::Pod, config: Option<&ConfigMap>, set: Option<&StatefulSet>) -> Pod {
    let conditions = || pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let running = is_running(pod);
    let now = Timestamp::now();
    let readiness = conditions().find(|one| one.type_ == "Ready");
    let ready = running && readiness.is_some_and(|one| one.status == "True");
    let since = readiness.and_then(|one| one.last_transition_time.as_ref());
    let since = since.or(pod.metadata.creation_timestamp.as_ref());
    let lasts = |time| since.is_some_and(|since| now.duration_since(since.0) >= time);
    let machine = pod.spec.as_ref().and_then(|spec| spec.node_name.clone());
    // The timestamp is the end of the grace period.
    let deletion = pod.metadata.deletion_timestamp.as_ref();
    let overdue = deletion.is_some_and(|end| end.0 < now);
    let fencing = machine.as_ref().filter(|_| overdue).map(|machine| {
        format!(
            "machine {machine} has not stopped its pod; if the machine is powered off, delete its \
             Node or taint that node.kubernetes.io/out-of-service=nodeshutdown:NoExecute"
        )
    });
    let problem = fencing.or_else(|| problem_of(pod)).or_else(|| {
        conditions()
            .find(|one| one.type_ == "PodScheduled" && one.status == "False")?
            .message
            .clone()
    });
    let zone = |spec: &v1::PodSpec| spec.node_selector.as_ref()?.get(TOPOLOGY_ZONE).cloned();
    let template = set.and_then(|set| set.spec.as_ref()?.template.spec.as_ref());
    Pod {
        uid: pod.uid().unwrap_or_default(),
        machine,
        revision: annotation(pod, REVISION).unwrap_or_default(),
        stale: config.and_then(|config| annotation(config, STALE_POD)) == pod.uid(),
        terminating: deletion.is_some(),
        overdue,
        misplaced: template.is_some_and(|spec| zone(spec) != pod.spec.as_ref().and_then(zone)),
        failing: !running && deletion.is_none() && problem.is_some() && lasts(FAILING_AFTER),
        running,
        ready,
        available: ready && lasts(MIN_READY),
        problem,
    }
}

fn check_of(pod: &v1::Pod, revision: &str) -> Check {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    // A sidecar can keep the pod running after the check has ended.
    let exit = container_of(pod).and_then(|one| one.state.as_ref()?.terminated.as_ref());
    match phase {
        _ if pod.metadata.deletion_timestamp.is_some() => Check::Ending,
        _ if annotation(pod, REVISION).as_deref() != Some(revision) => Check::Outdated,
        _ if exit.is_some_and(|exit| exit.exit_code == 0) => Check::Passed,
        // Evicted: the kubelet restarts a check that fails by itself.
        Some("Failed") => Check::Outdated,
        _ => problem_of(pod).map_or(Check::Running, Check::Failed),
    }
}

fn container_of(pod: &v1::Pod) -> Option<&v1::ContainerStatus> {
    pod.status.as_ref()?.container_statuses.iter().flatten().find(|one| one.name == "kvorum")
}

/// The last log line of a container that has failed, or the reason why it cannot start.
fn problem_of(pod: &v1::Pod) -> Option<String> {
    let container = container_of(pod)?;
    let states = container.state.iter().chain(&container.last_state);
    if let Some(exit) = states.flat_map(|state| &state.terminated).find(|exit| exit.exit_code != 0)
    {
        let line = exit.message.as_deref().unwrap_or_default().lines().last().unwrap_or_default();
        return Some(format!("exit code {}: {line}", exit.exit_code));
    }
    let reason = container.state.as_ref()?.waiting.as_ref()?.reason.clone();
    reason.filter(|reason| !matches!(reason.as_str(), "ContainerCreating" | "PodInitializing"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn check_result_ignores_sidecar_state() {
        let check = |own: serde_json::Value, sidecar: serde_json::Value| {
            let statuses =
                json!([{"name": "proxy", "state": sidecar}, {"name": "kvorum", "state": own}]);
            let status = json!({"phase": "Running", "containerStatuses": statuses});
            let pod = json!({"metadata": {"annotations": {REVISION: "a"}}, "status": status});
            check_of(&serde_json::from_value(pod).unwrap(), "a")
        };
        let running = || json!({"running": {}});
        let exit = |code: i32| json!({"terminated": {"exitCode": code}});
        assert_eq!(check(exit(0), running()), Check::Passed);
        assert_eq!(check(running(), exit(0)), Check::Running);
        assert!(matches!(check(exit(78), running()), Check::Failed(_)));
    }

    #[test]
    fn overdue_terminating_pod_asks_for_fencing() {
        let observed = |end: &str| {
            let pod = json!({"metadata": {"deletionTimestamp": end}, "spec": {"containers": [], "nodeName": "m1"}});
            pod_of(&serde_json::from_value(pod).unwrap(), None, None)
        };
        let dead = observed("2020-01-01T00:00:00Z");
        let stopping = observed("2999-01-01T00:00:00Z");
        assert!(dead.overdue && dead.problem.unwrap().contains("out-of-service"));
        assert!(!stopping.overdue && stopping.problem.is_none());
    }
}
