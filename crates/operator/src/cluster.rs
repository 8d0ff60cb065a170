//! The reconciler of `KvorumCluster`.
//!
//! Each pass observes Kubernetes and kvorum (`state`), creates missing objects (`provision`),
//! decides on at most one change (`step`), makes it (`execute`) and reports it (`status`).

mod backup;
mod credentials;
mod execute;
mod gateways;
mod manifests;
mod observe;
mod pod;
mod provision;
mod state;
mod status;
mod step;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Secret};
use kube::ResourceExt;
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use kvorum_client::Client;

use self::manifests::Manifests;
use self::state::State;
use self::status::Progress;
use crate::controller::{BUSY, Context, IDLE, RETRY, has_finalizer, set_finalizer, write_status};
use crate::error::Result;
use crate::names::Names;
use crate::objects::Objects;
use crate::resources::DeletionPolicy;
use crate::resources::cluster::KvorumCluster;

/// Brings a cluster one step closer to its spec.
pub async fn reconcile(cached: Arc<KvorumCluster>, context: Arc<Context>) -> Result<Action> {
    let (objects, _lock) = context.lock(Names::beside(&*cached, &cached.name_any())).await;
    let Some(resource) = objects.api::<KvorumCluster>().get_opt(&cached.name_any()).await? else {
        return Ok(Action::await_change());
    };
    let deletes = resource.spec.deletion_policy == DeletionPolicy::Delete;
    if resource.metadata.deletion_timestamp.is_some() {
        if deletes && has_finalizer(&resource) {
            delete_data(&objects).await?;
        }
        set_finalizer(&objects, &resource, false).await?;
        return Ok(Action::await_change());
    }
    set_finalizer(&objects, &resource, deletes).await?;

    let manifests = Manifests::new(&resource, &objects.names);
    let (mut state, client) = observe::observe(&objects, &manifests).await?;
    let old = resource.status.clone().unwrap_or_default();
    state.current_revision.clone_from(&old.current_revision);
    let outcome: Result<Progress> = async {
        credentials::provision(&objects, &manifests, &state).await?;
        pod::validate(&resource.spec)?;
        provision::provision(&objects, &manifests, &state).await?;
        let (maintained, progress) =
            advance(&objects, &manifests, &mut state, client.as_ref()).await;
        if let Ok(Progress { reason, message, acted: true }) = &progress {
            context.event(&resource, EventType::Normal, reason, message).await;
        }
        maintained.and(progress)
    }
    .await;

    let (new, warnings) = status::report(&resource, &objects.names, &state, &outcome);
    write_status(&objects, &resource, &old, &new).await?;
    for (reason, message) in warnings {
        context.event(&resource, EventType::Warning, reason, &message).await;
    }
    Ok(Action::requeue(match outcome {
        Ok(progress) if progress.is_stable() => IDLE,
        Ok(_) => BUSY,
        Err(_) => RETRY,
    }))
}

/// Expands the volumes, schedules the backups and takes the next step. None holds up another: a
/// larger volume may be what a refused drain needs.
async fn advance(
    objects: &Objects,
    manifests: &Manifests<'_>,
    state: &mut State,
    client: Option<&Client>,
) -> (Result<()>, Result<Progress>) {
    let expanded = provision::expand_volumes(objects, manifests, state).await;
    let scheduled = backup::provision(objects, manifests, state).await;
    let progress = async {
        let mut step = step::next(manifests.spec(), state);
        while let Some((node, why)) = execute::refusal(state, client, &step).await? {
            state.refusals.insert(node, why);
            step = step::next(manifests.spec(), state);
        }
        execute::execute(objects, manifests, state, client, step).await
    };
    (expanded.and(scheduled), progress.await)
}

/// Deletes what has no owner reference, and so would outlive the resource.
async fn delete_data(objects: &Objects) -> Result<()> {
    for set in objects.list::<StatefulSet>("node").await? {
        objects.delete::<StatefulSet>(&set.name_any()).await?;
    }
    for component in ["node", "retired"] {
        for claim in objects.list::<PersistentVolumeClaim>(component).await? {
            objects.delete::<PersistentVolumeClaim>(&claim.name_any()).await?;
        }
    }
    for suffix in ["ca", "secrets"] {
        objects.delete::<Secret>(&objects.names.of(suffix)).await?;
    }
    Ok(())
}
