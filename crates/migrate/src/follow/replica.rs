//! The replica's side of Redis's replication protocol: `PSYNC`, the snapshot, and acknowledgements.

use std::convert::Infallible;
use std::fs::File;
use std::io::Write;
use std::time::Duration;

use redis::Cmd;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::{Instant, interval, sleep, timeout};

use super::RETRY_PAUSE;
use super::stream::{Position, Stream};
use crate::error::{Error, Result, no_room};
use crate::link::{Transport, command};
use crate::source::Source;
use crate::source::topology::{self, Info};

/// A master sends `PING` every ten seconds, and an empty line every second while it saves.
const SILENCE: Duration = Duration::from_secs(25);
const ACK_INTERVAL: Duration = Duration::from_secs(1);
const BUFFER_BYTES: usize = 256 << 10;
const MAX_LINE_BYTES: u64 = 4096;
/// The length of the random mark that ends a snapshot of unknown size.
const MARK_BYTES: usize = 40;
/// Valkey chooses the format of its snapshot by the release that a replica claims.
const VALKEY_VERSION: &[u8] = b"9.1.0";

/// Where the commands of a master begin.
pub(super) struct Start {
    pub position: Position,
    /// A snapshot precedes them.
    pub has_snapshot: bool,
}

pub(super) struct Replica {
    address: String,
    connection: BufReader<Box<dyn Transport>>,
}

impl Replica {
    /// Asks a master for the commands after a position, or else for a snapshot.
    pub(super) async fn attach(
        source: &Source,
        address: &str,
        from: Option<&Position>,
    ) -> Result<(Replica, Start)> {
        // A replica passes the stream on without saying which database is selected.
        let info = Info::read(&mut source.connect(address).await?).await?;
        if info.get("role") == Some("slave") {
            return Err(Error::Failed(format!(
                "{address} is a replica; --follow needs its master"
            )));
        }
        // Its snapshot would replace what may be the only copy of the data.
        let is_own = |id: &str| {
            ["master_replid", "master_replid2"].iter().any(|name| info.get(name) == Some(id))
        };
        if from.is_some_and(|from| !is_own(&from.id)) {
            return Err(Error::OtherHistory(address.to_owned()));
        }
        let connection = BufReader::with_capacity(BUFFER_BYTES, source.dial(address).await?);
        let mut replica = Replica { address: address.to_owned(), connection };
        // A server that refuses any of these says so at `PSYNC`, or does not need it.
        let capabilities = command(&[b"REPLCONF", b"capa", b"eof", b"capa", b"psync2"]);
        let version = command(&[b"REPLCONF", b"version", VALKEY_VERSION]);
        for command in source.login().into_iter().chain([capabilities, version]) {
            replica.call(&command).await?;
        }
        let mut psync = command(&[b"PSYNC"]);
        match from {
            Some(from) => psync.arg(&from.id).arg(from.offset + 1),
            None => psync.arg("?").arg(-1),
        };
        let reply = replica.call(&psync).await?;
        let refused = || {
            let reply = reply.trim_start_matches('-');
            Error::Failed(format!(
                "{address} refuses replication: {reply}. Where it is forbidden, repeat the import with --mirror instead"
            ))
        };
        let mut words = reply.split(' ');
        let start = match (words.next(), words.next(), from) {
            (Some("+FULLRESYNC"), Some(id), _) => {
                let offset = words.next().and_then(|word| word.parse().ok()).ok_or_else(refused)?;
                Start { position: Position { id: id.to_owned(), offset }, has_snapshot: true }
            }
            (Some("+CONTINUE"), id, Some(from)) => {
                let id = id.unwrap_or(&from.id).to_owned();
                Start { position: Position { id, offset: from.offset }, has_snapshot: false }
            }
            (Some("-LOADING" | "-NOMASTERLINK" | "-BUSY"), ..) => return Err(replica.lost(&reply)),
            _ => return Err(refused()),
        };
        Ok((replica, start))
    }

    /// Receives the snapshot into a temporary file.
    pub(super) async fn download(&mut self) -> Result<File> {
        let header = self.line().await?;
        let mark = header.strip_prefix("$EOF:").map(str::as_bytes);
        let len = header.strip_prefix('$').and_then(|len| len.parse().ok());
        let mut left: usize = len.or(mark.map(|_| usize::MAX)).ok_or_else(|| self.lost(&header))?;
        let mut file = tempfile::tempfile().map_err(no_room)?;
        // The last bytes are held back, since they may be the mark.
        let mut unwritten = Vec::new();
        // Nothing follows the mark before the first acknowledgement.
        while left > 0 && mark.is_none_or(|mark| unwritten != mark) {
            let bytes = self.receive().await?;
            let len = bytes.len().min(left);
            unwritten.extend_from_slice(bytes.split_at(len).0);
            self.connection.consume(len);
            left -= len;
            let sure = unwritten.len().saturating_sub(mark.map_or(0, |_| MARK_BYTES));
            file.write_all(unwritten.drain(..sure).as_slice()).map_err(no_room)?;
        }
        Ok(file)
    }

