//! The steps of a restore: staging keyspaces are created, then published or dropped. The callers
//! check permissions.
//!
//! **Invariant:** unless the operator asks for a replacement, a keyspace is dropped only if it is
//! found empty after it has stopped taking writes.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kvorum_auth::{Author, UsersRestore};
use kvorum_control::{Command, Fence, Restore, RestoredKeyspace, staged};
use kvorum_core::{
    Consistency, Error, FeedRead, FunctionLibrary, Hlc, Keyspace, Layout, Load, Mode, Op, Outcome,
    Reply, Slot, WriteBatch, limits,
};
use kvorum_node::await_fences;
use kvorum_resp::is_cluster_setting;
use tokio::time::{Instant, sleep};

use super::backup::{BULK_TIMEOUT, current};
use super::change::{acceptance, accepting, bounded};
use super::report::{self, Plan};
use super::{Data, KeyspaceSettings, answer};

/// How long a restore to an eventual keyspace waits for cluster time to pass the backup's versions.
const MAX_CLOCK_WAIT: Duration = Duration::from_secs(5);
/// The room left for the last writes to a replaced keyspace whose clock is ahead of cluster time.
const CLOCK_MARGIN_MS: u64 = 1000;
const RETRY: Duration = Duration::from_millis(50);
/// The most keyspaces in one call.
const MAX_KEYSPACES: usize = 4096;

/// The users of a backup.
pub struct BackupUsers {
    /// In the stored format; empty for none.
    pub stored: Bytes,
    /// Whether they win over the cluster's later changes.
    pub replace: bool,
}

/// What Redis commands have stored in the metadata of a backup's cluster.
pub struct RedisState {
    /// From `FUNCTION LOAD`.
    pub functions: Vec<FunctionLibrary>,
    /// From `CONFIG SET`.
    pub settings: BTreeMap<String, String>,
}

/// The steps of a restore.
#[derive(Clone, Copy)]
pub struct Restores<'a> {
    data: &'a Data,
}

impl Data {
    /// The steps of a restore.
    #[must_use]
    pub fn restores(&self) -> Restores<'_> {
        Restores { data: self }
    }
}

