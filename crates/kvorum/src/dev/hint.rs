//! Notices when an application runs into the eventual database 1 of the showcase.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::PathBuf;
use std::time::Duration;

/// What a node logs at its first refusal.
const REFUSAL: &[u8] = b"database 1 answered NOTSTRONG";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const MAX_READ_BYTES: u64 = 1 << 20;

/// What to do about it.
pub const REMEDY: &str = "database 1 answered NOTSTRONG, because it is the eventual keyspace of the \
                          showcase. To give your application a strong database 1, run:\n  \
                          kvorum keyspace alter eventual --no-database\nA new cluster has one \
                          if you start it with `kvorum dev --no-showcase`.";

/// Completes when one of the logs gains the line of a refusal.
pub async fn first_refusal(logs: Vec<PathBuf>) {
    let mut tails: Vec<Tail> = logs.into_iter().map(Tail::new).collect();
    while !tails.iter_mut().any(|tail| tail.has_refusal().unwrap_or(false)) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

struct Tail {
    path: PathBuf,
    offset: u64,
}

impl Tail {
    fn new(path: PathBuf) -> Tail {
        let offset = fs::metadata(&path).map_or(0, |file| file.len());
        Tail { path, offset }
    }

    fn has_refusal(&mut self) -> io::Result<bool> {
        let mut file = File::open(&self.path)?;
        if file.metadata()?.len() < self.offset {
            self.offset = 0;
        }
        file.seek(SeekFrom::Start(self.offset))?;
        let mut bytes = Vec::new();
        file.take(MAX_READ_BYTES).read_to_end(&mut bytes)?;
        // The end is read again, in case it is the beginning of the line.
        self.offset += bytes.len().saturating_sub(REFUSAL.len()) as u64;
        Ok(bytes.windows(REFUSAL.len()).any(|window| window == REFUSAL))
    }
}
