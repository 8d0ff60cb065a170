//! The requests of the cluster reconciler, against a mock of the Kubernetes API.

use std::convert::Infallible;
use std::sync::Mutex;

use http::{Method, Request, Response};
use kube::client::Body;
use serde_json::{Value, json};

use super::state::{Pod, Volume};
use super::step::Step;
use super::step::tests::{healthy, node, set_member, spec};
use super::*;
use crate::names::{CLUSTER, EMPTIED, INITIAL_NODES, TOPOLOGY_ZONE};

/// A cluster whose objects all exist, and whose PodDisruptionBudget refuses every eviction.
struct Mock {
    objects: Objects,
    resource: KvorumCluster,
    writes: Arc<Mutex<Vec<(String, Value)>>>,
}

impl Mock {
    fn new() -> Mock {
        let writes = Arc::<Mutex<Vec<_>>>::default();
        let log = Arc::clone(&writes);
        let service = tower::service_fn(move |request: Request<Body>| {
            let log = Arc::clone(&log);
            async move {
                let (head, body) = request.into_parts();
                let body = serde_json::from_slice(&body.collect_bytes().await.unwrap());
                let path = head.uri.path().rsplit("/ns/").next().unwrap();
                if head.method != Method::GET {
                    log.lock().unwrap().push((format!("{} {path}", head.method), body.unwrap()));
                }
                let (code, answer) = if path.ends_with("eviction") {
                    (429, json!({"status": "Failure", "code": 429}))
                } else if path.ends_with("/missing") {
                    (404, json!({"status": "Failure", "reason": "NotFound", "code": 404}))
                } else if path == "kvorumclusters/kv" {
                    (200, json!({"metadata": {"name": "kv", "uid": "live"}, "spec": spec(3)}))
                } else if path == "secrets/empty" {
                    (200, json!({"metadata": {}}))
                } else if path.starts_with("secrets/") {
                    let keys =
                        ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "master.key", "ca.crt"];
                    (
                        200,
                        json!({"metadata": {}, "data": Value::from_iter(keys.map(|key| (key, "")))}),
                    )
                } else {
                    (200, json!({"metadata": {"labels": {CLUSTER: "kv"}}, "items": []}))
                };
                let body = Body::from(answer.to_string().into_bytes());
                Ok::<_, Infallible>(Response::builder().status(code).body(body).unwrap())
            }
        });
        let names = Names { cluster: "kv".into(), namespace: "ns".into() };
        let objects = Objects::new(kube::Client::new(service, "ns"), names);
        Mock { objects, resource: KvorumCluster::new("kv", spec(3)), writes }
    }

    fn manifests(&self) -> Manifests<'_> {
        Manifests::new(&self.resource, &self.objects.names)
    }

    /// Sets fields of the spec.
    fn change(&mut self, fields: Value) {
        let spec = pod::merged(json!(self.resource.spec), fields);
        self.resource.spec = serde_json::from_value(spec).unwrap();
    }

    async fn execute(&self, state: &State, step: Step) -> Progress {
        execute::execute(&self.objects, &self.manifests(), state, None, step).await.unwrap()
    }

    /// Applies a `spec.backup` with a schedule, and returns the CronJob's spec.
    async fn schedule(&mut self, backup: Value) -> Result<Value> {
        let backup = pod::merged(json!({"schedule": "@daily"}), backup);
        self.resource.spec.backup = Some(serde_json::from_value(backup).unwrap());
        self.clear();
        backup::provision(&self.objects, &self.manifests(), &healthy(2)).await?;
        Ok(self.sent("PATCH cronjobs/kv-backup").unwrap()["spec"].take())
    }

    /// The body of a write since the last `clear`.
    fn sent(&self, request: &str) -> Option<Value> {
        let writes = self.writes.lock().unwrap();
        writes.iter().find(|(line, _)| line == request).map(|(_, body)| body.clone())
    }

    fn clear(&self) {
        self.writes.lock().unwrap().clear();
    }
}

#[tokio::test]
async fn gated_stop_evicts_observed_pod() {
    let mock = Mock::new();
    let mut state = healthy(3);
    state.revision = "b".into();
    node(&mut state, 3).pod.as_mut().unwrap().uid = "seen".into();
    for step in
        [Step::Restart { node: 3, gated: true }, Step::ReplaceVolume { node: 3, gated: true }]
    {
        assert!(!mock.execute(&state, step).await.acted);
        let eviction = mock.sent("POST pods/kv-3-0/eviction").unwrap();
        assert_eq!(eviction["deleteOptions"]["preconditions"]["uid"], "seen");
        assert_eq!(mock.sent("DELETE pods/kv-3-0"), None);
        mock.clear();
    }
}

