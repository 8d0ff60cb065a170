//! The pod specs of nodes, gateways, backups and the check.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::error::{Error, Result};
use crate::names::{Names, TOPOLOGY_REGION, TOPOLOGY_ZONE};
use crate::resources::cluster::{Backup, Gateways, IpFamily, Resources, Spec};

/// Where nodes mount the shared secrets.
pub const SECRETS: &str = "/etc/kvorum/secrets";
/// Where a backup mounts the CA of a private S3 server.
const S3_CA: &str = "/etc/kvorum/s3";
/// Settings that the operator gives every pod.
const FIXED: [(&str, &str); 8] = [
    // The root of a volume may contain lost+found.
    ("data_dir", "/data/node"),
    ("auth", "required"),
    ("tls_ca", "/etc/kvorum/tls/ca.crt"),
    ("tls_cert", "/etc/kvorum/tls/tls.crt"),
    ("tls_key", "/etc/kvorum/tls/tls.key"),
    ("users_file", "/etc/kvorum/secrets/users.toml"),
    ("jwt_secret_file", "/etc/kvorum/secrets/token.secret"),
    ("cluster_secret_file", "/etc/kvorum/secrets/cluster.secret"),
];
/// Further settings that the operator sets or relies on, and secrets, which belong in a Secret.
const RESERVED: &str = "advertise_host bind bootstrap cluster cluster_secret config \
    default_partitions gossip_peers gossip_port grpc_port http_port insecure join jwt_secret master_key \
    name node_num peer_port peers region resp_port total_nodes weight zone";
/// The user of the image.
const NOBODY: u32 = 65534;

/// Checks what the schema cannot.
pub fn validate(spec: &Spec) -> Result<()> {
    for name in spec.settings.keys() {
        let is_name = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
        if name.is_empty() || !name.bytes().all(is_name) {
            return Err(Error::Invalid(format!(
                "settings: {name:?} is not a name like index_limit"
            )));
        }
        if FIXED.iter().map(|(fixed, _)| *fixed).chain(RESERVED.split(' ')).any(|one| one == name) {
            return Err(Error::Invalid(format!("settings: {name} is managed by the operator")));
        }
    }
    Ok(())
}

/// One entry of a Secret.
pub struct SecretKey {
    /// The Secret's name.
    pub secret: String,
    /// The entry's key.
    pub key: String,
}

/// Renders the pod specs of one cluster.
pub struct Pods<'a> {
    /// The spec.
    pub spec: &'a Spec,
    /// The cluster's names.
    pub names: &'a Names,
    /// The Secret with the shared secrets.
    pub secret: String,
}

