//! The audit log of failed logins, denied requests and changes: one JSON document per line, each
//! with the hash of the previous line.
//!
//! Changing, removing or inserting a line breaks the chain. An attacker who can rewrite the whole
//! file can forge a new chain; a copy of the last hash, kept elsewhere, reveals that.

mod chain;

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde::Serialize;

pub use chain::{ChainError, Verified, verify};

/// The size at which a file is put aside and a new one begun, in bytes.
const FULL: u64 = 64 << 20;
/// How often what was written is synced.
const SYNC: Duration = Duration::from_secs(1);
/// How many events that unauthenticated clients can cause are recorded per second; the others are counted.
const PER_SECOND: u32 = 100;
/// Events that may wait for the disk.
const WAITING: usize = 1024;

/// How often a log that failed is opened again.
const RETRY: Duration = Duration::from_secs(5);
/// The longest name of a user and the longest detail that are recorded, in characters: unauthenticated clients choose
/// both.
const LONGEST_USER: usize = crate::policy::LONGEST_NAME;
const LONGEST_DETAIL: usize = 512;

/// An audit event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Event {
    /// What kind: `login_failed`, `refused`, `admin`, `users_changed`, `keys_changed`, `suppressed`,
    /// `lost`.
    pub event: &'static str,
    /// Who, as far as that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// From where.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
    /// What exactly; never a value, a password or a token.
    pub detail: String,
}

impl Event {
    /// Whether unauthenticated clients can cause as many of these as they like.
    fn is_cheap(&self) -> bool {
        matches!(self.event, "login_failed" | "refused")
    }

    /// The same without what is too long to be recorded.
    fn shortened(self) -> Event {
        let user = self.user.map(|user| shortened(user, LONGEST_USER));
        Event { user, detail: shortened(self.detail, LONGEST_DETAIL), ..self }
    }
}

fn shortened(text: String, longest: usize) -> String {
    match text.char_indices().nth(longest) {
        Some((end, _)) => format!("{}…", text.get(..end).unwrap_or_default()),
        None => text,
    }
}

/// The open audit log. A dedicated thread writes the events.
#[derive(Debug)]
pub struct Audit {
    events: Option<SyncSender<Event>>,
    writer: Option<JoinHandle<()>>,
    counts: Arc<Counts>,
}

/// State shared between the writer thread and the producers of events.
#[derive(Debug, Default)]
struct Counts {
    /// Events that unauthenticated clients can cause and that wait for the disk.
    cheap: AtomicUsize,
    /// Such events that are counted only.
    suppressed: AtomicU64,
    /// Other events that could not be recorded.
    lost: AtomicU64,
    /// Whether the log cannot be written at present.
    failing: AtomicBool,
}

impl Audit {
    /// Opens a log and goes on with its chain. A line that a crash cut off is removed. `complain`
    /// is told when the log cannot be written; it is tried again every few seconds.
    ///
    /// # Errors
    /// Those of the files.
    pub fn open(path: &Path, complain: fn(&io::Error)) -> io::Result<Audit> {
        let (events, waiting) = sync_channel(WAITING);
        let counts = Arc::<Counts>::default();
        let writer = Writer {
            log: Some(Log::open(path)?),
            path: path.to_owned(),
            retry_at: Instant::now(),
            complain,
            counts: Arc::clone(&counts),
        };
        let run = move || writer.run(&waiting, SYNC);
        let writer = std::thread::Builder::new().name("audit".to_owned()).spawn(run)?;
        Ok(Audit { events: Some(events), writer: Some(writer), counts })
    }