#[tokio::test]
async fn disruption_budget_counts_missing_and_drained_pods() {
    let mock = Mock::new();
    let mut state = healthy(4);
    let least = async |state: &State| {
        mock.clear();
        provision::provision(&mock.objects, &mock.manifests(), state).await.unwrap();
        mock.sent("PATCH poddisruptionbudgets/kv").unwrap()["spec"]["minAvailable"].take()
    };
    node(&mut state, 1).pod = None;
    assert_eq!(least(&state).await, 3);
    node(&mut state, 4).leaving = true;
    set_member(&mut state, 4, "draining", true);
    assert_eq!(least(&state).await, 3);
    node(&mut state, 4).template = None;
    assert_eq!(least(&state).await, 3);
    node(&mut state, 4).pod.as_mut().unwrap().terminating = true;
    assert_eq!(least(&state).await, 2);
}

#[tokio::test]
async fn only_live_resource_adopts_orphans() {
    let mut mock = Mock::new();
    let mut state = healthy(3);
    node(&mut state, 2).orphaned = true;
    for (uid, owner) in [("deleted", None), ("live", Some(json!("live")))] {
        mock.resource.metadata.uid = Some(uid.into());
        provision::provision(&mock.objects, &mock.manifests(), &state).await.unwrap();
        let patch = mock.sent("PATCH statefulsets/kv-2");
        assert_eq!(patch.map(|mut it| it["metadata"]["ownerReferences"][0]["uid"].take()), owner);
    }
}

#[tokio::test]
async fn volumes_expand_although_the_step_fails() {
    let mock = Mock::new();
    let mut state = healthy(4);
    node(&mut state, 1).size = Some("512Mi".into());
    node(&mut state, 4).leaving = true;
    let (expanded, drained) = advance(&mock.objects, &mock.manifests(), &mut state, None).await;
    assert!(expanded.is_ok() && drained.is_err());
    let patch = mock.sent("PATCH persistentvolumeclaims/data-kv-1").unwrap();
    assert_eq!(patch["spec"]["resources"]["requests"]["storage"], "1Gi");
}

#[tokio::test]
async fn a_lost_claim_is_released_without_can_stop() {
    let mock = Mock::new();
    let mut state = healthy(3);
    node(&mut state, 1).volume = Volume::Lost;
    advance(&mock.objects, &mock.manifests(), &mut state, None).await.1.unwrap();
    assert!(mock.sent("DELETE persistentvolumeclaims/data-kv-1").is_some());
}

#[tokio::test]
async fn stopping_drained_node_marks_claim_emptied() {
    let mock = Mock::new();
    let mut state = healthy(4);
    set_member(&mut state, 4, "draining", true);
    mock.execute(&state, Step::Stop(4)).await;
    let patch = mock.sent("PATCH persistentvolumeclaims/data-kv-4").unwrap();
    assert_eq!(patch["metadata"]["annotations"][EMPTIED], "true");
}

#[tokio::test]
async fn the_bootstrap_outlives_a_recreated_claim() {
    let mock = Mock::new();
    let mut state = healthy(1);
    state.bootstrap = Some(1);
    mock.execute(&state, Step::RecreateClaim(1)).await;
    let patch = mock.sent("PATCH statefulsets/kv-1").unwrap();
    assert_eq!(patch["metadata"]["annotations"][INITIAL_NODES], "1");
}

#[tokio::test]
async fn node_leaves_dropped_zone_before_claim_creation() {
    let mut mock = Mock::new();
    let mut state = healthy(1);
    mock.resource.spec.zones = vec!["new".into()];
    for (pin, misplaced, expected) in [
        ("dead", false, "PATCH statefulsets/kv-1"),
        ("new", true, "DELETE pods/kv-1-0"),
        ("new", false, "PATCH persistentvolumeclaims/data-kv-1"),
    ] {
        let one = node(&mut state, 1);
        (one.volume, one.pinned_zone) = (Volume::Missing, Some(pin.into()));
        one.pod = Some(Pod { misplaced, ..Pod::default() });
        provision::provision(&mock.objects, &mock.manifests(), &state).await.unwrap();
        let body = mock.sent(expected).unwrap();
        if pin == "dead" {
            assert_eq!(body["spec"]["template"]["spec"]["nodeSelector"][TOPOLOGY_ZONE], "new");
        }
        let claim = mock.sent("PATCH persistentvolumeclaims/data-kv-1");
        assert_eq!(claim.is_some(), expected.contains("claims"));
        mock.clear();
    }
}