impl Pods<'_> {
    /// A data node. `peers` are the labels of the pods that it should keep away from.
    pub fn node(&self, id: u32, zone: Option<&str>, peers: &Value) -> Value {
        // The kubelet starts the container only once this ConfigMap exists, and the operator
        // creates it only once it knows the machine's zone.
        let config = json!({"name": self.names.of(id)});
        let container = self.container(&self.identity(id), &config);
        let data = json!({"persistentVolumeClaim": {"claimName": self.names.claim(id)}});
        let pod = self.pod(
            server(container, &self.spec.resources),
            id,
            data,
            zone.map(|zone| (TOPOLOGY_ZONE, zone)),
        );
        merged(pod, spread(peers))
    }

    /// A gateway in a region, which may be empty.
    pub fn gateway(&self, gateways: &Gateways, region: &str, peers: &Value) -> Value {
        let region = Some(region).filter(|region| !region.is_empty());
        let address = json!({"fieldRef": {"fieldPath": "status.podIP"}});
        let mut env = vec![
            variable("weight", "0"),
            json!({"name": "KVORUM_ADVERTISE_HOST", "valueFrom": address}),
        ];
        env.extend(region.map(|region| variable("region", region)));
        let container = self.container(&env, &json!({"name": self.names.of("gateway")}));
        let container = server(container, &gateways.resources);
        let pod = self.pod(
            container,
            "gateway",
            json!({"emptyDir": {}}),
            region.map(|region| (TOPOLOGY_REGION, region)),
        );
        merged(pod, spread(peers))
    }

    /// Runs `kvorum config check` as a node would be configured, without its volume.
    pub fn check(&self, id: u32) -> Value {
        let config = json!({"name": self.names.of(id), "optional": true});
        let amounts = json!({"cpu": "100m", "memory": "128Mi"});
        let command = json!({"args": ["config", "check"], "resources": {"requests": amounts, "limits": amounts}});
        let container = merged(self.container(&self.identity(id), &config), command);
        merged(
            self.pod(container, id, json!({"emptyDir": {}}), None),
            json!({"restartPolicy": "OnFailure"}),
        )
    }

    /// Creates a backup and then prunes. The image has no shell, so these are two containers.
    pub fn backup(&self, backup: &Backup, key: Option<&SecretKey>, endpoints: &str) -> Value {
        let tls = FIXED.into_iter().filter(|(name, _)| name.starts_with("tls_"));
        let settings = tls.chain([("endpoint", endpoints)]);
        let mut env: Vec<_> = settings.map(|(name, value)| variable(name, value)).collect();
        let mut volumes = vec![secret_volume("tls", &self.names.certificate("admin"), None)];
        let mut mounts =
            vec![json!({"name": "tls", "mountPath": "/etc/kvorum/tls", "readOnly": true})];
        if let Some(SecretKey { secret, key }) = key {
            env.push(variable("backup_key_file", &format!("{SECRETS}/{key}")));
            volumes.push(secret_volume("key", secret, Some(key)));
            mounts.push(json!({"name": "key", "mountPath": SECRETS, "readOnly": true}));
        }
        if let Some(claim) = &backup.claim_name {
            volumes.push(json!({"name": "backups", "persistentVolumeClaim": {"claimName": claim}}));
            mounts.push(json!({"name": "backups", "mountPath": "/backups"}));
        }
        let s3 = backup.s3.as_ref();
        if let Some(secret) = s3.and_then(|s3| s3.ca_secret_name.as_ref()) {
            env.push(json!({"name": "AWS_CA_BUNDLE", "value": format!("{S3_CA}/ca.crt")}));
            volumes.push(secret_volume("s3-ca", secret, Some("ca.crt")));
            mounts.push(json!({"name": "s3-ca", "mountPath": S3_CA, "readOnly": true}));
        }
        let directory = || format!("/backups/{}", self.names.cluster);
        let location = s3.map_or_else(directory, |s3| escaped(&s3.url));
        let secret = s3.and_then(|s3| s3.secret_name.as_ref());
        let credentials = Vec::from_iter(secret.map(|name| json!({"secretRef": {"name": name}})));
        let command = |verb: &str, flags: &[&str]| {
            json!({
                "name": verb,
                "image": self.spec.image,
                "args": ([&["backup", verb, location.as_str()], flags].concat()),
                "env": env,
                "envFrom": credentials,
                "resources": backup.resources,
                "terminationMessagePolicy": "FallbackToLogsOnError",
                "securityContext": restricted(),
                "volumeMounts": mounts,
            })
        };
        let mut steps = vec![command("create", &[])];
        steps.extend(
            backup.keep.map(|keep| command("prune", &["--keep", &keep.to_string(), "--yes"])),
        );
        let pod = self.pod_with(steps.pop().unwrap_or_default(), &volumes, None);
        let pod = merged(pod, account(backup.service_account_name.as_deref()));
        merged(pod, json!({"initContainers": steps, "restartPolicy": "Never"}))
    }

    fn identity(&self, id: u32) -> [Value; 2] {
        [variable("node_num", &id.to_string()), variable("advertise_host", &self.names.host(id))]
    }

    fn container(&self, own: &[Value], config: &Value) -> Value {
        let mut settings =
            BTreeMap::from([("log_format", "json"), ("cluster", &self.names.cluster)]);
        settings
            .extend(self.spec.settings.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        settings.extend(FIXED);
        let everywhere = match self.spec.ip_family {
            IpFamily::IPv4 => "0.0.0.0",
            IpFamily::IPv6 => "::",
        };
        settings.insert("bind", everywhere);
        let env = settings.into_iter().map(|(name, value)| variable(name, value));
        json!({
            "name": "kvorum",
            "image": self.spec.image,
            "env": env.chain(own.iter().cloned()).collect::<Vec<_>>(),
            "envFrom": [{"configMapRef": config}],
            "terminationMessagePolicy": "FallbackToLogsOnError",
            "securityContext": restricted(),
            "volumeMounts": [
                {"name": "data", "mountPath": "/data"},
                {"name": "tls", "mountPath": "/etc/kvorum/tls", "readOnly": true},
                {"name": "secrets", "mountPath": SECRETS, "readOnly": true},
            ],
        })
    }

    fn pod(
        &self,
        container: Value,
        holder: impl std::fmt::Display,
        data: Value,
        pin: Option<(&str, &str)>,
    ) -> Value {
        let volumes = [
            merged(data, json!({"name": "data"})),
            secret_volume("tls", &self.names.certificate(holder), None),
            secret_volume("secrets", &self.secret, None),
        ];
        self.pod_with(container, &volumes, pin)
    }

    fn pod_with(&self, container: Value, volumes: &[Value], pin: Option<(&str, &str)>) -> Value {
        let mut selector = self.spec.node_selector.clone();
        selector.extend(pin.map(|(label, value)| (label.to_owned(), value.to_owned())));
        let pull_secrets = self.spec.image_pull_secrets.iter().map(|name| json!({"name": name}));
        let pod = json!({
            "containers": Value::Array(vec![container]),
            "volumes": volumes,
            "nodeSelector": selector,
            "tolerations": self.spec.tolerations,
            "imagePullSecrets": pull_secrets.collect::<Vec<_>>(),
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "terminationGracePeriodSeconds": 45,
            "securityContext": {
                "runAsNonRoot": true,
                "runAsUser": NOBODY,
                "runAsGroup": NOBODY,
                "fsGroup": NOBODY,
                "fsGroupChangePolicy": "OnRootMismatch",
                "seccompProfile": {"type": "RuntimeDefault"},
            },
        });
        merged(pod, account(self.spec.service_account_name.as_deref()))
    }
}

