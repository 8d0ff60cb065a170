//! The backup schedule of a cluster: a CronJob that runs `kvorum backup`.

use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;

use super::credentials::require;
use super::manifests::Manifests;
use super::pod::{SECRETS, SecretKey};
use super::state::State;
use crate::error::{Error, Result};
use crate::objects::Objects;
use crate::resources::cluster::Backup;

/// Applies the CronJob of the spec, or deletes it. An invalid spec leaves it as it is.
pub async fn provision(objects: &Objects, manifests: &Manifests<'_>, state: &State) -> Result<()> {
    let Some(backup) = &manifests.spec().backup else {
        return objects.delete::<CronJob>(&objects.names.of("backup")).await;
    };
    if let Some(s3) = &backup.s3 {
        require(objects, &s3.secret_name, &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]).await?;
    }
    if let Some(claim) = &backup.claim_name
        && objects.api::<PersistentVolumeClaim>().get_opt(claim).await?.is_none()
    {
        return Err(Error::Invalid(format!("backup: claim {claim} does not exist")));
    }
    let key = encryption_key(manifests, backup)?;
    if let Some(SecretKey { secret, key }) = &key {
        require(objects, secret, &[key]).await?;
    }
    objects.apply(manifests.backup_cron_job(backup, key.as_ref(), state)).await
}

/// The backup's own key, or else the master key of an encrypted cluster.
fn encryption_key(manifests: &Manifests<'_>, backup: &Backup) -> Result<Option<SecretKey>> {
    if let Some(secret) = &backup.key_secret_name {
        return Ok(Some(SecretKey { secret: secret.clone(), key: "backup.key".to_owned() }));
    }
    let setting = |name| manifests.spec().settings.get(name).filter(|value| !value.is_empty());
    let file = setting("master_key_file");
    match file.and_then(|path| path.strip_prefix(SECRETS)?.strip_prefix('/')) {
        Some(key) => {
            Ok(Some(SecretKey { secret: manifests.shared_secret_name(), key: key.to_owned() }))
        }
        None if file.or(setting("master_key_command")).is_none() => Ok(None),
        None => Err(Error::Invalid(format!(
            "backup: set keySecretName, because the master key is not a file in {SECRETS}"
        ))),
    }
}
