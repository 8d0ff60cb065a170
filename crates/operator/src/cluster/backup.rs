//! The backup schedule of a cluster: a CronJob that runs `kvorum backup`.

use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;

use super::credentials::{require, require_account};
use super::manifests::Manifests;
use super::pod::{SECRETS, SecretKey};
use super::state::State;
use crate::error::{Error, Result};
use crate::objects::Objects;
use crate::resources::cluster::{Backup, S3};

/// Applies the CronJob of the spec, or deletes it. An invalid spec leaves it as it is.
pub async fn provision(objects: &Objects, manifests: &Manifests<'_>, state: &State) -> Result<()> {
    let Some(backup) = &manifests.spec().backup else {
        return objects.delete::<CronJob>(&objects.names.of("backup")).await;
    };
    require_account(objects, backup.service_account_name.as_deref()).await?;
    if let Some(s3) = &backup.s3 {
        let has_account = backup.service_account_name.is_some()
            || manifests.spec().service_account_name.is_some();
        check_s3(objects, s3, has_account).await?;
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

/// A ServiceAccount may stand for a role, whose credentials a webhook adds to the pod.
async fn check_s3(objects: &Objects, s3: &S3, has_account: bool) -> Result<()> {
    let keys: &[&str] =
        if has_account { &[] } else { &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"] };
    if let Some(secret) = &s3.secret_name {
        require(objects, secret, keys).await?;
    } else if !has_account {
        return Err(Error::Invalid("backup: set s3.secretName or serviceAccountName".to_owned()));
    }
    if let Some(secret) = &s3.ca_secret_name {
        require(objects, secret, &["ca.crt"]).await?;
    }
    Ok(())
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