#[tokio::test]
async fn backup_prunes_after_create_without_restarting_nodes() {
    let mut mock = Mock::new();
    let revision = mock.manifests().revision().to_owned();
    let s3 = json!({"url": "s3://bucket/$(a)", "secretName": "s3"});
    let cron = mock.schedule(json!({"s3": s3, "keep": 7})).await.unwrap();
    assert_eq!(cron["concurrencyPolicy"], "Forbid");
    let pod = &cron["jobTemplate"]["spec"]["template"]["spec"];
    let create = &pod["initContainers"][0];
    let prune = &pod["containers"][0];
    assert_eq!(create["args"], json!(["backup", "create", "s3://bucket/$$(a)"]));
    assert_eq!(
        prune["args"],
        json!(["backup", "prune", "s3://bucket/$$(a)", "--keep", "7", "--yes"])
    );
    assert_eq!(prune["envFrom"], json!([{"secretRef": {"name": "s3"}}]));
    assert_eq!(mock.manifests().revision(), revision);

    mock.resource.spec.backup = None;
    backup::provision(&mock.objects, &mock.manifests(), &healthy(2)).await.unwrap();
    assert!(mock.sent("DELETE cronjobs/kv-backup").is_some());
}

#[tokio::test]
async fn encrypted_backup_mounts_only_master_key() {
    let mut mock = Mock::new();
    let file = "/etc/kvorum/secrets/master.key";
    mock.resource.spec.settings.insert("master_key_file".into(), file.into());
    let cron = mock.schedule(json!({"claimName": "archive"})).await.unwrap();
    let pod = &cron["jobTemplate"]["spec"]["template"]["spec"];
    let create = &pod["containers"][0];
    let key = &pod["volumes"][1]["secret"];
    assert_eq!(create["args"], json!(["backup", "create", "/backups/kv"]));
    assert!(create["env"].as_array().unwrap().iter().any(|variable| variable["value"] == file));
    assert_eq!(key["secretName"], "kv-secrets");
    assert_eq!(key["items"], json!([{"key": "master.key", "path": "master.key"}]));
}

#[tokio::test]
async fn invalid_backup_is_reported_without_blocking_repair() {
    let mut mock = Mock::new();
    let mut state = healthy(3);
    mock.resource.spec.settings.insert("master_key_command".into(), "vault".into());
    node(&mut state, 1).volume = Volume::Lost;
    for (backup, expected) in [
        (json!({"s3": {"url": "s3://b", "secretName": "missing"}}), "Secret missing does not"),
        (json!({"s3": {"url": "s3://b", "secretName": "empty"}}), "has no key AWS_ACCESS_KEY_ID"),
        (json!({"s3": {"url": "s3://b"}}), "set s3.secretName or serviceAccountName"),
        (
            json!({"s3": {"url": "s3://b"}, "serviceAccountName": "missing"}),
            "ServiceAccount missing",
        ),
        (
            json!({"s3": {"url": "s3://b", "secretName": "s3", "caSecretName": "empty"}}),
            "no key ca.crt",
        ),
        (json!({"claimName": "missing"}), "claim missing does not exist"),
        (json!({"claimName": "archive"}), "set keySecretName"),
        (json!({"claimName": "archive", "keySecretName": "other"}), "has no key backup.key"),
    ] {
        let error = mock.schedule(backup).await.unwrap_err();
        assert!(error.reason() == "InvalidSpec" && error.to_string().contains(expected), "{error}");
        assert!(advance(&mock.objects, &mock.manifests(), &mut state, None).await.0.is_err());
        assert!(mock.sent("DELETE persistentvolumeclaims/data-kv-1").is_some());
        assert_eq!(mock.sent("PATCH cronjobs/kv-backup"), None);
    }
}

