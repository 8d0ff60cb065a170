//! The CA, the shared secrets and the certificates of a cluster.

use std::collections::BTreeMap;
use std::net::Ipv6Addr;
use std::time::{Duration, SystemTime};

use k8s_openapi::api::core::v1::ServiceAccount;
use kvorum_tls::{Certificate, CertificateAuthority, Role};

use super::manifests::Manifests;
use super::state::State;
use crate::connection::USER;
use crate::error::{Error, Result};
use crate::objects::Objects;

const DAY: Duration = Duration::from_secs(24 * 3600);
const CA_LIFETIME: Duration = DAY.saturating_mul(3650);
const LIFETIME: Duration = DAY.saturating_mul(90);
const RENEW_BEFORE: Duration = DAY.saturating_mul(30);
/// Each logs in by certificate.
const USERS: [&str; 3] = [USER, "admin", "metrics"];

/// The operator needs `delete` to drop a keyspace with `deletionPolicy: Delete`.
const USERS_FILE: &str = r#"[users.operator]
roles = ["operator", "drop-keyspaces"]

[users.admin]
roles = ["admin"]

[users.metrics]
roles = ["metrics"]

[roles.drop-keyspaces]
grants = [{ keyspaces = "*", verbs = ["delete"] }]
"#;

/// The content of a Secret.
type Files = BTreeMap<String, String>;

/// Generates missing secrets, and issues the certificates that are missing or due.
pub async fn provision(objects: &Objects, manifests: &Manifests<'_>, state: &State) -> Result<()> {
    let names = &objects.names;
    let security = &manifests.spec().security;
    // New secrets would lock out the nodes that run with the old ones.
    let is_idle = state.is_idle();
    let shared = manifests.shared_secret_name();
    if is_idle && security.secret_name.is_none() && objects.secret(&shared).await?.is_none() {
        objects.apply(manifests.retained_secret(&shared, &new_secrets()?)).await?;
    }
    require(objects, &shared, &["cluster.secret", "token.secret", "users.toml"]).await?;
    require_account(objects, manifests.spec().service_account_name.as_deref()).await?;
    let ca = security.ca_secret_name.clone().unwrap_or_else(|| names.of("ca"));
    if is_idle && security.ca_secret_name.is_none() && objects.secret(&ca).await?.is_none() {
        objects.apply(manifests.retained_secret(&ca, &new_ca(&names.cluster)?)).await?;
    }
    let files = require(objects, &ca, &["tls.crt", "tls.key"]).await?;
    let issuer = Issuer::open(&files, &names.cluster);
    let issuer = issuer.map_err(|error| Error::Invalid(format!("Secret {ca}: {error}")))?;

    let extra = security.extra_hosts.iter().map(|host| canonical(host));
    let extra = extra.collect::<Result<Vec<_>>>()?;
    let hosts = |service: &str, own: Option<String>| -> Vec<String> {
        let qualified = format!("{service}.{}", names.namespace);
        let full = [format!("{qualified}.svc"), format!("{qualified}.svc.cluster.local")];
        let short = [service.to_owned(), qualified, "localhost".to_owned()];
        own.into_iter().chain(full).chain(short).chain(extra.clone()).collect()
    };
    let users =
        USERS.map(|user| (names.certificate(user), Role::User, user.to_owned(), Vec::new()));
    let nodes = state.nodes.iter().filter(|node| state.needs_pod(node)).map(|node| {
        let hosts = hosts(&names.cluster, Some(names.host(node.id)));
        (names.certificate(node.id), Role::Node, format!("node-{}", node.id), hosts)
    });
    let gateways = manifests.spec().gateways.iter().map(|_| {
        (
            names.certificate("gateway"),
            Role::Node,
            "gateway".to_owned(),
            hosts(&names.of("gateway"), None),
        )
    });
    let holders: Vec<_> = users.into_iter().chain(nodes).chain(gateways).collect();
    for (secret, role, name, hosts) in holders {
        let old = objects.secret(&secret).await?.unwrap_or_default();
        let new = issuer.renew(&old, (role, &name), &hosts, SystemTime::now())?;
        if new != old {
            objects.apply(manifests.certificate_secret(&secret, &new)).await?;
            tracing::info!(secret, "updated a certificate");
        }
    }
    Ok(())
}

