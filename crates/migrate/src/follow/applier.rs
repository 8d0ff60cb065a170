//! Applies the stream of one master in batches, each of which is complete before the next begins.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use redis::Cmd;

use super::Follower;
use super::checkpoint::{Checkpoint, Lane};
use super::commands::{self, Kind, Words};
use super::replica::Start;
use super::stream::{Position, Stream};
use crate::cluster::Keyspace;
use crate::error::{Error, Result};
use crate::link::{Server, command};
use crate::sink::Event;

/// A batch ends after so many bytes of the stream.
const BATCH_BYTES: u64 = 512 << 10;
/// A script ends after so many commands. A longer one would be suspended, which makes it slower.
const STEP_COMMANDS: usize = 32;
/// A transaction of the source stays in one batch up to this size.
const TRANSACTION_BYTES: u64 = 8 << 20;

pub(super) struct Applier<'f, 'a> {
    follower: &'f Follower<'a>,
    first_slot: u16,
    /// The source has other masters, whose keys share the keyspaces.
    is_cluster: bool,
    /// By the source's database; nothing for one that is not followed.
    destinations: BTreeMap<u32, Option<Destination>>,
    /// The place in the stream, and that of the batch's beginning.
    here: Place,
    batch_start: Place,
    batch_commands: u64,
    /// The offset of the `MULTI` whose `EXEC` has not come yet.
    transaction: Option<u64>,
}

#[derive(Clone, Copy, Default)]
struct Place {
    offset: u64,
    database: u32,
}

struct Destination {
    keyspace: Keyspace,
    checkpoints: BTreeMap<Lane, Checkpoint>,
    batch: BTreeMap<Lane, Vec<Step>>,
}

/// The commands of one script.
#[derive(Default)]
struct Step {
    commands: Vec<Words>,
    /// The offset behind the last.
    end: u64,
}

impl<'f, 'a> Applier<'f, 'a> {
    /// Reads the checkpoints that earlier runs have left for a master.
    pub(super) async fn open(
        follower: &'f Follower<'a>,
        first_slot: u16,
        is_cluster: bool,
    ) -> Result<Applier<'f, 'a>> {
        let (destinations, here, batch_start) = Default::default();
        let mut applier = Applier {
            follower,
            first_slot,
            is_cluster,
            destinations,
            here,
            batch_start,
            batch_commands: 0,
            transaction: None,
        };
        let (databases, is_valid) = {
            let claims = follower.claims.lock().await;
            (claims.databases(), claims.is_valid())
        };
        for database in databases {
            let destination = applier.destination(database).await?;
            let Some(Destination { keyspace, checkpoints, .. }) = destination.filter(|_| is_valid)
            else {
                continue;
            };
            let lanes = Lane::all(keyspace.is_sharded());
            let get = |lane: &Lane| command(&[b"GET", lane.key(first_slot).as_bytes()]);
            let stored = keyspace.session.pipeline(&Vec::from_iter(lanes.iter().map(get))).await?;
            for (lane, stored) in lanes.into_iter().zip(stored).filter(|(_, it)| !it.is_nil()) {
                let stored = stored.bytes()?;
                let unusable = || Error::Gap(format!("the last run {}", stored.escape_ascii()));
                checkpoints.insert(lane, Checkpoint::parse(&stored).ok_or_else(unusable)?);
            }
        }
        if let Some(Checkpoint { resume, database, .. }) = applier.newest() {
            applier.here = Place { offset: resume.offset, database: *database };
        }
        Ok(applier)
    }

    pub(super) const fn first_slot(&self) -> u16 {
        self.first_slot
    }

    /// The position before which every command is applied, if a snapshot has been loaded.
    pub(super) fn resume_point(&self) -> Option<Position> {
        self.newest().map(|checkpoint| checkpoint.resume.clone())
    }

    /// Whether some lanes hold commands from behind that position, which a new master may lack.
    pub(super) fn has_diverged(&self, start: &Start) -> bool {
        let Position { id, offset } = &start.position;
        !start.has_snapshot
            && self.checkpoints().any(|lane| lane.applied > *offset && lane.resume.id != *id)
    }

