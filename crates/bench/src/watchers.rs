//! Watchers of the load generator, which measure the time from sending a write to its event.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::task::JoinSet;

use crate::client::RunState;
use crate::recorder::Recorder;
use crate::request::{ConnectOptions, Watched};
use crate::transport::Transport;
use crate::workload::{self, Kind};

/// After the last write, events are awaited until none has arrived for this long.
const QUIET: Duration = Duration::from_secs(1);

/// What each watcher watches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Mode {
    /// One key: the first watcher the first key, and so on.
    Key,
    /// The prefix of all keys.
    Prefix,
    /// A key that nobody writes.
    Idle,
}

/// The values in each response of one watch.
pub type Values = BoxStream<'static, anyhow::Result<Vec<Bytes>>>;

/// Opens the watches with these numbers, on one connection.
///
/// # Errors
/// If one is refused.
pub async fn open(
    connect: ConnectOptions,
    mode: Mode,
    numbers: impl Iterator<Item = u32>,
) -> anyhow::Result<Vec<Values>> {
    let mut transport = Transport::connect(&connect).await?;
    let mut watches = Vec::new();
    for number in numbers {
        let watched = match mode {
            Mode::Key => Watched::Key(workload::key(number.into())),
            Mode::Prefix => Watched::Prefix(workload::KEY_PREFIX.into()),
            Mode::Idle => Watched::Key(format!("idle:{number}").into()),
        };
        watches.push(transport.watch(watched).await?);
    }
    Ok(watches)
}

/// Watches that are being read.
#[derive(Debug)]
pub struct Watchers {
    tasks: JoinSet<anyhow::Result<()>>,
    /// Shared, because a histogram per watcher would take gigabytes.
    deliveries: Arc<Mutex<Recorder>>,
}

impl Watchers {
    /// Records the events of the writes that the run measures.
    pub fn start(watches: Vec<Values>, run_state: &Arc<RunState>) -> Watchers {
        let deliveries = Arc::<Mutex<Recorder>>::default();
        let mut tasks = JoinSet::new();
        for mut watch in watches {
            let deliveries = Arc::clone(&deliveries);
            let run_state = Arc::clone(run_state);
            tasks.spawn(async move {
                while let Some(values) = watch.next().await.transpose()? {
                    let sent = values.iter().filter_map(|value| run_state.sent_at(value));
                    for sent in sent.filter(|sent| *sent >= run_state.measure_from) {
                        lock(&deliveries).success(Kind::Update, sent.elapsed());
                    }
                }
                anyhow::bail!("the server ended a watch")
            });
        }
        Watchers { tasks, deliveries }
    }

    /// Waits for the last events, and returns the latencies of all.
    ///
    /// # Errors
    /// If a watch has failed.
    pub async fn finish(mut self) -> anyhow::Result<Recorder> {
        let mut seen = None;
        while !self.tasks.is_empty() {
            let count = Some(lock(&self.deliveries).successes());
            if std::mem::replace(&mut seen, count) == count {
                break;
            }
            if let Ok(Some(ended)) = tokio::time::timeout(QUIET, self.tasks.join_next()).await {
                ended??;
            }
        }
        Ok(lock(&self.deliveries).clone())
    }
}

fn lock(recorder: &Mutex<Recorder>) -> MutexGuard<'_, Recorder> {
    recorder.lock().unwrap_or_else(PoisonError::into_inner)
}
