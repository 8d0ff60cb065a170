//! The bulk transfer behind `kvorum backup`: one method for each call of `kvorum.v1.Backup`.

use std::time::{Duration, Instant};

use kvorum_proto::kvorum::v1;
use tonic::{Request, Response, Status};
pub use v1::{
    BackupReport, BeginRestoreRequest, Catalog, CatalogKeyspace, ChangeSet, ChangesRequest,
    ChangesResponse, CommitRestoreRequest, DumpRequest, DumpResponse, KeyspaceRequest, LoadRequest,
    Restore, RestoredKeyspace,
};

use crate::client::Attempt;
use crate::error::Effect;
use crate::request_ids::RequestId;
use crate::{Client, Error};

/// The least timeout of a call. With several endpoints, one attempt gets half of it.
const TIMEOUT: Duration = Duration::from_secs(40);
/// How long the calls in the middle of a transfer outlast transient errors, such as a failover.
const PATIENCE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(250);

/// A client of the backup service, which needs the admin role. Clones share its connections.
#[derive(Clone, Debug)]
pub struct Backup(Client);

impl Client {
    /// The backup service, on the same connections.
    #[must_use]
    pub fn backup(&self) -> Backup {
        Backup(self.clone())
    }
}

impl Backup {
    /// The keyspaces and users of the cluster.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn catalog(&self) -> Result<Catalog, Error> {
        self.run(Effect::Reads, async |attempt| {
            attempt.backup().get_catalog(v1::CatalogRequest {}).await
        })
        .await
    }

    /// One page of a keyspace's records.
    ///
    /// # Errors
    /// [`Error`]; a transient one only after a minute.
    pub async fn dump(&self, request: DumpRequest) -> Result<DumpResponse, Error> {
        self.persist(
            request,
            |attempt, request| async move { attempt.backup().dump(request).await },
        )
        .await
    }

    /// Committed changes of one partition.
    ///
    /// # Errors
    /// As [`Backup::dump`]; the code is `COMPACTED` if the changes are gone.
    pub async fn read_changes(&self, request: ChangesRequest) -> Result<ChangesResponse, Error> {
        self.persist(request, |attempt, request| async move {
            attempt.backup().read_changes(request).await
        })
        .await
    }

    /// Records a backup for the metric of the last backup's time. While a backup that is `following`
    /// reports every minute, a drop or a replacing restore first gives it time to read the last changes.
    ///
    /// # Errors
    /// As [`Backup::dump`].
    pub async fn report(&self, report: BackupReport) -> Result<(), Error> {
        let reported = self.persist(report, |attempt, report| async move {
            attempt.backup().report_backup(report).await
        });
        reported.await.map(drop)
    }

    /// The notes that [`Backup::begin_restore`] would return. It changes nothing.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn plan_restore(&self, definition: KeyspaceRequest) -> Result<Restore, Error> {
        self.run(Effect::Reads, |attempt| {
            let definition = definition.clone();
            async move { attempt.backup().plan_restore(definition).await }
        })
        .await
    }

    /// Creates a staging keyspace.
    ///
    /// # Errors
    /// [`Error`]. After [`Error::Unknown`], [`Catalog::staging`] may list an abandoned one.
    pub async fn begin_restore(&self, request: BeginRestoreRequest) -> Result<Restore, Error> {
        self.run(Effect::WritesOnce, |attempt| {
            let request = request.clone();
            async move { attempt.backup().begin_restore(request).await }
        })
        .await
    }

    /// Writes records to a staging keyspace, once however often the call is retried.
    ///
    /// # Errors
    /// As [`Backup::dump`]. Some of the records may have been written.
    pub async fn load(&self, request: LoadRequest) -> Result<(), Error> {
        let id = self.0.request_ids().take_always();
        let key = id.as_ref().and_then(RequestId::metadata);
        let loaded = self.persist(request, |attempt, request| {
            let mut request = Request::new(request);
            if let Some(key) = &key {
                request.metadata_mut().insert("idempotency-key", key.clone());
            }
            async move { attempt.backup().load(request).await }
        });
        loaded.await.map(drop)
    }

    /// Publishes staging keyspaces and users in one step, and returns notes for the operator.
    ///
    /// # Errors
    /// As [`Backup::dump`]. After any but [`Error::Invalid`] it may have succeeded.
    pub async fn commit_restore(
        &self,
        request: CommitRestoreRequest,
    ) -> Result<Vec<String>, Error> {
        let committed = self.persist(request, |attempt, request| async move {
            attempt.backup().commit_restore(request).await
        });
        Ok(committed.await?.notes)
    }

    /// Drops those of the staging keyspaces that exist.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn abort_restore(&self, staging: Vec<String>) -> Result<(), Error> {
        let aborted = self.run(Effect::Reads, |attempt| {
            let request = v1::AbortRestoreRequest { staging: staging.clone() };
            async move { attempt.backup().abort_restore(request).await }
        });
        aborted.await.map(drop)
    }

    async fn run<T, F>(&self, effect: Effect, call: impl Fn(Attempt) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.0.run_within(self.0.options().timeout.max(TIMEOUT), None, effect, call).await
    }

    /// Retries an idempotent call beyond the retry budget: giving up would waste the whole transfer.
    async fn persist<M: Clone, T, F>(
        &self,
        message: M,
        call: impl Fn(Attempt, M) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let deadline = Instant::now() + PATIENCE;
        loop {
            match self.run(Effect::Reads, |attempt| call(attempt, message.clone())).await {
                Err(error) if error.is_worth_repeating(true) && Instant::now() < deadline => {
                    tokio::time::sleep(PAUSE).await;
                }
                outcome => return outcome,
            }
        }
    }
}