    /// The keyspaces have been emptied.
    pub(super) fn forget(&mut self) {
        self.here = Place::default();
        self.destinations.values_mut().flatten().for_each(|one| one.checkpoints.clear());
    }

    pub(super) async fn delete_checkpoints(&mut self) -> Result<()> {
        for Destination { keyspace, checkpoints, .. } in self.destinations.values_mut().flatten() {
            let delete = |lane: &Lane| command(&[b"DEL", lane.key(self.first_slot).as_bytes()]);
            let deletions = Vec::from_iter(checkpoints.keys().map(delete));
            keyspace
                .session
                .pipeline(&deletions)
                .await?
                .into_iter()
                .try_for_each(|it| it.ok().map(drop))?;
        }
        Ok(())
    }

    /// Applies the commands behind an offset until the stream ends.
    pub(super) async fn run(&mut self, stream: &Stream, offset: u64) -> Result<()> {
        self.here.offset = offset;
        self.batch_start = self.here;
        // The first checkpoint says that the snapshot is loaded.
        self.commit(stream).await?;
        let mut buffer = BytesMut::new();
        loop {
            let is_in_transaction = self.transaction.is_some();
            let batch_bytes = self.here.offset - self.batch_start.offset;
            let limit = if is_in_transaction { TRANSACTION_BYTES } else { BATCH_BYTES };
            let next = if batch_bytes < limit { next_command(stream, &mut buffer)? } else { None };
            if let Some((words, len)) = next {
                self.take(words, self.here.offset + len as u64, stream).await?;
                continue;
            }
            let is_due = batch_bytes >= limit || batch_bytes > 0 && !is_in_transaction;
            if is_due {
                self.commit(stream).await?;
            }
            if stream.has_ended() {
                return Ok(());
            }
            if !is_due {
                stream.changed().await;
            }
        }
    }

    /// Adds the command that ends at an offset to the batch, or executes it alone.
    async fn take(&mut self, words: Words, end: u64, stream: &Stream) -> Result<()> {
        let database = self.here.database;
        let is_followed = |other| self.follower.source.database.is_none_or(|only| only == other);
        let is_write = match commands::classify(&words) {
            Kind::Ignored => false,
            Kind::Transaction { begins } => {
                self.transaction = begins.then_some(self.here.offset);
                false
            }
            Kind::Select(database) => {
                self.here.database = database;
                false
            }
            Kind::Deletion => self.add(words, end).await.map(|_| false)?,
            Kind::Write => self.add(words, end).await?,
            Kind::Transfer { to, .. } if to == database => {
                // A script refuses the option.
                let is_replace = |word: &&Bytes| word.eq_ignore_ascii_case(b"replace");
                let copy = words.iter().take(3).chain(words.iter().skip(3).find(is_replace));
                self.add(copy.cloned().collect(), end).await?
            }
            Kind::Transfer { to, keeps_key } if !is_followed(to) => {
                let key = Bytes::copy_from_slice(commands::key(&words));
                !keeps_key && self.add(vec!["DEL".into(), key], end).await?
            }
            Kind::Transfer { to, .. } if is_followed(database) => {
                self.destination(to).await?;
                self.execute_alone(&words, end, stream).await.map(|()| true)?
            }
            Kind::Transfer { .. } => return Err(refuse(&words, "its database is not followed")),
            Kind::Flush { all: false } if !is_followed(database) => false,
            Kind::Flush { .. } if self.is_cluster => {
                return Err(refuse(&words, "it would delete the keys of the other masters too"));
            }
            Kind::Flush { .. } | Kind::Function => {
                self.execute_alone(&words, end, stream).await.map(|()| true)?
            }
            Kind::Swap(one, other) if !is_followed(one) && !is_followed(other) => false,
            Kind::Swap(..) => {
                return Err(refuse(&words, "a repetition after a crash would undo it"));
            }
        };
        if is_write {
            stream.last_write.set(end);
        }
        self.here.offset = end;
        Ok(())
    }