/// A CA, with the bundle that its holders trust.
struct Issuer {
    ca: CertificateAuthority,
    certificate: Certificate,
    bundle: String,
}

impl Issuer {
    fn open(files: &Files, cluster: &str) -> Result<Issuer> {
        let pem = file(files, "tls.crt");
        let ca = CertificateAuthority::open(pem, file(files, "tls.key"))?;
        let certificate = Certificate::read_all(pem)?.into_iter().next();
        let Some(certificate) = certificate.filter(|_| ca.cluster() == cluster) else {
            return Err(Error::Invalid(format!(
                "the CA is that of {:?}, not of {cluster}",
                ca.cluster()
            )));
        };
        let bundle = files.get("ca.crt").map_or(pem, String::as_str).to_owned();
        if !trusts(&bundle, &certificate.subject) {
            return Err(Error::Invalid("ca.crt does not contain tls.crt".to_owned()));
        }
        Ok(Issuer { ca, certificate, bundle })
    }

    /// The files that a holder should have, given those that it has.
    fn renew(
        &self,
        old: &Files,
        holder: (Role, &str),
        hosts: &[String],
        now: SystemTime,
    ) -> Result<Files> {
        let current =
            Certificate::read_all(file(old, "tls.crt")).unwrap_or_default().into_iter().next();
        let subject = &self.certificate.subject;
        if let Some(current) = &current
            && !(trusts(file(old, "ca.crt"), subject) && trusts(&self.bundle, &current.issuer))
        {
            let text = "the CA cannot change in one step: first add the new one to ca.crt, then \
                        replace tls.crt and tls.key, then remove the old one from ca.crt";
            return Err(Error::Invalid(text.to_owned()));
        }
        let is_good = current.is_some_and(|current| {
            // No certificate outlives its CA, so renewing one that ends with it gains nothing.
            let is_due =
                current.remaining(now) < RENEW_BEFORE && current.until < self.certificate.until;
            !is_due && current.issuer == *subject && current.hosts == hosts
        });
        let mut new = old.clone();
        new.insert("ca.crt".to_owned(), self.bundle.clone());
        if !is_good {
            let issued = self.ca.issue(holder, hosts, LIFETIME, None)?;
            new.extend([("tls.crt".to_owned(), issued.cert), ("tls.key".to_owned(), issued.key)]);
        }
        Ok(new)
    }
}

/// A host as it is read back from a certificate. Any other spelling would be reissued in every pass.
fn canonical(host: &str) -> Result<String> {
    if !host.contains(':') {
        return Ok(host.to_owned());
    }
    let address = host.parse::<Ipv6Addr>().map(|address| address.to_string());
    address.map_err(|_| Error::Invalid(format!("extraHosts: {host} is not an IPv6 address")))
}

fn trusts(bundle: &str, subject: &str) -> bool {
    Certificate::read_all(bundle).unwrap_or_default().iter().any(|ca| ca.subject == subject)
}

fn file<'a>(files: &'a Files, key: &str) -> &'a str {
    files.get(key).map_or("", String::as_str)
}

/// The content of a Secret that must have these keys.
pub async fn require(objects: &Objects, name: &str, keys: &[&str]) -> Result<Files> {
    let files = objects.secret(name).await?;
    let files = files.ok_or_else(|| Error::Invalid(format!("Secret {name} does not exist")))?;
    match keys.iter().find(|key| !files.contains_key(**key)) {
        Some(key) => Err(Error::Invalid(format!("Secret {name} has no key {key}"))),
        None => Ok(files),
    }
}

