//! A prefix in an S3 bucket.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, future, stream};
use object_store::aws::{AmazonS3, AmazonS3ConfigKey as Key};
use object_store::path::Path;
use object_store::{ListResult, ObjectStore, ObjectStoreExt, RetryConfig};
use tokio::time::timeout;

use super::responses::Connector;
use super::retry::{Failure, retry};
use super::{Content, Entry, Notes, Writes, environment};
use crate::Error;

/// How long the server may take for its first response.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// The client's own retries, which continue a listing or a download where it failed.
const QUICK_RETRIES: usize = 3;

pub(super) struct Bucket {
    store: AmazonS3,
    prefix: Path,
    notes: Notes,
}

impl Bucket {
    /// `rest` follows `s3://`. One request checks the endpoint, the credentials and the bucket.
    pub(super) async fn open(rest: &str, notes: Notes) -> Result<Bucket, Error> {
        let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        if !environment::is_name(name) {
            return Err(Error::Invalid("invalid bucket name; write s3://BUCKET/PREFIX".into()));
        }
        let prefix = Path::parse(prefix).map_err(|error| Error::Invalid(error.to_string()))?;
        let builder = environment::configure(std::env::vars_os())?.with_bucket_name(name);
        let at = environment::endpoint(&builder).unwrap_or_else(|| "AWS".to_owned());
        let hint = match builder.get_config_value(&Key::AccessKeyId) {
            Some(_) => "",
            None => " (AWS_ACCESS_KEY_ID is not set)",
        };
        let quick = RetryConfig { max_retries: QUICK_RETRIES, ..RetryConfig::default() };
        let store = builder.with_http_connector(Connector).with_retry(quick).build();
        let store = store.map_err(|error| Error::Invalid(error.to_string()))?;
        let probe = async || {
            let listed = timeout(PROBE_TIMEOUT, store.list_with_delimiter(Some(&prefix))).await;
            let listed = listed.map_or_else(|_| Err(Failure::timeout()), |listed| Ok(listed?));
            listed.map_err(Failure::permanent_unless_busy)
        };
        let failed = |why: &str| format!("cannot list bucket {name} at {at}: {why}");
        let probed = retry(probe, |why| notes(&failed(why))).await;
        probed.map_err(|why| Error::Storage(failed(&format!("{why}{hint}"))))?;
        Ok(Bucket { store, prefix, notes })
    }

    pub(super) async fn directories(&self) -> io::Result<Vec<String>> {
        let listed = self.list(&self.prefix).await?;
        Ok(listed.common_prefixes.iter().filter_map(Path::filename).map(str::to_owned).collect())
    }

    pub(super) async fn entries(&self, directory: &str) -> io::Result<Vec<Entry>> {
        let entries =
            self.list(&self.path(directory)).await?.objects.into_iter().map(|object| Entry {
                name: object.location.filename().unwrap_or_default().to_owned(),
                size: object.size,
                modified_ms: object.last_modified.timestamp_millis().try_into().unwrap_or_default(),
            });
        Ok(entries.collect())
    }

    pub(super) async fn read(&self, path: &str, limit: u64) -> io::Result<Content> {
        let path = self.path(path);
        let request = async || match self.store.get(&path).await {
            Err(object_store::Error::NotFound { .. }) => Ok(Content::Missing),
            Err(error) => Err(error.into()),
            Ok(found) if found.meta.size > limit => Ok(Content::TooLarge),
            Ok(found) => Ok(Content::Found(found.bytes().await?)),
        };
        retry(request, self.note("read", &path)).await
    }

    pub(super) async fn write(&self, path: &str, bytes: Bytes, writes: &Writes) -> io::Result<()> {
        let path = self.path(path);
        let request = async || {
            let store = self.store.clone();
            let path = path.clone();
            let payload = bytes.clone().into();
            let put = writes.spawn(async move { store.put(&path, payload).await });
            Ok(put.await.ok_or_else(Failure::timeout)??)
        };
        retry(request, self.note("write", &path)).await.map(drop)
    }

    pub(super) async fn delete(&self, directory: &str, entries: &[Entry]) -> io::Result<()> {
        // The most that one request takes.
        for entries in entries.chunks(1000) {
            let path = |entry: &Entry| self.path(&format!("{directory}/{}", entry.name));
            let request = async || {
                let paths = stream::iter(entries.iter().map(path).collect::<Vec<_>>()).map(Ok);
                let deleted = self.store.delete_stream(paths.boxed());
                Ok(deleted.try_for_each(|_| future::ok(())).await?)
            };
            retry(request, self.note("delete", &self.path(directory))).await?;
        }
        Ok(())
    }

    async fn list(&self, path: &Path) -> io::Result<ListResult> {
        let request = async || Ok(self.store.list_with_delimiter(Some(path)).await?);
        retry(request, self.note("list", path)).await
    }

    fn note(&self, verb: &str, path: &Path) -> impl Fn(&str) {
        move |why| (self.notes)(&format!("cannot {verb} {path}: {why}"))
    }

    fn path(&self, below: &str) -> Path {
        self.prefix.parts().chain(below.split('/').map(Into::into)).collect()
    }
}
