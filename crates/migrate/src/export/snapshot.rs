//! Writes one moment of the data as an RDB file.
//!
//! All keys are read into a temporary file, and then those that have changed meanwhile, until a round finds no
//! change. Writers that never let that happen are paused for the last round.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvorum_rdb::{Loss, Target, Writer};

use super::databases::{Database, Databases, Destination, Dumped, Selection, loss_event};
use crate::cluster::Cluster;
use crate::error::{Error, Result, no_room};
use crate::functions;
use crate::link::{Server, command};
use crate::sink::{Event, Events};

/// The rounds that shorten the last one, and the attempts at that.
const FREE_ROUNDS: usize = 3;
const PAUSED_ROUNDS: usize = 5;
/// A pause ends by itself after at most this long, also if the export dies.
const MAX_PAUSE: Duration = Duration::from_secs(10);
/// The memory of the keys that have changed during the export.
const MAX_CHANGED_BYTES: usize = 1 << 30;
const LOSSES: [Option<Loss>; 3] = [None, Some(Loss::FieldExpiries), Some(Loss::IdmpState)];

/// Writes the selected keys, and the function libraries, as they all were at one moment of this call.
///
/// # Errors
/// [`Error`]. The output is then incomplete.
pub async fn export_rdb(
    cluster: &Cluster,
    selection: &Selection,
    target: Target,
    out: impl Write,
    events: &mut dyn FnMut(Event<'_>),
) -> Result<(), Error> {
    let mut databases = Databases::open(cluster, selection, None, target).await?;
    let mut spool = Spool::new()?;
    databases.copy_all(&mut spool, events).await?;
    let mut took = Duration::ZERO;
    let mut rounds = 0;
    while databases.catch_up().await? {
        if rounds == FREE_ROUNDS {
            settle_paused(cluster, &mut databases, &mut spool, took, events).await?;
            break;
        }
        let began = Instant::now();
        databases.copy_changes(&mut spool, events).await?;
        (took, rounds) = (began.elapsed(), rounds + 1);
    }
    if databases.has_grown(cluster).await? {
        return Err(Error::Gap("kvorum has got a new database meanwhile".to_owned()));
    }
    let mut writer = Writer::new(out, target)?;
    for source in functions::list(&mut cluster.session()?).await?.values() {
        writer.library(source)?;
    }
    let names = databases.all.iter().map(|one| (one.number, one.keyspace.info.name.as_str()));
    spool.write_latest(&mut writer, &names.collect(), events)?;
    Ok(writer.finish()?)
}

/// `round` is the duration of the round before.
async fn settle_paused(
    cluster: &Cluster,
    databases: &mut Databases,
    spool: &mut Spool,
    round: Duration,
    events: Events<'_>,
) -> Result<()> {
    let mut session = cluster.session()?;
    let limit_ms = (3 * round + Duration::from_secs(2)).min(MAX_PAUSE).as_millis().to_string();
    let began = Instant::now();
    let [paused] =
        session.call([command(&[b"CLIENT", b"PAUSE", limit_ms.as_bytes(), b"WRITE"])]).await?;
    paused.ok()?;
    let settled = async {
        for _ in 0..PAUSED_ROUNDS {
            if !databases.catch_up().await? {
                return Ok(());
            }
            databases.copy_changes(spool, events).await?;
        }
        let text = "keys change faster than they can be read; export while there are fewer writes";
        Err(Error::Failed(text.to_owned()))
    };
    let settled = settled.await;
    let unpaused = session.call([command(&[b"CLIENT", b"UNPAUSE"])]).await;
    let ms = began.elapsed().as_millis();
    events(Event::Note(&format!(
        "writes were paused for {ms} ms, to read the keys that kept changing"
    )));
    settled.and(unpaused.map(drop))
}

/// Every state that was read: five numbers, the key and the payload.
struct Spool {
    file: BufWriter<File>,
    records: u64,
    /// For the keys that have changed, the number of their last record, unless they are gone.
    latest: HashMap<(u32, Bytes), Option<u64>>,
    changed_bytes: usize,
}

impl Destination for Spool {
    async fn write(
        &mut self,
        database: &Database,
        keys: Vec<Dumped>,
        are_changes: bool,
        _: Events<'_>,
    ) -> Result<()> {
        for Dumped { key, value, expires_at_ms } in keys {
            let record = value.as_ref().map(|_| self.records);
            if are_changes && self.latest.insert((database.number, key.clone()), record).is_none() {
                self.changed_bytes += key.len() + 128;
            }
            let Some(value) = value else { continue };
            let loss = LOSSES.iter().position(|loss| *loss == value.loss).unwrap_or(0);
            let lengths = [loss, key.len(), value.payload.len()].map(|number| number as u64);
            let head =
                [database.number.into(), expires_at_ms.unwrap_or(0)].into_iter().chain(lengths);
            let head = Vec::from_iter(head.flat_map(u64::to_le_bytes));
            let written =
                [&head[..], &key, &value.payload].iter().try_for_each(|it| self.file.write_all(it));
            written.map_err(no_room)?;
            self.records += 1;
        }
        if self.changed_bytes > MAX_CHANGED_BYTES {
            return Err(Error::Failed("too many keys have changed during the export".to_owned()));
        }
        Ok(())
    }
}

impl Spool {
    fn new() -> Result<Spool> {
        let file = BufWriter::new(tempfile::tempfile().map_err(no_room)?);
        Ok(Spool { file, records: 0, latest: HashMap::new(), changed_bytes: 0 })
    }

    fn write_latest(
        self,
        writer: &mut Writer<impl Write>,
        keyspaces: &BTreeMap<u32, &str>,
        events: Events<'_>,
    ) -> Result<()> {
        let mut file = self.file.into_inner().map_err(|error| no_room(error.into_error()))?;
        file.rewind()?;
        let mut file = BufReader::new(file);
        for record in 0..self.records {
            let mut head = [[0; 8]; 5];
            file.read_exact(head.as_flattened_mut())?;
            let [database, expires_at_ms, loss, key_len, payload_len] =
                head.map(u64::from_le_bytes);
            let id = (database as u32, read_bytes(&mut file, key_len)?);
            let payload = read_bytes(&mut file, payload_len)?;
            if self.latest.get(&id).is_some_and(|latest| *latest != Some(record)) {
                continue;
            }
            let (database, key) = id;
            writer.key(database, &key, Some(expires_at_ms).filter(|ms| *ms > 0), &payload)?;
            events(Event::Copied);
            if let Some(&Some(loss)) = LOSSES.get(loss as usize) {
                events(loss_event(loss, keyspaces.get(&database).unwrap_or(&""), &key));
            }
        }
        Ok(())
    }
}

fn read_bytes(file: &mut impl BufRead, len: u64) -> io::Result<Bytes> {
    let mut bytes = vec![0; len as usize];
    file.read_exact(&mut bytes).map(|()| bytes.into())
}
