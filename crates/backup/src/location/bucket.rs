//! A prefix in an S3 bucket.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, future, stream};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::path::Path;
use object_store::{ClientConfigKey, ObjectStore, ObjectStoreExt, RetryConfig};

use super::{Content, Entry};
use crate::Error;

/// How long the first request may take. Later ones are retried for minutes.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Bucket {
    store: AmazonS3,
    prefix: Path,
}

impl Bucket {
    /// `rest` follows `s3://`. One request checks the endpoint, the credentials and the bucket.
    pub(super) async fn open(rest: &str) -> Result<Bucket, Error> {
        let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_allowed = |one: char| one.is_ascii_alphanumeric() || ".-_".contains(one);
        if name.is_empty() || !name.chars().all(is_allowed) {
            return Err(Error::Invalid("invalid bucket name; write s3://BUCKET/PREFIX".into()));
        }
        let prefix = Path::parse(prefix).map_err(|error| Error::Invalid(error.to_string()))?;
        let mut builder = AmazonS3Builder::from_env().with_bucket_name(name);
        let setting = |key| builder.get_config_value(&key);
        let endpoint = setting(Key::S3Endpoint).or_else(|| setting(Key::Endpoint));
        let hint = match setting(Key::AccessKeyId) {
            Some(_) => "",
            None => " (AWS_ACCESS_KEY_ID is not set)",
        };
        match endpoint.as_deref().map(scheme) {
            Some(Some("http")) => {
                builder = builder.with_config(Key::Client(ClientConfigKey::AllowHttp), "true");
            }
            Some(Some("https")) | None => {}
            Some(_) => {
                let text = "AWS_ENDPOINT_URL must be like http://HOST:PORT or https://HOST";
                return Err(Error::Invalid(text.into()));
            }
        }
        let build = |builder: AmazonS3Builder| {
            let store = builder.build().map_err(|error| Error::Invalid(error.to_string()))?;
            Ok::<_, Error>(Bucket { store, prefix: prefix.clone() })
        };
        let retry = RetryConfig { max_retries: 2, ..RetryConfig::default() };
        let probe = build(builder.clone().with_retry(retry))?;
        let listed = tokio::time::timeout(PROBE_TIMEOUT, probe.folders()).await;
        if let Err(why) = listed.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            let at = endpoint.as_deref().unwrap_or("AWS");
            return Err(Error::Storage(format!("cannot list bucket {name} at {at}: {why}{hint}")));
        }
        build(builder)
    }

    pub(super) async fn folders(&self) -> io::Result<Vec<String>> {
        let listed = self.store.list_with_delimiter(Some(&self.prefix)).await.map_err(brief)?;
        Ok(listed.common_prefixes.iter().filter_map(Path::filename).map(str::to_owned).collect())
    }

    pub(super) async fn entries(&self, folder: &str) -> io::Result<Vec<Entry>> {
        let listed = self.store.list_with_delimiter(Some(&self.path(folder))).await;
        let entries = listed.map_err(brief)?.objects.into_iter().map(|object| Entry {
            name: object.location.filename().unwrap_or_default().to_owned(),
            size: object.size,
            modified_ms: object.last_modified.timestamp_millis().try_into().unwrap_or_default(),
        });
        Ok(entries.collect())
    }

    pub(super) async fn read(&self, path: &str, limit: u64) -> io::Result<Content> {
        match self.store.get(&self.path(path)).await {
            Err(object_store::Error::NotFound { .. }) => Ok(Content::Missing),
            Err(error) => Err(brief(error)),
            Ok(found) if found.meta.size > limit => Ok(Content::TooLarge),
            Ok(found) => found.bytes().await.map(Content::Found).map_err(brief),
        }
    }

    pub(super) async fn write(&self, path: &str, bytes: Bytes) -> io::Result<()> {
        self.store.put(&self.path(path), bytes.into()).await.map(drop).map_err(brief)
    }

    pub(super) async fn delete(&self, folder: &str, entries: &[Entry]) -> io::Result<()> {
        let path = |entry: &Entry| self.path(&format!("{folder}/{}", entry.name));
        let paths = stream::iter(entries.iter().map(path).collect::<Vec<_>>()).map(Ok);
        let deleted = self.store.delete_stream(paths.boxed());
        deleted.try_for_each(|_| future::ok(())).await.map_err(brief)
    }

    fn path(&self, below: &str) -> Path {
        self.prefix.parts().chain(below.split('/').map(Into::into)).collect()
    }
}

/// The scheme of a well-formed URL. The S3 client panics on some others.
fn scheme(url: &str) -> Option<&str> {
    let uri: http::Uri = url.parse().ok()?;
    let authority = uri.authority()?;
    let is_plain = authority.port().is_some() || authority.as_str() == authority.host();
    url.split_once("://")
        .map(|(scheme, _)| scheme)
        .filter(|_| is_plain && !authority.host().is_empty())
}

/// The server's error code and message, or else the root cause.
fn brief(error: impl std::error::Error) -> io::Error {
    let text = error.to_string();
    let element = |name: &str| {
        let (_, rest) = text.split_once(&format!("<{name}>"))?;
        Some(rest.split_once('<')?.0)
    };
    let root = std::iter::successors(error.source(), |cause| cause.source()).last();
    io::Error::other(match (element("Code"), element("Message")) {
        (Some(code), Some(message)) => format!("{message:.300} ({code:.60})"),
        _ => format!("{:.300}", root.map_or_else(|| text.clone(), ToString::to_string)),
    })
}
