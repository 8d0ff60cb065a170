//! The watches of the three controllers, and what their reconcilers share.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::{LocalBoxFuture, select_all};
use futures::{FutureExt, StreamExt};
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod};
use kube::api::{ListParams, PartialObjectMeta, Patch, PatchParams};
use kube::runtime::controller::{self, Action};
use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use kube::runtime::reflector::ObjectRef;
use kube::runtime::{Controller, watcher};
use kube::{Api, Client, Resource, ResourceExt};
use serde::Serialize;
use serde_json::json;
use tokio::sync::OwnedMutexGuard;

use crate::error::{Error, Result};
use crate::names::{CLUSTER, COMPONENT, Names};
use crate::objects::{Kind, MANAGER, Objects};
use crate::resources::cluster::KvorumCluster;
use crate::resources::keyspace::KvorumKeyspace;
use crate::{cluster, keyspace, rebalance};

/// The polling interval while kvorum works on a change.
pub const BUSY: Duration = Duration::from_secs(2);
/// The polling interval otherwise. Neither kvorum nor Secrets are watched.
pub const IDLE: Duration = Duration::from_secs(15);
/// The delay after an error.
pub const RETRY: Duration = Duration::from_secs(5);
/// Kubernetes limits the note of an event to 1,024 bytes.
const MAX_NOTE: usize = 1024;

/// Runs the controllers in these namespaces, or in all if there is none.
pub async fn run(client: Client, namespaces: &[String], identity: String) {
    let reporter = Reporter { controller: MANAGER.to_owned(), instance: Some(identity) };
    let recorder = Recorder::new(client.clone(), reporter);
    let context = Arc::new(Context { client, recorder, locks: Mutex::default() });
    let scopes = namespaces.iter().map(|name| Some(name.as_str()));
    let controllers = scopes.chain(namespaces.is_empty().then_some(None)).flat_map(|scope| {
        let all = watcher::Config::default;
        let ours = || watcher::Config::default().labels(CLUSTER);
        let clusters = Controller::new(context.scoped(scope), all())
            .watches(context.scoped::<PartialObjectMeta<Pod>>(scope), ours(), cluster_of)
            .watches(
                context.scoped::<PartialObjectMeta<PersistentVolumeClaim>>(scope),
                ours(),
                cluster_of,
            )
            // The cluster's reconciler drops the keyspace of a deleted resource.
            .watches(context.scoped::<KvorumKeyspace>(scope), all(), |keyspace| {
                Some(ObjectRef::new(&keyspace.spec.cluster).within(&keyspace.namespace()?))
            });
        [
            drive(clusters, cluster::reconcile, &context),
            drive(Controller::new(context.scoped(scope), all()), keyspace::reconcile, &context),
            drive(Controller::new(context.scoped(scope), all()), rebalance::reconcile, &context),
            finish_deletions(context.scoped(scope), Arc::clone(&context)).boxed_local(),
        ]
    });
    select_all(controllers).await;
}

/// The state that all reconcilers share.
pub struct Context {
    client: Client,
    recorder: Recorder,
    locks: Mutex<HashMap<Names, Arc<tokio::sync::Mutex<()>>>>,
}

impl Context {
    /// Exclusive access to a cluster, so that two resources cannot both start a drain.
    pub async fn lock(&self, names: Names) -> (Objects, OwnedMutexGuard<()>) {
        let lock = {
            let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
            locks.retain(|_, lock| Arc::strong_count(lock) > 1);
            Arc::clone(locks.entry(names.clone()).or_default())
        };
        (Objects::new(self.client.clone(), names), lock.lock_owned().await)
    }

    /// Logs and publishes an event. A failure to publish does not fail the reconciliation.
    pub async fn event(&self, object: &impl Kind, type_: EventType, reason: &str, note: &str) {
        tracing::info!(reason, note);
        let event = Event {
            type_,
            reason: reason.to_owned(),
            note: note.get(..note.floor_char_boundary(MAX_NOTE)).map(str::to_owned),
            // The recorder merges events of one reason and action, whatever their notes.
            action: format!("Reconcile-{}", crate::objects::hash(&json!(note))),
            secondary: None,
        };
        if let Err(error) = self.recorder.publish(&event, &object.object_ref(&())).await {
            tracing::warn!(%error, "cannot publish an event");
        }
    }

    fn scoped<K: Kind>(&self, namespace: Option<&str>) -> Api<K> {
        let client = || self.client.clone();
        namespace.map_or_else(|| Api::all(client()), |name| Api::namespaced(client(), name))
    }
}

/// Writes a status if it has changed.
pub async fn write_status<K: Kind, S: PartialEq + Serialize>(
    objects: &Objects,
    object: &K,
    old: &S,
    new: &S,
) -> Result<()> {
    if old != new {
        let patch = json!({"apiVersion": K::api_version(&()), "kind": K::kind(&()), "status": new});
        let params = PatchParams::apply(MANAGER).force();
        objects.api::<K>().patch_status(&object.name_any(), &params, &Patch::Apply(patch)).await?;
    }
    Ok(())
}

fn drive<K, F>(
    controller: Controller<K>,
    reconcile: fn(Arc<K>, Arc<Context>) -> F,
    context: &Arc<Context>,
) -> LocalBoxFuture<'static, ()>
where
    K: Kind + Send + Sync + 'static,
    F: Future<Output = Result<Action>> + Send + 'static,
{
    let config = controller::Config::default().debounce(Duration::from_millis(200)).concurrency(8);
    let retry = |_, _: &Error, _| Action::requeue(RETRY);
    let results = controller.with_config(config).run(reconcile, retry, Arc::clone(context));
    let logged = results.for_each(|result| async move {
        match result {
            Ok(_) | Err(controller::Error::ObjectNotFound(_)) => {}
            Err(error) => tracing::warn!("{:#}", anyhow::Error::new(error)),
        }
    });
    logged.boxed_local()
}

/// Polls the deletion records of clusters, because no controller reconciles a resource that is gone.
async fn finish_deletions(records: Api<ConfigMap>, context: Arc<Context>) {
    let params = ListParams::default()
        .labels(&format!("{CLUSTER},{COMPONENT}={}", cluster::deletion::RECORD));
    loop {
        let found = records.list_metadata(&params).await.map(|list| list.items);
        let found = found.inspect_err(|error| tracing::warn!(%error, "cannot list deletions"));
        for record in found.unwrap_or_default() {
            let Some(name) = record.labels().get(CLUSTER) else { continue };
            let (objects, _lock) = context.lock(Names::beside(&record, name)).await;
            if let Err(error) = cluster::deletion::execute(&objects).await {
                tracing::warn!(name, %error, "cannot delete the data of a cluster");
            }
        }
        tokio::time::sleep(RETRY).await;
    }
}

#[allow(clippy::needless_pass_by_value, reason = "the signature of a watch mapper")]
fn cluster_of(object: impl Resource) -> Option<ObjectRef<KvorumCluster>> {
    Some(ObjectRef::new(object.labels().get(CLUSTER)?).within(&object.namespace()?))
}