/// The fields of two objects.
pub fn merged(mut base: Value, more: Value) -> Value {
    if let (Some(base), Value::Object(more)) = (base.as_object_mut(), more) {
        base.extend(more);
    }
    base
}

fn server(container: Value, resources: &Resources) -> Value {
    let probe = |path, period, timeout, failures| {
        json!({
            "httpGet": {"path": path, "port": "http", "scheme": "HTTPS"},
            "periodSeconds": period,
            "timeoutSeconds": timeout,
            "failureThreshold": failures,
        })
    };
    let server = json!({
        "args": ["server"],
        "resources": resources,
        "ports": [
            {"name": "redis", "containerPort": 6379},
            {"name": "grpc", "containerPort": 50051},
            {"name": "http", "containerPort": 8001},
            {"name": "gossip", "containerPort": 8001, "protocol": "UDP"},
            {"name": "peers", "containerPort": 51051},
        ],
        // Log recovery may take 30 minutes.
        "startupProbe": probe("/livez", 5, 5, 360),
        "livenessProbe": probe("/livez", 10, 5, 6),
        "readinessProbe": probe("/readyz", 2, 2, 3),
        // Services need this long to send new clients elsewhere.
        "lifecycle": {"preStop": {"sleep": {"seconds": 5}}},
    });
    merged(container, server)
}

/// No field for the default account: even a null would change the revision, and restart every node.
fn account(name: Option<&str>) -> Value {
    name.map(|name| json!({"serviceAccountName": name})).unwrap_or_default()
}

/// Preferences only: a pod must always be able to return to its volume.
fn spread(peers: &Value) -> Value {
    let constraints = [TOPOLOGY_ZONE, "kubernetes.io/hostname"].map(|key| {
        json!({
            "topologyKey": key,
            "maxSkew": 1,
            "whenUnsatisfiable": "ScheduleAnyway",
            "labelSelector": {"matchLabels": peers},
        })
    });
    json!({"topologySpreadConstraints": constraints})
}

/// A Secret as a volume, whole or only one key.
fn secret_volume(volume: &str, name: &str, only: Option<&str>) -> Value {
    let items = only.map(|key| json!({"items": [{"key": key, "path": key}]}));
    let secret =
        merged(json!({"secretName": name, "defaultMode": 0o440}), items.unwrap_or_default());
    json!({"name": volume, "secret": secret})
}

fn restricted() -> Value {
    json!({
        "allowPrivilegeEscalation": false,
        "readOnlyRootFilesystem": true,
        "capabilities": {"drop": ["ALL"]},
    })
}

fn variable(setting: &str, value: &str) -> Value {
    json!({"name": format!("KVORUM_{}", setting.to_ascii_uppercase()), "value": escaped(value)})
}

/// Kubernetes expands `$(NAME)` and `$$` in values and arguments.
fn escaped(text: &str) -> String {
    text.replace('$', "$$")
}
