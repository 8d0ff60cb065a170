//! Follows a live Redis as its replica: loads its snapshot, and then applies its stream of commands.
//!
//! Each master has a [`Stream`], which a [`replica`] connection fills and an [`applier`] empties.
//! `docs/design/0048-live-migration.md` gives the reasons.
//!
//! **Invariant:** a command of the source takes effect once, whatever crashes or is repeated.
//!
//! **Invariant:** only [claimed](claims) keyspaces are written to or emptied.

mod applier;
mod checkpoint;
mod claims;
mod commands;
mod presence;
mod replica;
mod stream;

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::io::Seek;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use self::applier::Applier;
use self::claims::Claims;
pub(crate) use self::claims::is_own_key;
use self::presence::Presence;
use self::replica::{Replica, Start};
use self::stream::{Position, Stream};
use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::import::{Existing, Importer};
use crate::rdb::{self, Contents};
use crate::sink::{Ending, Event, Events};
use crate::source::{Source, topology};

/// After the request to finish, the source is watched for so long for further writes.
pub(crate) const QUIET_PERIOD: Duration = Duration::from_millis(300);
/// How often that request is looked for.
pub(crate) const POLL: Duration = Duration::from_millis(20);
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(500);
pub(crate) const LAG_INTERVAL: Duration = Duration::from_secs(1);
/// How long finishing waits for a source that does not answer.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often import mode is renewed, which lasts an hour.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(300);
/// A request of a killed run can move a checkpoint once. More often means a second import.
const MAX_CONFLICTS: usize = 3;

/// Makes the cluster follow a source until [`Cluster::finish_flag`] is set. `keyspace` names another
/// destination for the database in the URL.
///
/// # Errors
/// [`Error`]. The same call continues after it, or starts again from a snapshot if it must.
pub async fn follow_redis(
    source: &Source,
    cluster: &Cluster,
    keyspace: Option<&str>,
    events: &mut dyn FnMut(Event<'_>),
) -> Result<Ending, Error> {
    let mut presence = Presence::announce(source, cluster).await?;
    let claims = Mutex::new(Claims::open(source, cluster, keyspace).await?);
    let follower = Follower {
        source,
        cluster,
        claims,
        events: RefCell::new(events),
        has_begun: Cell::new(false),
    };
    tokio::select! {
        outcome = follow(&follower) => outcome,
        never = presence.keep() => match never {},
    }
}

/// Starts again after each failure that allows it.
async fn follow(follower: &Follower<'_>) -> Result<Ending> {
    let mut conflicts = 0;
    loop {
        let outcome = tokio::select! {
            outcome = follower.run() => outcome,
            Err(error) = follower.renew_import_mode() => Err(error),
        };
        match outcome {
            Err(Error::Conflict) if conflicts < MAX_CONFLICTS => conflicts += 1,
            Err(Error::Gap(why)) => {
                follower.note(&format!("a new snapshot is needed: {why}"));
                follower.claims.lock().await.invalidate().await?;
            }
            Err(error @ Error::Inapplicable(_)) => {
                // The stream still has that command, so the next run must not continue it.
                follower.claims.lock().await.invalidate().await?;
                return Err(error);
            }
            Err(error) if error.is_transient() && follower.may_retry() => {
                follower.note(&format!("retrying: {error}"));
                sleep(RETRY_PAUSE).await;
            }
            outcome => return outcome,
        }
    }
}

/// What the streams of all masters share.
struct Follower<'a> {
    source: &'a Source,
    cluster: &'a Cluster,
    claims: Mutex<Claims<'a>>,
    events: RefCell<Events<'a>>,
    /// It has been a replica, so the addresses and logins are right, and outages are waited out.
    has_begun: Cell<bool>,
}