    /// Records an event. Never waits: what the disk cannot keep up with is counted.
    pub fn record(&self, event: Event) {
        let Some(events) = &self.events else { return };
        let Counts { cheap, suppressed, lost, .. } = &*self.counts;
        if !event.is_cheap() {
            if events.try_send(event.shortened()).is_err() {
                lost.fetch_add(1, Ordering::Relaxed);
            }
            return;
        }
        // Half of the queue is left to what unauthenticated clients cannot cause.
        let has_place = cheap.fetch_add(1, Ordering::Relaxed) < WAITING / 2;
        if !has_place || events.try_send(event.shortened()).is_err() {
            cheap.fetch_sub(1, Ordering::Relaxed);
            suppressed.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Whether the log cannot be written at present: events are being lost.
    #[must_use]
    pub fn is_failing(&self) -> bool {
        self.counts.failing.load(Ordering::Relaxed)
    }
}

impl Drop for Audit {
    fn drop(&mut self) {
        self.events = None;
        if let Some(writer) = self.writer.take() {
            // A writer that panicked has told so itself.
            let _ = writer.join();
        }
    }
}

/// Writes events, and opens the log again when that has failed.
struct Writer {
    /// Nothing after a failure.
    log: Option<Log>,
    path: PathBuf,
    retry_at: Instant,
    complain: fn(&io::Error),
    counts: Arc<Counts>,
}

impl Writer {
    /// Writes until the log is closed. It syncs, and counts events anew, after each `period`.
    fn run(mut self, events: &Receiver<Event>, period: Duration) {
        let mut begun = Instant::now();
        let mut cheap = 0_u32;
        loop {
            let event = events.recv_timeout(period.saturating_sub(begun.elapsed()));
            if let Ok(event) = &event {
                if event.is_cheap() {
                    cheap += 1;
                    self.counts.cheap.fetch_sub(1, Ordering::Relaxed);
                }
                if event.is_cheap() && cheap > PER_SECOND {
                    self.counts.suppressed.fetch_add(1, Ordering::Relaxed);
                } else {
                    self.write(event);
                }
            }
            let ended = matches!(event, Err(RecvTimeoutError::Disconnected));
            if ended || begun.elapsed() >= period {
                (begun, cheap) = (Instant::now(), 0);
                self.end_second();
            }
            if ended {
                return;
            }
        }
    }

    /// Writes an event, or counts it as lost.
    fn write(&mut self, event: &Event) {
        let written = self.log.as_mut().is_some_and(|log| match log.write(event) {
            Ok(()) => true,
            Err(error) => {
                (self.complain)(&error);
                false
            }
        });
        if !written {
            self.fail();
            self.counts.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Tells what was left out, and syncs.
    fn end_second(&mut self) {
        if self.log.is_none() && self.retry_at <= Instant::now() {
            self.log = Log::open(&self.path).ok();
            self.retry_at = Instant::now() + RETRY;
        }
        let Counts { suppressed, lost, failing, .. } = &*Arc::clone(&self.counts);
        for (count, event, what) in [
            (suppressed, "suppressed", "failed logins and refusals more"),
            (lost, "lost", "events could not be recorded"),
        ] {
            let number = if self.log.is_some() { count.swap(0, Ordering::Relaxed) } else { 0 };
            if number == 0 {
                continue;
            }
            let detail = format!("{number} {what}");
            let told = Event { event, detail, ..Event::default() };
            if let Some(Err(error)) = self.log.as_mut().map(|log| log.write(&told)) {
                (self.complain)(&error);
                count.fetch_add(number, Ordering::Relaxed);
                self.fail();
            }
        }
        match self.log.as_mut().map(Log::sync) {
            Some(Ok(())) => failing.store(false, Ordering::Relaxed),
            Some(Err(error)) => {
                (self.complain)(&error);
                self.fail();
            }
            None => {}
        }
    }

    fn fail(&mut self) {
        if self.log.take().is_some() {
            self.retry_at = Instant::now() + RETRY;
        }
        self.counts.failing.store(true, Ordering::Relaxed);
    }
}

/// The file that is written, and its chain.
struct Log {
    path: PathBuf,
    file: File,
    bytes: u64,
    last: String,
    synced: bool,
}

/// A line without its hash.
#[derive(Serialize)]
struct Line<'a> {
    at_ms: u128,
    #[serde(flatten)]
    event: &'a Event,
    previous: &'a str,
}

impl Log {
    fn open(path: &Path) -> io::Result<Log> {
        let file = create(path)?;
        let (whole, last) = chain::end_of(path)?;
        file.set_len(whole)?;
        Ok(Log { path: path.to_owned(), file, bytes: whole, last, synced: true })
    }

    fn write(&mut self, event: &Event) -> io::Result<()> {
        let at_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let body = serde_json::to_string(&Line { at_ms, event, previous: &self.last })?;
        let (line, hash) = chain::sealed(&body);
        if self.bytes > 0 && self.bytes + line.len() as u64 > FULL {
            self.sync()?;
            let mut aside = self.path.clone().into_os_string();
            aside.push(format!(".{at_ms}"));
            std::fs::rename(&self.path, aside)?;
            (self.file, self.bytes) = (create(&self.path)?, 0);
        }
        self.file.write_all(line.as_bytes())?;
        self.bytes += line.len() as u64;
        (self.last, self.synced) = (hash, false);
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        if !std::mem::replace(&mut self.synced, true) {
            self.file.sync_data()?;
        }
        Ok(())
    }
}

/// Opens a file to append to, readable by its owner only.
fn create(path: &Path) -> io::Result<File> {
    let file = OpenOptions::new().create(true).append(true).mode(0o600).open(path)?;
    if file.metadata()?.is_file() {
        // An existing file may belong to another user, who has chosen its mode.
        let _ = file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o600));
    }
    Ok(file)
}

#[cfg(test)]
mod tests;