impl Restores<'_> {
    /// Creates the staging keyspace for `name`, whose versions will lie above `newest`. Returns its
    /// name, and notes for the operator.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an impossible keyspace, and those of a write to the metadata.
    pub async fn begin(
        self,
        author: Author,
        name: String,
        settings: KeyspaceSettings,
        newest: Hlc,
    ) -> Outcome<(String, Vec<String>)> {
        let entry = format!("begin a restore of keyspace {name:.64}{settings}");
        let begun = self.data.audited(author, entry, async move |data| {
            let command = Command::Stage(bounded("name", name.clone())?, settings.validate()?);
            let mut plan = data.backend.administer(command, false).await?;
            let staging = staged(&plan.metadata).ok_or(answer::lost(true))?;
            data.await_propagation(&staging.name, plan.metadata.version()).await;
            match data.restores().prepare(&plan.metadata.layout, staging, &name, newest).await {
                Ok(note) => plan.notes.extend(note),
                Err(error) => {
                    // If this fails too, the catalog lists the keyspace as abandoned.
                    let _ = data.restores().drop_staging(&staging.name).await;
                    return Err(error);
                }
            }
            Ok((staging.name.clone(), plan.notes))
        });
        begun.await
    }

    /// The notes of [`Restores::begin`] on the keyspace's settings, without any change.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an impossible keyspace, and those of a read of the metadata.
    pub async fn plan(
        self,
        author: Author,
        name: String,
        settings: KeyspaceSettings,
    ) -> Outcome<Vec<String>> {
        let entry = format!("begin a restore of keyspace {name:.64}{settings} (dry run)");
        let plan = self.data.audited(author, entry, async move |data| {
            let command = Command::Stage(bounded("name", name)?, settings.validate()?);
            data.backend.administer(command, true).await
        });
        Ok(plan.await?.notes)
    }

    /// Publishes staging keyspaces and the users of a backup in one change of the metadata.
    ///
    /// # Errors
    /// [`Error::Invalid`] if a keyspace holds keys and `replace` is not set, or if it cannot be sealed
    /// and `accept_data_loss` is not set, and those of a write to the metadata. After an unknown
    /// outcome, call it again.
    pub async fn commit(
        self,
        author: Author,
        keyspaces: Vec<RestoredKeyspace>,
        users: BackupUsers,
        RedisState { functions, settings }: RedisState,
        replace: bool,
        accept_data_loss: bool,
    ) -> Outcome<Plan> {
        check_count(keyspaces.len())?;
        if let Some((name, _)) =
            settings.iter().find(|(name, value)| !is_cluster_setting(name, value))
        {
            return Err(Error::invalid(format!(
                "the setting {name:.64} is unknown or has an invalid value"
            )));
        }
        for one in &keyspaces {
            bounded("name", format!("{}{}", one.staging, one.name))?;
        }
        let names: Vec<_> = keyspaces.iter().map(|one| one.name.as_str()).collect();
        let entry = format!(
            "restore keyspaces={:.1024} users={} replace={replace}{}{}",
            names.join(","),
            !users.stored.is_empty(),
            if users.replace { " replace_users=true" } else { "" },
            acceptance(accept_data_loss)
        );
        let caller = author.identity.user().map(str::to_owned);
        let erased = ("restore", keyspaces.iter().map(|one| one.name.clone()).collect());
        let plan = self.data.erasing(author, entry, erased, async move |data| {
            let before = data.backend.administer(Command::Read, false).await?.metadata;
            let users = UsersRestore::plan(
                &before.access,
                &users.stored,
                users.replace,
                caller.as_deref(),
            )?;
            let mut notes = users.notes();
            for one in keyspaces.iter().filter(|one| !one.is_published(&before.layout)) {
                data.restores().check_replacement(&before.layout, one, replace).await?;
            }
            let access = users.merged.map(|merged| (before.access.clone(), merged));
            let restore =
                Restore { keyspaces: keyspaces.clone(), drop_replaced: replace, access, functions };
            let command = accepting(accept_data_loss, Command::Publish(restore));
            let mut plan = data.backend.administer(command, false).await?;
            let mut version = plan.metadata.version();
            for (name, value) in settings {
                let setting = format!("{name} to {value:?}");
                // The data is published, so a failure must not fail the call.
                match data.backend.administer(Command::Set { name, value }, false).await {
                    Ok(set) => {
                        version = set.metadata.version();
                        notes.push(format!("set {setting}"));
                    }
                    Err(error) => {
                        notes.push(format!("could not set {setting}, so use CONFIG SET: {error}"));
                    }
                }
            }
            data.await_propagation("", version).await;
            if Fence::Functions.version(&plan.metadata) > Fence::Functions.version(&before) {
                notes.extend(data.restores().await_functions().await);
            }
            for one in &keyspaces {
                notes.extend(data.restores().dispose_of_replaced(&plan.metadata.layout, one).await);
            }
            plan.notes.append(&mut notes);
            Ok(plan)
        });
        Ok(report::plan(plan.await?, false))
    }

    /// Drops those of the staging keyspaces that exist.
    ///
    /// # Errors
    /// [`Error::Invalid`] for the name of another keyspace, and those of a write to the metadata.
    pub async fn abort(self, author: Author, staging: Vec<String>) -> Outcome<Plan> {
        check_count(staging.len())?;
        let entry = format!("abort the restore into {:.1024}", staging.join(","));
        let plan = self.data.audited(author, entry, async move |data| {
            let is_staging = |name: &&String| {
                name.starts_with(Keyspace::STAGING) && !name.starts_with(Keyspace::RETIRED)
            };
            if let Some(name) = staging.iter().find(|name| !is_staging(name)) {
                return Err(Error::invalid(format!("{name:.64} is not a staging keyspace")));
            }
            for name in staging {
                data.restores().drop_staging(&bounded("name", name)?).await?;
            }
            data.backend.administer(Command::Read, false).await
        });
        Ok(report::plan(plan.await?, false))
    }

    /// Puts the versions of a staging keyspace above `newest` and those of the keyspace `name`.
    /// Returns a note if that is impossible.
    async fn prepare(
        self,
        layout: &Layout,
        staging: &Keyspace,
        name: &str,
        newest: Hlc,
    ) -> Outcome<Option<String>> {
        let floor = newest.max(self.clock_of(layout, name).await);
        if staging.mode == Mode::Strong {
            return self.raise_clocks(layout, staging, floor).await.map(|()| None);
        }
        let ahead =
            Duration::from_millis((floor.wall_ms() + 1).saturating_sub(self.data.wall_ms()));
        if ahead > MAX_CLOCK_WAIT {
            return Ok(Some(format!(
                "earlier versions of eventual keyspace {name} lie {} s in the future; until then, \
                 new versions are lower",
                ahead.as_secs()
            )));
        }
        sleep(ahead).await;
        Ok(None)
    }

    /// Waits until no node runs a replaced function library. Returns a note if that takes too long.
    async fn await_functions(self) -> Option<String> {
        let fenced = await_fences(&*self.data.backend, &[Fence::Functions]).await;
        let note = "a node that has not learned of the restore may still run the old functions";
        fenced.is_err().then(|| note.to_owned())
    }

    /// Refuses to replace keys unasked, and keeps the versions rising across the replacement.
    async fn check_replacement(
        self,
        layout: &Layout,
        restored: &RestoredKeyspace,
        replace: bool,
    ) -> Outcome<()> {
        let RestoredKeyspace { staging, name, .. } = restored;
        let new = layout.keyspace_named(staging).filter(|one| one.is_staging());
        let new = new.ok_or_else(|| Error::NoKeyspace(staging.clone()))?;
        let Some(old) = layout.keyspace_named(name) else { return Ok(()) };
        if !replace && self.data.backups().holds_keys(layout, old.id, current(old.mode)).await? {
            let text = format!("keyspace {name} holds keys; --replace overwrites it");
            return Err(Error::invalid(text));
        }
        if new.mode == Mode::Strong {
            self.raise_clocks(layout, new, self.clock_of(layout, name).await).await?;
        }
        Ok(())
    }

    /// Drops the retired predecessor of a keyspace if it is empty. Otherwise gives it a name that
    /// clients can use, and returns a note.
    async fn dispose_of_replaced(
        self,
        layout: &Layout,
        restored: &RestoredKeyspace,
    ) -> Option<String> {
        let name = &restored.name;
        let old = layout.keyspace_named(&restored.retired())?;
        let reason = match self.is_left_empty(layout, old).await {
            Ok(true) => {
                let error = self.drop_staging(&old.name).await.err()?;
                return Some(format!("the empty keyspace {} was not dropped: {error}", old.name));
            }
            Ok(false) => "was written to during the restore".to_owned(),
            Err(error) => format!("could not be checked for late writes ({error})"),
        };
        let visible = format!("{name:.40}-replaced-{}", old.id.0);
        let keyspace =
            RestoredKeyspace { staging: old.name.clone(), name: visible.clone(), database: None };
        let rename = Command::Publish(Restore { keyspaces: vec![keyspace], ..Restore::default() });
        let renamed = self.data.backend.administer(rename, false).await;
        let kept = if renamed.is_ok() { &visible } else { &old.name };
        Some(format!("the former keyspace {name} {reason}; it is kept as {kept}"))
    }

    async fn is_left_empty(self, layout: &Layout, retired: &Keyspace) -> Outcome<bool> {
        if retired.mode == Mode::Strong {
            // A leader takes this only once it refuses clients, and commits it after their writes.
            self.raise_clocks(layout, retired, Hlc(0)).await?;
        } else if let Ok(found) =
            self.data.backups().holds_keys(layout, retired.id, Consistency::All).await
        {
            // Only this level sees a write that one replica has acknowledged.
            return Ok(!found);
        }
        Ok(!self.data.backups().holds_keys(layout, retired.id, current(retired.mode)).await?)
    }

    /// A reading above the versions of a strong keyspace, as far as its partitions answer: a restore
    /// must be able to replace one that is unavailable.
    async fn clock_of(self, layout: &Layout, name: &str) -> Hlc {
        let Some(keyspace) = layout.keyspace_named(name).filter(|one| one.mode == Mode::Strong)
        else {
            return Hlc(0);
        };
        let head = |slot| {
            let op = Op::Feed(FeedRead::head(slot));
            self.data.internal_request(keyspace.id, op, limits::DEFAULT_DEADLINE)
        };
        let requests = first_slots(layout, keyspace).map(head).collect();
        let positions = self.data.backend.run_all(requests).await.into_iter().filter_map(|reply| {
            if let Ok(Reply::Feed(page)) = reply { Some(page.through) } else { None }
        });
        match positions.max().unwrap_or_default() {
            clock if clock.wall_ms() <= self.data.wall_ms() => clock,
            ahead => Hlc::from_wall_ms(ahead.wall_ms() + CLOCK_MARGIN_MS),
        }
    }

    /// Commits an empty load in every partition, with retries while they elect their leaders.
    async fn raise_clocks(self, layout: &Layout, staging: &Keyspace, floor: Hlc) -> Outcome<()> {
        let deadline = Instant::now() + BULK_TIMEOUT;
        let raise = |slot| {
            let load = Load { slot, floor, batch: WriteBatch::default() };
            self.data.internal_request(staging.id, Op::Load(Box::new(load)), BULK_TIMEOUT)
        };
        loop {
            let requests = first_slots(layout, staging).map(&raise).collect();
            match self.data.backend.run_all(requests).await.into_iter().find_map(Result::err) {
                None => return Ok(()),
                Some(error @ Error::Invalid(_)) => return Err(error),
                Some(error) if Instant::now() >= deadline => return Err(error),
                Some(_) => sleep(RETRY).await,
            }
        }
    }

    async fn drop_staging(self, name: &str) -> Outcome<()> {
        match self.data.backend.administer(Command::DropKeyspace(name.to_owned()), false).await {
            Ok(_) | Err(Error::NoKeyspace(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

fn first_slots(layout: &Layout, keyspace: &Keyspace) -> impl Iterator<Item = Slot> {
    layout.partitions(keyspace.id).filter_map(|partition| Some(*layout.slots(partition)?.start()))
}

fn check_count(count: usize) -> Outcome<()> {
    if count > MAX_KEYSPACES {
        let text = format!("the call names {count} keyspaces; the limit is {MAX_KEYSPACES}");
        return Err(Error::invalid(text));
    }
    Ok(())
}