impl Follower<'_> {
    /// Follows from the stored checkpoints, or from snapshots unless every master can continue.
    async fn run(&self) -> Result<Ending> {
        let masters = topology::masters(self.source).await?;
        let is_cluster = masters.values().any(|slots| !slots.is_empty());
        let mut appliers = Vec::new();
        for slots in masters.values() {
            appliers.push(Applier::open(self, topology::first_slot(slots), is_cluster).await?);
        }
        let resumes = appliers.iter().all(|applier| applier.resume_point().is_some());
        let starts = masters.keys().zip(&appliers).map(async |(address, applier)| {
            let from = applier.resume_point().filter(|_| resumes);
            let (replica, start) = Replica::attach(self.source, address, from.as_ref()).await?;
            if from.is_some() && applier.has_diverged(&start) {
                return Err(Error::Gap("the source failed over while this import was down".into()));
            }
            Ok((replica, start))
        });
        let starts = try_join_all(starts).await?;
        let is_first = !self.has_begun.replace(true);
        let snapshots = starts.iter().filter(|(_, start)| start.has_snapshot).count();
        if resumes && snapshots > 0 {
            let why = "the source no longer has the commands since the last run (see its repl-backlog-size)";
            if snapshots < starts.len() {
                return Err(Error::Gap(why.into()));
            }
            self.note(&format!("a new snapshot is needed: {why}"));
        }
        if snapshots > 0 {
            self.claims.lock().await.empty().await?;
            appliers.iter_mut().for_each(Applier::forget);
        } else if is_first && self.claims.lock().await.has_skips() {
            self.emit(Event::SkippedEarlier);
        }
        let streams = appliers
            .iter()
            .zip(&starts)
            .map(|(applier, (_, start))| Stream::new(applier.first_slot(), start.position.clone()));
        let streams = Vec::from_iter(streams);
        let followed = starts.into_iter().zip(&streams).zip(&mut appliers);
        let followed = try_join_all(followed.map(|(((replica, start), stream), applier)| {
            self.follow_master(replica, start, stream, applier)
        }));
        let ending = tokio::select! {
            ended = futures::future::try_join(followed, self.finish(&streams)) => ended?.1,
            never = self.report_lag(&streams) => match never {},
        };
        if ending == Ending::Complete {
            self.claims.lock().await.release().await?;
            try_join_all(appliers.iter_mut().map(Applier::delete_checkpoints)).await?;
        }
        Ok(ending)
    }

    async fn follow_master(
        &self,
        mut replica: Replica,
        start: Start,
        stream: &Stream,
        applier: &mut Applier<'_, '_>,
    ) -> Result<()> {
        let snapshot = if start.has_snapshot { Some(replica.download().await?) } else { None };
        let applying = async {
            if let Some(snapshot) = snapshot {
                self.load(snapshot).await?;
            }
            applier.adopt_claims().await?;
            applier.run(stream, start.position.offset).await
        };
        let note = |text: &str| self.note(text);
        // Commands are read all the while, or the source would drop the link when its buffer is full.
        tokio::select! {
            applied = applying => applied,
            Err(error) = replica.pump(self.source, stream, &note) => Err(error),
        }
    }

    async fn load(&self, mut snapshot: std::fs::File) -> Result<()> {
        // It can take minutes, in which the source expects acknowledgements.
        let checked = tokio::task::spawn_blocking(move || {
            snapshot.rewind()?;
            let contents = Contents::check(&snapshot)?;
            snapshot.rewind()?;
            Ok::<_, Error>((contents, snapshot))
        });
        let (contents, snapshot) = checked.await.map_err(std::io::Error::other)??;
        let mut has_skips = false;
        let events = &mut |event: Event<'_>| {
            has_skips |= !matches!(event, Event::Copied | Event::Unchanged | Event::Expired);
            self.emit(event);
        };
        contents.load_globals(self.cluster, Existing::Replace, events).await?;
        let mut keys = rdb::Keys::new(snapshot)?;
        while let Some(database) = keys.database()? {
            let Some(name) = self.claims.lock().await.claim(database).await? else {
                keys.skip_database()?;
                continue;
            };
            let keyspace = self.cluster.keyspace(&name)?.in_import_mode();
            keys.copy_database(&mut Importer::new(keyspace, Existing::Keep, events)).await?;
        }
        if has_skips { self.claims.lock().await.note_skips().await } else { Ok(()) }
    }

    /// Waits for the request to finish, and ends the streams once they have what the source had then.
    async fn finish(&self, streams: &[Stream]) -> Result<Ending> {
        while !self.cluster.finish_flag().load(Ordering::Relaxed) {
            sleep(POLL).await;
        }
        self.note("finishing: applying what the source has now");
        let heads = async {
            let asked = self.heads(streams).await;
            sleep(QUIET_PERIOD).await;
            (asked, self.heads(streams).await)
        };
        let Ok((asked, last)) = timeout(SOURCE_TIMEOUT, heads).await else {
            for stream in streams {
                stream.end_when_drained().await;
            }
            return Ok(Ending::SourceUnreachable);
        };
        let mut is_reached = true;
        for (stream, head) in streams.iter().zip(&last) {
            is_reached &= stream.end_at(head, SOURCE_TIMEOUT).await;
        }
        if !is_reached {
            return Ok(Ending::SourceUnreachable);
        }
        let is_written = streams.iter().zip(&asked).any(|(it, head)| it.has_write_after(head));
        Ok(if is_written { Ending::StillWritten } else { Ending::Complete })
    }

    /// The position of each stream's present master, once they all answer.
    async fn heads(&self, streams: &[Stream]) -> Vec<Position> {
        loop {
            let heads = streams.iter().map(|stream| replica::head(self.source, stream.first_slot));
            match try_join_all(heads).await {
                Ok(heads) => return heads,
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }

    async fn report_lag(&self, streams: &[Stream]) -> Infallible {
        loop {
            let now = Instant::now();
            if streams.iter().all(Stream::is_live) {
                let lag = streams.iter().map(|stream| stream.lag(now)).max().unwrap_or_default();
                self.emit(Event::Lag(lag));
                sleep(LAG_INTERVAL).await;
            }
            sleep(POLL).await;
        }
    }

    async fn renew_import_mode(&self) -> Result<Infallible> {
        loop {
            self.claims.lock().await.renew().await?;
            sleep(RENEWAL_INTERVAL).await;
        }
    }

    fn may_retry(&self) -> bool {
        self.has_begun.get() && !self.cluster.finish_flag().load(Ordering::Relaxed)
    }

    fn emit(&self, event: Event<'_>) {
        (self.events.borrow_mut())(event);
    }

    fn note(&self, text: &str) {
        self.emit(Event::Note(text));
    }
}