/// Another revision restarts every node of every cluster when the operator is upgraded.
#[tokio::test]
async fn revision_is_stable_across_operator_releases() {
    assert_eq!(Mock::new().manifests().revision(), "9224d1b6a415f93e");
}

#[tokio::test]
async fn check_and_backup_pods_inherit_annotations() {
    let mut mock = Mock::new();
    mock.change(json!({"podAnnotations": {"a": "all", "b": "all"}}));
    assert_eq!(mock.manifests().check_pod(1)["metadata"]["annotations"]["a"], "all");
    let backup = json!({"claimName": "archive", "podAnnotations": {"b": "own"}});
    let cron = mock.schedule(backup).await.unwrap();
    let annotations = &cron["jobTemplate"]["spec"]["template"]["metadata"]["annotations"];
    assert_eq!([&annotations["a"], &annotations["b"]], ["all", "own"]);
    assert_eq!(annotations["sidecar.istio.io/nativeSidecar"], "true");
}

#[tokio::test]
async fn service_account_backup_needs_no_static_keys() {
    let mut mock = Mock::new();
    let backup =
        json!({"s3": {"url": "s3://b", "secretName": "empty"}, "serviceAccountName": "own"});
    let cron = mock.schedule(backup).await.unwrap();
    assert_eq!(cron["jobTemplate"]["spec"]["template"]["spec"]["serviceAccountName"], "own");
    assert_eq!(mock.manifests().check_pod(1)["spec"].get("serviceAccountName"), None);

    mock.change(json!({"serviceAccountName": "all"}));
    let cron = mock.schedule(json!({"s3": {"url": "s3://b"}})).await.unwrap();
    let run = &cron["jobTemplate"]["spec"]["template"]["spec"];
    assert_eq!(run["containers"][0]["envFrom"], json!([]));
    let set = mock.manifests().stateful_set(&healthy(1).nodes[0]);
    for pod in [run, &set["spec"]["template"]["spec"]] {
        assert_eq!(pod["serviceAccountName"], "all");
        assert_eq!(pod["automountServiceAccountToken"], false);
    }
}

#[tokio::test]
async fn backup_and_prune_trust_private_ca() {
    let mut mock = Mock::new();
    let s3 = json!({"url": "s3://b", "secretName": "s3", "caSecretName": "minio"});
    let cron = mock.schedule(json!({"s3": s3, "keep": 1})).await.unwrap();
    let pod = &cron["jobTemplate"]["spec"]["template"]["spec"];
    assert_eq!(pod["volumes"][1]["secret"]["secretName"], "minio");
    assert_eq!(pod["volumes"][1]["secret"]["items"], json!([{"key": "ca.crt", "path": "ca.crt"}]));
    for container in [&pod["initContainers"][0], &pod["containers"][0]] {
        let mount = &container["volumeMounts"][1];
        assert_eq!(mount["name"], pod["volumes"][1]["name"]);
        let file = format!("{}/ca.crt", mount["mountPath"].as_str().unwrap());
        let variable = json!({"name": "AWS_CA_BUNDLE", "value": file});
        assert!(container["env"].as_array().unwrap().contains(&variable));
    }
}

#[tokio::test]
async fn ipv6_family_sets_bind_address_and_service() {
    let mut mock = Mock::new();
    mock.change(json!({"ipFamily": "IPv6"}));
    let env = &mock.manifests().check_pod(1)["spec"]["containers"][0]["env"];
    assert!(env.as_array().unwrap().contains(&json!({"name": "KVORUM_BIND", "value": "::"})));
    provision::provision(&mock.objects, &mock.manifests(), &healthy(3)).await.unwrap();
    assert_eq!(
        mock.sent("PATCH services/kv-nodes").unwrap()["spec"]["ipFamilies"],
        json!(["IPv6"])
    );
}

#[tokio::test]
async fn network_policy_opens_configured_client_ports() {
    let mut mock = Mock::new();
    mock.change(json!({"settings": {"resp_cluster_port": "7000", "legacy_json_port": "7001"}}));
    network::provision(&mock.objects, &mock.manifests(), &State::default()).await.unwrap();
    let policy = mock.sent("PATCH networkpolicies/kv").unwrap();
    let ports = [6379, 50051, 8001, 7000, 7001].map(|port| json!({"port": port}));
    assert_eq!(policy["spec"]["ingress"][2], json!({"ports": ports}));
}
