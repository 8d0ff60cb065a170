//! The reconciler of `KvorumKeyspace`.

pub mod drops;

use std::sync::Arc;

use kube::ResourceExt;
use kube::api::ListParams;
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use kvorum_client::{Change, Consistency, KeyspaceInfo, KeyspaceSettings, Locality, Mode};

use crate::connection::connect;
use crate::controller::{BUSY, Context, IDLE, RETRY, write_status};
use crate::deletion::follow_policy;
use crate::error::{Error, Result};
use crate::names::Names;
use crate::objects::Objects;
use crate::resources::keyspace::{KvorumKeyspace, Spec, Status};

/// Creates, alters or splits a keyspace.
pub async fn reconcile(cached: Arc<KvorumKeyspace>, context: Arc<Context>) -> Result<Action> {
    let (objects, _lock) = context.lock(Names::beside(&*cached, &cached.spec.cluster)).await;
    let all = objects.api::<KvorumKeyspace>().list(&ListParams::default()).await?.items;
    let Some(resource) = all.iter().find(|live| live.uid() == cached.uid()) else {
        return Ok(Action::await_change());
    };
    let tie = drops::record(&objects, resource, resource.status.as_ref().and_then(|one| one.id));
    let Some((resource, ())) = &follow_policy(&objects, resource, tie).await? else {
        return Ok(Action::await_change());
    };
    let old = resource.status.clone().unwrap_or_default();
    let mut status = old.clone();
    let outcome = match rival(resource, &all) {
        Some(other) => Err(Error::Invalid(format!("KvorumKeyspace {other} manages this keyspace"))),
        None => converge(&objects, resource, &mut status).await,
    };
    let (reason, message, delay) = match &outcome {
        Ok(None) => ("Ready", String::new(), IDLE),
        Ok(Some(activity)) => ("Updating", activity.clone(), BUSY),
        Err(error) => (error.reason(), error.to_string(), RETRY),
    };
    let ready = matches!(outcome, Ok(None));
    if status.conditions.set(resource.metadata.generation, "Ready", ready, reason, &message) {
        let type_ = if outcome.is_ok() { EventType::Normal } else { EventType::Warning };
        context.event(resource, type_, reason, &message).await;
    }
    write_status(&objects, resource, &old, &status).await?;
    Ok(Action::requeue(delay))
}

/// Takes one step. Returns what is going on, or nothing if the keyspace matches its spec.
async fn converge(
    objects: &Objects,
    resource: &KvorumKeyspace,
    status: &mut Status,
) -> Result<Option<String>> {
    let name = name_of(resource);
    let client = connect(objects).await?;
    let cluster = client.cluster_status(true).await?;
    // A resource that was created again must not adopt a keyspace that is about to be dropped.
    drops::execute(objects, &client, |dropped| dropped == name).await?;
    let actual = client.keyspaces().await?.into_iter().find(|one| one.name == name);
    if let Some(change) = next_change(&name, &resource.spec, actual.as_ref())? {
        let notes = client.apply(&change).await?.notes;
        return Ok(Some(if notes.is_empty() {
            "settings changed".into()
        } else {
            notes.join("; ")
        }));
    }
    if let Some(actual) = actual {
        if status.id != Some(actual.id) {
            drops::record(objects, resource, Some(actual.id)).await?;
        }
        status.id = Some(actual.id);
        status.mode = actual.mode;
        status.replication_factor = actual.replication_factor;
        status.partitions = actual.partitions;
    }
    // An alter may have failed after its commit. A dry run is refused for as long as the replicas
    // have not confirmed it.
    if !status.conditions.holds(resource.metadata.generation, "Ready") {
        client.plan(&Change::AlterKeyspace(name.clone(), settings(&resource.spec)?)).await?;
    }
    Ok(cluster.unready_keyspaces.contains(&name).then(|| "waiting for leaders".to_owned()))
}

/// The command that brings a keyspace closer to its spec.
fn next_change(name: &str, spec: &Spec, actual: Option<&KeyspaceInfo>) -> Result<Option<Change>> {
    let mut settings = settings(spec)?;
    let Some(actual) = actual else {
        settings.partitions = spec.partitions;
        return Ok(Some(Change::CreateKeyspace(name.to_owned(), settings)));
    };
    let differs =
        |wanted: &Option<String>, actual: &str| wanted.as_ref().is_some_and(|one| one != actual);
    if differs(&spec.mode, &actual.mode) {
        let text = format!("keyspace {name} is {}, and its mode cannot be changed", actual.mode);
        return Err(Error::Invalid(text));
    }
    let regions = spec.regions.clone().unwrap_or_default();
    if regions != actual.regions {
        settings.regions = Some(regions);
    }
    if spec.leader_region != actual.leader_region {
        settings.leader_region = Some(spec.leader_region.clone());
    }
    let altered = spec.replication_factor.is_some_and(|one| one != actual.replication_factor)
        || spec.regions.clone().unwrap_or_default() != actual.regions
        || spec.leader_region != actual.leader_region
        || spec.database.is_some() && spec.database != actual.database
        || differs(&spec.read_consistency, &actual.read_consistency)
        || differs(&spec.write_consistency, &actual.write_consistency);
    if altered {
        return Ok(Some(Change::AlterKeyspace(name.to_owned(), settings)));
    }
    // A sharded keyspace also splits by itself as the cluster grows.
    let split = spec.partitions.filter(|&count| count > actual.partitions);
    Ok(split.map(|count| Change::SplitKeyspace(name.to_owned(), count)))
}

