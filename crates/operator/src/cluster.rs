//! The reconciler of `KvorumCluster`.
//!
//! Each pass observes Kubernetes and kvorum (`state`), creates missing objects (`provision`),
//! decides on at most one change (`step`), makes it (`execute`) and reports it (`status`).

mod backup;
mod credentials;
pub mod deletion;
mod execute;
mod gateways;
mod manifests;
mod network;
mod observe;
mod pod;
mod provision;
mod state;
mod status;
mod step;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use kube::ResourceExt;
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use kvorum_client::Client;

use self::manifests::Manifests;
use self::state::State;
use self::status::Progress;
use crate::controller::{BUSY, Context, IDLE, RETRY, write_status};
use crate::deletion::follow_policy;
use crate::error::{Error, Result};
use crate::keyspace::drops;
use crate::names::Names;
use crate::objects::Objects;
use crate::resources::cluster::KvorumCluster;

/// Brings a cluster one step closer to its spec.
pub async fn reconcile(cached: Arc<KvorumCluster>, context: Arc<Context>) -> Result<Action> {
    let (objects, _lock) = context.lock(Names::beside(&*cached, &cached.name_any())).await;
    let Some(resource) = objects.api::<KvorumCluster>().get_opt(&cached.name_any()).await? else {
        return Ok(Action::await_change());
    };
    let record = deletion::record(&objects, &resource);
    let Some((resource, doomed)) = follow_policy(&objects, &resource, record).await? else {
        return Ok(Action::await_change());
    };

    let manifests = Manifests::new(&resource, &objects.names);
    let (mut state, client) = observe::observe(&objects, &manifests).await?;
    let old = resource.status.clone().unwrap_or_default();
    state.current_revision.clone_from(&old.current_revision);
    let outcome: Result<Progress> = async {
        if let Some(name) = doomed {
            let text = format!("waiting for the deletion of {name}, of an earlier cluster");
            return Err(Error::Unavailable(text));
        }
        credentials::provision(&objects, &manifests, &state).await?;
        pod::validate(&resource.spec)?;
        // The policy comes before the first pod, but its failure holds up no running cluster.
        let isolated = match network::provision(&objects, &manifests, &state).await {
            Err(error) if state.is_idle() => return Err(error),
            other => other,
        };
        provision::provision(&objects, &manifests, &state).await?;
        let (maintained, progress) =
            advance(&objects, &manifests, &mut state, client.as_ref()).await;
        if let Ok(Progress { reason, message, acted: true }) = &progress {
            context.event(&resource, EventType::Normal, reason, message).await;
        }
        isolated.and(maintained).and(progress)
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

/// Expands the volumes, schedules the backups, drops keyspaces and takes the next step. None holds
/// up another: a larger volume may be what a refused drain needs.
async fn advance(
    objects: &Objects,
    manifests: &Manifests<'_>,
    state: &mut State,
    client: Option<&Client>,
) -> (Result<()>, Result<Progress>) {
    let expanded = provision::expand_volumes(objects, manifests, state).await;
    let scheduled = backup::provision(objects, manifests, state).await;
    let dropped = match client {
        Some(client) => drops::execute(objects, client, |_| true).await,
        None => Ok(()),
    };
    let progress = async {
        let mut step = step::next(manifests.spec(), state);
        while let Some((node, why)) = execute::refusal(state, client, &step).await? {
            state.refusals.insert(node, why);
            step = step::next(manifests.spec(), state);
        }
        execute::execute(objects, manifests, state, client, step).await
    };
    (expanded.and(scheduled).and(dropped), progress.await)
}