    /// Returns whether the selected database is followed.
    async fn add(&mut self, words: Words, end: u64) -> Result<bool> {
        // A step ends only before a command or a transaction.
        let boundary = self.transaction.unwrap_or(self.here.offset);
        let Some(destination) = self.destination(self.here.database).await? else {
            return Ok(false);
        };
        let is_sharded = destination.keyspace.is_sharded();
        let mut is_new = false;
        for piece in commands::split(words, is_sharded) {
            if piece.len() > commands::STACK_WORDS {
                return Err(refuse(
                    &piece,
                    &format!("it has more than {} arguments", commands::STACK_WORDS),
                ));
            }
            let lane = Lane::of(commands::key(&piece), is_sharded);
            // A run that crashed within a batch has applied some of its lanes.
            if destination.checkpoints.get(&lane).is_none_or(|stored| stored.applied < end) {
                let steps = destination.batch.entry(lane).or_default();
                let is_open =
                    |step: &&mut Step| step.commands.len() < STEP_COMMANDS || step.end > boundary;
                match steps.last_mut().filter(is_open) {
                    Some(step) => {
                        step.commands.push(piece);
                        step.end = end;
                    }
                    None => steps.push(Step { commands: vec![piece], end }),
                }
                is_new = true;
            }
        }
        self.batch_commands += u64::from(is_new);
        Ok(true)
    }

    async fn commit(&mut self, stream: &Stream) -> Result<()> {
        let mut lanes: usize = self.destinations.values().flatten().map(|it| it.batch.len()).sum();
        // The position moves on without writes too, or the source's backlog would leave it behind.
        if let Some(first) = self.destinations.values_mut().flatten().next().filter(|_| lanes == 0)
        {
            first.batch.entry(Lane::HOME).or_default();
            lanes = 1;
        }
        self.write_batch(if lanes == 1 { self.here } else { self.batch_start }, stream).await
    }

    /// `resume` is a place before which all is applied once any one lane of the batch is.
    async fn write_batch(&mut self, resume: Place, stream: &Stream) -> Result<()> {
        let id = stream.received.borrow().id.clone();
        let checkpoint = |resume: Place, applied| Checkpoint {
            resume: Position { id: id.clone(), offset: resume.offset },
            database: resume.database,
            applied,
        };
        for Destination { keyspace, checkpoints, batch } in self.destinations.values_mut().flatten()
        {
            let mut scripts = Vec::new();
            let mut sent = Vec::new();
            let mut written = Vec::with_capacity(batch.len());
            // Each script of a lane runs only after the one before it, whose checkpoint it expects.
            for (lane, mut steps) in std::mem::take(batch) {
                let key = lane.key(self.first_slot);
                let mut old = checkpoints.get(&lane).cloned();
                let last = steps.pop().unwrap_or_default();
                for step in &steps {
                    let new = checkpoint(self.batch_start, step.end);
                    scripts.push(new.step(&key, old.as_ref(), &step.commands));
                    old = Some(new);
                }
                let new = checkpoint(
                    resume,
                    old.as_ref().map_or(0, |old| old.applied).max(self.here.offset),
                );
                scripts.push(new.step(&key, old.as_ref(), &last.commands));
                written.push((lane, new, steps.len()));
                sent.extend(steps.into_iter().chain([last]));
            }
            let replies = keyspace.session.pipeline(&scripts).await?;
            // An error that a script cannot catch is that of a limit, which its largest command exceeds.
            if let Some((error, step)) =
                replies.iter().zip(&sent).find_map(|(reply, step)| reply.error().zip(Some(step)))
            {
                let largest = step
                    .commands
                    .iter()
                    .max_by_key(|words| words.iter().map(Bytes::len).sum::<usize>());
                return Err(match largest.filter(|_| error.is_generic()) {
                    Some(words) => refuse(words, &error.to_string()),
                    None => error,
                });
            }
            let mut replies = replies.into_iter();
            for (lane, new, earlier) in written {
                new.confirm(replies.nth(earlier).unwrap_or_default())?;
                checkpoints.insert(lane, new);
            }
        }
        self.batch_start = self.here;
        self.follower.emit(Event::Applied(std::mem::take(&mut self.batch_commands)));
        stream.applied.send_replace(Some(self.here.offset));
        Ok(())
    }