fn settings(spec: &Spec) -> Result<KeyspaceSettings> {
    let mut settings = KeyspaceSettings::default();
    settings.mode = spec
        .mode
        .as_ref()
        .map(|mode| if mode == "eventual" { Mode::Eventual } else { Mode::Strong });
    settings.replication_factor = spec.replication_factor;
    settings.regions.clone_from(&spec.regions);
    settings.leader_region = spec.leader_region.clone().map(Some);
    settings.database = spec.database.map(Some);
    (settings.read_consistency, settings.read_locality) = level(spec.read_consistency.as_deref())?;
    (settings.write_consistency, settings.write_locality) =
        level(spec.write_consistency.as_deref())?;
    Ok(settings)
}

fn level(text: Option<&str>) -> Result<(Option<Consistency>, Locality)> {
    let local = text.and_then(|text| text.strip_prefix("local_"));
    let level = local.or(text).map(str::parse::<Consistency>).transpose();
    let level = level.map_err(|error| Error::Invalid(error.to_string()))?;
    Ok((level, if local.is_some() { Locality::Region } else { Locality::Global }))
}

/// Another resource that has the better claim to the keyspace: it manages it already, or is older.
fn rival(resource: &KvorumKeyspace, all: &[KvorumKeyspace]) -> Option<String> {
    let key = |one: &KvorumKeyspace| (one.spec.cluster.clone(), name_of(one));
    let first = all.iter().filter(|one| key(one) == key(resource)).min_by_key(|one| {
        let unbound = one.status.as_ref().is_none_or(|status| status.id.is_none());
        (unbound, one.creation_timestamp(), one.name_any())
    });
    first.map(ResourceExt::name_any).filter(|name| *name != resource.name_any())
}

fn name_of(resource: &KvorumKeyspace) -> String {
    resource.spec.name.clone().unwrap_or_else(|| resource.name_any())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn spec(mut fields: Value) -> Spec {
        fields["cluster"] = json!("kv");
        serde_json::from_value(fields).unwrap()
    }

    fn existing() -> KeyspaceInfo {
        let mut info = KeyspaceInfo::default();
        (info.mode, info.replication_factor, info.partitions) = ("eventual".into(), 3, 16);
        (info.read_consistency, info.write_consistency) = ("quorum".into(), "quorum".into());
        info
    }

    #[test]
    fn unset_fields_and_fewer_partitions_change_nothing() {
        let spec = spec(json!({"partitions": 8, "readConsistency": "quorum"}));
        assert_eq!(next_change("a", &spec, Some(&existing())).unwrap(), None);
    }

    #[test]
    fn more_partitions_split_and_another_mode_is_invalid() {
        let change = |fields| next_change("a", &spec(fields), Some(&existing()));
        let split = Change::SplitKeyspace("a".into(), 32);
        assert_eq!(change(json!({"partitions": 32})).unwrap(), Some(split));
        assert!(matches!(change(json!({"mode": "strong"})), Err(Error::Invalid(_))));
    }

    #[test]
    fn sets_local_consistency_and_clears_dropped_regions() {
        let mut actual = existing();
        actual.regions.insert("eu".into(), 3);
        let spec = spec(json!({"readConsistency": "local_one"}));
        let Ok(Some(Change::AlterKeyspace(_, settings))) = next_change("a", &spec, Some(&actual))
        else {
            panic!("expected an alteration");
        };
        assert_eq!(settings.read_consistency, Some(Consistency::One));
        assert_eq!(
            (settings.read_locality, settings.write_locality),
            (Locality::Region, Locality::Global)
        );
        assert_eq!(settings.regions, Some([].into()));
    }

    #[test]
    fn second_resource_cannot_claim_managed_keyspace() {
        let mut all = ["a", "b"].map(|name| KvorumKeyspace::new(name, spec(json!({"name": "x"}))));
        all[1].status = Some(Status { id: Some(7), ..Status::default() });
        assert_eq!((rival(&all[0], &all), rival(&all[1], &all)), (Some("b".into()), None));
    }
}