/// Checks that a ServiceAccount exists. Without it no pod is created, and nothing says why.
pub async fn require_account(objects: &Objects, name: Option<&str>) -> Result<()> {
    if let Some(name) = name
        && objects.api::<ServiceAccount>().get_opt(name).await?.is_none()
    {
        return Err(Error::Invalid(format!("ServiceAccount {name} does not exist")));
    }
    Ok(())
}

fn new_ca(cluster: &str) -> Result<Files> {
    let ca = CertificateAuthority::found(cluster, CA_LIFETIME)?;
    Ok([("tls.crt".to_owned(), ca.cert), ("tls.key".to_owned(), ca.key)].into())
}

fn new_secrets() -> Result<Files> {
    let mut files = Files::from([("users.toml".to_owned(), USERS_FILE.to_owned())]);
    for key in ["cluster.secret", "token.secret"] {
        let mut bytes = [0; 32];
        getrandom::fill(&mut bytes).map_err(std::io::Error::other)?;
        files.insert(key.to_owned(), bytes.map(|byte| format!("{byte:02x}")).concat());
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn renew(ca: &Files, old: &Files, host: &str, days: u32) -> Result<Files> {
        let now = SystemTime::now() + DAY * days;
        Issuer::open(ca, "kv")?.renew(old, (Role::Node, "node-1"), &[host.to_owned()], now)
    }

    #[test]
    fn certificate_renews_when_due_or_hosts_change() {
        let ca = new_ca("kv").unwrap();
        let first = renew(&ca, &Files::new(), "10.0.0.1", 0).unwrap();
        assert_eq!(renew(&ca, &first, "10.0.0.1", 59).unwrap(), first);
        assert_ne!(renew(&ca, &first, "10.0.0.1", 61).unwrap(), first);
        assert_ne!(renew(&ca, &first, "b", 0).unwrap(), first);
    }

    #[test]
    fn ipv6_spelling_does_not_trigger_reissue() {
        let ca = new_ca("kv").unwrap();
        for host in ["2001:DB8:0:0::1", "::ffff:a00:1"] {
            let host = canonical(host).unwrap();
            let first = renew(&ca, &Files::new(), &host, 0).unwrap();
            assert_eq!(renew(&ca, &first, &host, 0).unwrap(), first);
        }
        assert!(matches!(canonical("1:2"), Err(Error::Invalid(_))));
    }

    #[test]
    fn expiring_ca_causes_no_renewal_loop() {
        let ca = CertificateAuthority::found("kv", DAY).unwrap();
        let ca = Files::from([("tls.crt".into(), ca.cert), ("tls.key".into(), ca.key)]);
        let first = renew(&ca, &Files::new(), "a", 0).unwrap();
        assert_eq!(renew(&ca, &first, "a", 0).unwrap(), first);
    }

    #[test]
    fn ca_rotation_requires_bundle_of_both() {
        let old = new_ca("kv").unwrap();
        let new = new_ca("kv").unwrap();
        let both = |ca: &Files| {
            let mut files = ca.clone();
            files.insert("ca.crt".into(), format!("{}{}", old["tls.crt"], new["tls.crt"]));
            files
        };
        let first = renew(&old, &Files::new(), "a", 0).unwrap();
        assert!(
            renew(&new, &first, "a", 0).is_err() && renew(&both(&new), &first, "a", 0).is_err()
        );
        let second = renew(&both(&old), &first, "a", 0).unwrap();
        assert_eq!(second["tls.crt"], first["tls.crt"]);
        assert!(renew(&new, &second, "a", 0).is_err());
        let third = renew(&both(&new), &second, "a", 0).unwrap();
        assert_ne!(third["tls.crt"], first["tls.crt"]);
        assert_eq!(renew(&new, &third, "a", 0).unwrap()["ca.crt"], new["tls.crt"]);
    }

    #[test]
    fn the_ca_of_another_cluster_is_refused() {
        assert!(matches!(Issuer::open(&new_ca("other").unwrap(), "kv"), Err(Error::Invalid(_))));
    }
}