    /// Executes a command that no script may call, between two checkpoints. Each of these can be repeated.
    async fn execute_alone(&mut self, words: &[Bytes], end: u64, stream: &Stream) -> Result<()> {
        let follower = self.follower;
        let database = self.here.database;
        self.commit(stream).await?;
        self.write_everywhere(stream).await?;
        match commands::classify(words) {
            Kind::Flush { all } => {
                let flushed =
                    self.destinations.iter_mut().filter(|(it, _)| all || **it == database);
                for destination in flushed.filter_map(|(_, destination)| destination.as_mut()) {
                    follower.claims.lock().await.flush(&mut destination.keyspace).await?;
                    destination.checkpoints.clear();
                }
            }
            kind => {
                let destination = match kind {
                    Kind::Function => self.destinations.values_mut().flatten().next(),
                    _ => self.destination(database).await?,
                };
                let session = &mut destination.ok_or(Error::Conflict)?.keyspace.session;
                let [reply] = session.call([repeatable(words)]).await?;
                match reply.error().map(|error| error.to_string()) {
                    Some(error) if error != "ERR Library not found" => {
                        return Err(refuse(words, &error));
                    }
                    _ => {}
                }
            }
        }
        self.here.offset = end;
        self.batch_commands += 1;
        self.write_everywhere(stream).await
    }

    /// Gives every keyspace the present position, so that one has it after a flush of another.
    async fn write_everywhere(&mut self, stream: &Stream) -> Result<()> {
        for destination in self.destinations.values_mut().flatten() {
            destination.batch.entry(Lane::HOME).or_default();
        }
        self.write_batch(self.here, stream).await
    }

    /// Connects to the keyspaces that the snapshot has claimed, which a flush must reach too.
    pub(super) async fn adopt_claims(&mut self) -> Result<()> {
        let databases = self.follower.claims.lock().await.databases();
        for database in databases {
            self.destination(database).await?;
        }
        Ok(())
    }

    async fn destination(&mut self, database: u32) -> Result<Option<&mut Destination>> {
        if !self.destinations.contains_key(&database) {
            let name = self.follower.claims.lock().await.claim(database).await?;
            let keyspace = name.map(|name| self.follower.cluster.keyspace(&name)).transpose()?;
            let (checkpoints, batch) = Default::default();
            let destination = keyspace.map(|keyspace| Destination { keyspace, checkpoints, batch });
            self.destinations.insert(database, destination);
        }
        Ok(self.destinations.get_mut(&database).and_then(Option::as_mut))
    }

    fn checkpoints(&self) -> impl Iterator<Item = &Checkpoint> {
        self.destinations
            .values()
            .flatten()
            .flat_map(|destination| destination.checkpoints.values())
    }

    fn newest(&self) -> Option<&Checkpoint> {
        self.checkpoints().max_by_key(|checkpoint| (checkpoint.resume.offset, checkpoint.applied))
    }
}

/// The next command and its length, if all of it has arrived.
fn next_command(stream: &Stream, buffer: &mut BytesMut) -> Result<Option<(Words, usize)>> {
    loop {
        let command = commands::parse(buffer)?;
        if command.is_some() || !stream.read(buffer)? {
            return Ok(command);
        }
    }
}

/// The command in a form that succeeds a second time. Every master of a cluster sends its functions, too.
fn repeatable(words: &[Bytes]) -> Cmd {
    let is = |word: &Bytes, text: &[u8]| word.eq_ignore_ascii_case(text);
    match words {
        [name, load, .., code] if is(name, b"function") && is(load, b"load") => {
            command(&[name, load, b"REPLACE", code])
        }
        [name, restore, payload, policy @ ..]
            if is(name, b"function")
                && is(restore, b"restore")
                && policy.iter().all(|policy| is(policy, b"append")) =>
        {
            command(&[name, restore, payload, b"REPLACE"])
        }
        _ => command(&Vec::from_iter(words.iter().map(Bytes::as_ref))),
    }
}

fn refuse(words: &[Bytes], why: &str) -> Error {
    let name = commands::name(words).to_ascii_uppercase();
    Error::Inapplicable(format!("{}: {why}", name.escape_ascii()))
}