    /// Fills a stream. It reconnects, also to a new master, for as long as that has the missing commands.
    pub(super) async fn pump(
        mut self,
        source: &Source,
        stream: &Stream,
        note: &dyn Fn(&str),
    ) -> Result<Infallible> {
        loop {
            let mut failure = match self.relay(stream).await {
                Err(error) if error.is_transient() => error.to_string(),
                Err(error) => return Err(error),
            };
            stream.is_connected.set(false);
            note(&format!("reconnecting: {failure}"));
            let from = stream.received.borrow().clone();
            let start = loop {
                let attached = async {
                    let address = topology::master_of(source, stream.first_slot).await?;
                    Replica::attach(source, &address, Some(&from)).await
                };
                // During a failover, any step may fail in any way.
                let attached = match attached.await {
                    Err(error @ Error::OtherHistory(_)) => return Err(error),
                    attached => attached.map_err(|error| error.to_string()),
                };
                match attached {
                    Ok((replica, start)) => {
                        self = replica;
                        break start;
                    }
                    Err(text) if text == failure => {}
                    Err(text) => {
                        note(&format!("reconnecting: {text}"));
                        failure = text;
                    }
                }
                sleep(RETRY_PAUSE).await;
            };
            if start.has_snapshot {
                let why = "cannot continue where the link broke (see its repl-backlog-size)";
                return Err(Error::Gap(format!("{} {why}", self.address)));
            }
            stream.received.replace(start.position);
            stream.is_connected.set(true);
        }
    }

    async fn relay(&mut self, stream: &Stream) -> Result<Infallible> {
        let mut applied = stream.applied.subscribe();
        let mut ticks = interval(ACK_INTERVAL);
        let mut heard = Instant::now();
        loop {
            tokio::select! {
                // First, so that a long pause of this process does not look like silence.
                biased;
                () = stream.replaced.notified() => return Err(self.lost("it is no longer the master")),
                _ = applied.changed() => {}
                _ = ticks.tick() => {}
                bytes = self.connection.fill_buf(), if !stream.is_full() => {
                    let len = match bytes {
                        Ok([]) => return Err(self.lost("the source closed it")),
                        Ok(bytes) => stream.append(bytes).map(|()| bytes.len()).map_err(no_room)?,
                        Err(error) => return Err(self.lost(error)),
                    };
                    self.connection.consume(len);
                    heard = Instant::now();
                    continue;
                }
            }
            if heard.elapsed() > SILENCE && !stream.is_full() {
                return Err(self.lost("the source is silent"));
            }
            // So `WAIT` on the source counts this replica only for what kvorum has stored.
            let offset = applied.borrow_and_update().unwrap_or(0).to_string();
            self.send(&command(&[b"REPLCONF", b"ACK", offset.as_bytes()])).await?;
        }
    }

    async fn call(&mut self, command: &Cmd) -> Result<String> {
        self.send(command).await?;
        self.line().await
    }

    async fn send(&mut self, command: &Cmd) -> Result<()> {
        let sent = timeout(SILENCE, async {
            self.connection.write_all(&command.get_packed_command()).await?;
            self.connection.flush().await
        });
        sent.await.unwrap_or_else(|late| Err(late.into())).map_err(|error| self.lost(error))
    }

    /// The next line that is not empty.
    async fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        while line.trim().is_empty() {
            line.clear();
            let mut limited = (&mut self.connection).take(MAX_LINE_BYTES);
            match timeout(SILENCE, limited.read_line(&mut line)).await {
                Ok(Ok(0)) => return Err(self.lost("the source closed it")),
                Ok(Ok(_)) => {}
                Ok(Err(error)) => return Err(self.lost(error)),
                Err(_) => return Err(self.lost("the source is silent")),
            }
        }
        Ok(line.trim_end().to_owned())
    }

    /// At least one byte.
    async fn receive(&mut self) -> Result<&[u8]> {
        match timeout(SILENCE, self.connection.fill_buf()).await {
            Ok(Ok([])) => Err(self.lost("the source closed it")),
            Ok(Ok(_)) => Ok(self.connection.buffer()),
            Ok(Err(error)) => Err(self.lost(error)),
            Err(_) => Err(self.lost("the source is silent")),
        }
    }

    fn lost(&self, why: impl std::fmt::Display) -> Error {
        Error::Unreachable(format!("the replication link to {} failed: {why}", self.address))
    }
}

/// The present position of the master that has a slot.
pub(super) async fn head(source: &Source, first_slot: u16) -> Result<Position> {
    let address = topology::master_of(source, first_slot).await?;
    let info = Info::read(&mut source.connect(&address).await?).await?;
    let offset = info.get("master_repl_offset").and_then(|offset| offset.parse().ok());
    let position = info.get("master_replid").zip(offset);
    let position = position.map(|(id, offset)| Position { id: id.to_owned(), offset });
    position.ok_or_else(|| Error::Failed(format!("{address} does not tell its replication offset")))
}
