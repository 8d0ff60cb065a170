//! Access to the control plane: audited commands and the state of the cluster.

use std::sync::Arc;
use std::time::Duration;

use kvorum_auth::{Author, Erasure};
use kvorum_control::{ClusterState, Command, Metadata};
use kvorum_core::{CachePolicy, Error, Executed, Identity, KeyspaceId, NodeId, Outcome, Verbs};

use super::change::{Change, node_id};
use super::report::{self, ClusterStatus, Plan, StopCheck};
use super::{Data, answer};

/// The longest wait for a committed keyspace change to take effect on all connected nodes.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Data {
    /// The metadata, by a linearizable read.
    pub(crate) async fn committed_metadata(&self) -> Outcome<Arc<Metadata>> {
        Ok(self.backend.administer(Command::Read, false).await?.metadata)
    }

    /// Executes or plans a command of an administrator, and audits its outcome.
    ///
    /// # Errors
    /// [`Error::Invalid`] if it is impossible, and those of a write to the metadata.
    pub async fn administer(&self, author: Author, change: Change, dry_run: bool) -> Outcome<Plan> {
        let entry = format!("{change}{}", if dry_run { " (dry run)" } else { "" });
        let keyspace = match &change {
            Change::CreateKeyspace(name, _)
            | Change::AlterKeyspace(name, _)
            | Change::SplitKeyspace(name, _)
            | Change::DropKeyspace { name, .. }
                if !dry_run =>
            {
                Some(name.clone())
            }
            _ => None,
        };
        let dropped = keyspace.clone().filter(|_| matches!(change, Change::DropKeyspace { .. }));
        let impact = match &change {
            Change::SplitKeyspace(name, 2..) => self.split_notes(&author.identity, name).await,
            _ => Vec::new(),
        };
        let command = change.validate(dry_run);
        let command = command.and_then(|command| {
            self.check_destruction(&author.identity, &command).map(|()| command)
        });
        let dropped = dropped.filter(|_| command.is_ok());
        let work = async move |data: Data| data.backend.administer(command?, dry_run).await;
        let mut plan = match dropped {
            Some(name) => self.erasing(author, entry, ("drop", vec![name]), work).await?,
            None => self.audited(author, entry, work).await?,
        };
        if let Some(name) = keyspace {
            self.await_propagation(&name, plan.metadata.version()).await;
        }
        plan.notes.extend(impact);
        Ok(report::plan(plan, dry_run))
    }

    /// A command that destroys keys needs `delete` on them, as well as `admin`.
    fn check_destruction(&self, identity: &Identity, command: &Command) -> Outcome<()> {
        let cache_policy = |name: &str| {
            let id = self.layout().ok().and_then(|layout| Some(layout.keyspace_named(name)?.id));
            id.map(|id| self.cache_policy(id)).unwrap_or_default()
        };
        match command {
            Command::AcceptDataLoss(command) => self.check_destruction(identity, command),
            Command::DropKeyspace(name) => may_delete_all(identity, name),
            Command::CreateKeyspace(name, spec) | Command::AlterKeyspace(name, spec)
                if spec.evicts(cache_policy(name)) =>
            {
                may_delete_all(identity, name)
            }
            Command::Recover { .. } => may_delete_all(identity, "*"),
            _ => Ok(()),
        }
    }

    /// Members and moves, from the committed metadata if `linearizable`, else from the local copy.
    ///
    /// # Errors
    /// [`Error::NotServing`] before the node knows its cluster, and those of a metadata read.
    pub async fn cluster_status(&self, linearizable: bool) -> Outcome<ClusterStatus> {
        let state = if linearizable { self.committed_state().await? } else { self.local_state()? };
        Ok(report::cluster_status(self.status().id, &state))
    }

    /// Checks that every partition keeps its quorum without a node.
    ///
    /// # Errors
    /// As [`Data::cluster_status`].
    pub async fn can_stop(&self, node: u32) -> Outcome<StopCheck> {
        let node = node_id(node)?;
        // The local copy may refuse, which works without a quorum, but it may not approve.
        let reason = match self.local_state()?.can_stop(node) {
            Ok(()) => self.committed_state().await?.can_stop(node).err(),
            Err(reason) => Some(reason),
        };
        Ok(StopCheck { safe: reason.is_none(), reason })
    }

    /// Whether a node is drained or evicted, so that the cluster is healthy without it.
    #[must_use]
    pub fn is_vacant(&self, node: NodeId) -> bool {
        self.backend.cluster().is_some_and(|state| report::is_vacant(&state, node))
    }

    pub fn local_state(&self) -> Outcome<Arc<ClusterState>> {
        let waiting = || Error::NotServing("waiting for the metadata of the cluster".into());
        self.backend.cluster().ok_or_else(waiting)
    }

    pub fn cache_policy(&self, keyspace: KeyspaceId) -> CachePolicy {
        self.backend
            .cluster()
            .map(|state| CachePolicy::of(&state.metadata.settings, keyspace))
            .unwrap_or_default()
    }

    async fn committed_state(&self) -> Outcome<Arc<ClusterState>> {
        let metadata = self.committed_metadata().await?;
        let local = self.local_state()?;
        if local.metadata.version() >= metadata.version() {
            return Ok(local);
        }
        Ok(Arc::new(ClusterState { metadata, view: local.view.clone() }))
    }

    /// Does the work of an administrator and audits its outcome. It runs in a task of its own, so
    /// that a client can neither interrupt it nor escape the audit by disconnecting.
    pub(super) async fn audited<T, F>(
        &self,
        author: Author,
        entry: String,
        work: impl FnOnce(Data) -> F,
    ) -> Outcome<T>
    where
        T: Send + 'static,
        F: Future<Output = Outcome<T>> + Send + 'static,
    {
        let data = self.clone();
        let work = work(self.clone());
        let task = tokio::spawn(async move {
            let outcome = work.await;
            data.audit(&author, &entry, outcome.as_ref().err());
            outcome
        });
        task.await.map_err(|_| answer::lost(true))?
    }

    /// Like [`Data::audited`], for an action that erases keyspaces. It is always logged, and waits for
    /// a following backup to reach the logged time.
    pub(super) async fn erasing<T, F>(
        &self,
        author: Author,
        entry: String,
        (action, keyspaces): (&'static str, Vec<String>),
        work: impl FnOnce(Data) -> F,
    ) -> Outcome<T>
    where
        T: Send + 'static,
        F: Future<Output = Outcome<T>> + Send + 'static,
    {
        let before_ms = self.backend.now().wall_ms;
        let erasure = Erasure { author: author.clone(), action, keyspaces, before_ms };
        let logged = |data: Data| {
            let work = work(data.clone());
            async move {
                erasure.log_intent();
                data.backups().await_follower(&erasure.keyspaces).await;
                let outcome = work.await;
                erasure.log_outcome(outcome.as_ref().err().map(Error::executed));
                outcome
            }
        };
        self.audited(author, entry, logged).await
    }

    /// Waits until the connected nodes run `version`, and the keyspace is ready if it exists. The
    /// change is committed, so a slow node only ends the wait.
    pub(super) async fn await_propagation(&self, keyspace: &str, version: u64) {
        let deadline = tokio::time::Instant::now() + PROPAGATION_TIMEOUT;
        let done = |state: Arc<ClusterState>| {
            let keyspace = state.metadata.layout.keyspace_named(keyspace);
            state.view.reports.values().all(|report| report.version >= version)
                && keyspace.is_none_or(|keyspace| report::is_ready(&state, keyspace))
        };
        while !self.backend.cluster().is_none_or(done) && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn audit(&self, Author { identity, from }: &Author, entry: &str, error: Option<&Error>) {
        let log = self.backend.authenticator();
        match error {
            None => log.administered(identity, *from, entry),
            Some(error) if error.executed() == Executed::No => {
                log.audit_refusal(identity, *from, &format!("{entry}: {error}"));
            }
            Some(error) => log.administered(identity, *from, &format!("{entry}: {error}")),
        }
    }
}

/// Checks that a user may delete every key of a keyspace, or of all (`*`).
pub(super) fn may_delete_all(identity: &Identity, keyspace: &str) -> Outcome<()> {
    let Some(permissions) = identity.permissions() else { return Ok(()) };
    let checked = permissions.check_prefix(keyspace, b"", Verbs::DELETE);
    checked.map_err(|denial| denial.error(identity.user().unwrap_or_default()))
}
