//! One client of the load generator: a closed loop.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::recorder::Recorder;
use crate::request::{Command, ConnectOptions, Outcome};
use crate::transport::Transport;
use crate::workload::{Generator, Kind, Operation};

/// The pause before a lost connection is made again.
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);

/// Keys that differ in no more than so many last digits are scanned together.
const SCANNED_DIGITS: usize = 3;

/// Run state shared by all clients.
#[derive(Debug)]
pub struct RunState {
    /// Cleared when time is up.
    pub running: AtomicBool,
    /// How many operations may still be begun.
    pub remaining: AtomicI64,
    /// How many operations have ended, for the progress bar.
    pub ended: AtomicU64,
    /// What began before this is not recorded.
    pub measure_from: Instant,
    /// The start of the run.
    pub began: Instant,
    /// The limit of operations per second.
    pub rate: Option<u32>,
    /// How many operations have been given a start time under that limit.
    pub scheduled: AtomicU64,
    /// Whether values begin with the time at which they were sent, for watchers.
    pub stamps_values: bool,
}

impl RunState {
    /// When a stamped value was sent.
    pub fn sent_at(&self, value: &[u8]) -> Option<Instant> {
        self.began.checked_add(Duration::from_nanos(u64::from_be_bytes(*value.first_chunk()?)))
    }

    fn stamp(&self, value: &Bytes, sent: Instant) -> Bytes {
        if !self.stamps_values {
            return value.clone();
        }
        let nanos = u64::try_from(sent.duration_since(self.began).as_nanos()).unwrap_or(u64::MAX);
        [&nanos.to_be_bytes(), value.get(size_of::<u64>()..).unwrap_or_default()].concat().into()
    }

    fn goes_on(&self) -> bool {
        self.running.load(Ordering::Relaxed) && self.remaining.load(Ordering::Relaxed) > 0
    }

    /// Waits until the rate allows `count` more operations. False if the run ends first.
    async fn pace(&self, count: usize) -> bool {
        let Some(rate) = self.rate else { return true };
        let due = self.began
            + Duration::from_secs(self.scheduled.fetch_add(count as u64, Ordering::Relaxed)) / rate;
        while let Some(left) = due.checked_duration_since(Instant::now()) {
            if !self.running.load(Ordering::Relaxed) {
                return false;
            }
            tokio::time::sleep(left.min(Duration::from_millis(100))).await;
        }
        true
    }

    /// Takes up to `wanted` operations out of what remains.
    fn take(&self, wanted: usize) -> usize {
        let wanted = i64::try_from(wanted).unwrap_or(i64::MAX);
        let before = self.remaining.fetch_sub(wanted, Ordering::Relaxed);
        usize::try_from(before.clamp(0, wanted)).unwrap_or(0)
    }
}

/// Runs a client to the end of the course: send as many operations as the pipeline is deep, wait
/// for all answers, again.
///
/// # Errors
/// If the very first connection cannot be made. Connections lost later are counted and made anew.
pub async fn run(
    connect: &ConnectOptions,
    mut generator: Generator,
    value: &Bytes,
    pipeline: usize,
    run_state: &RunState,
) -> anyhow::Result<Recorder> {
    let mut recorder = Recorder::default();
    let mut connection = Some(Transport::connect(connect).await?);
    while run_state.goes_on() {
        let Some(transport) = &mut connection else {
            connection = reconnect(connect, &mut recorder).await;
            continue;
        };
        let count = run_state.take(pipeline);
        if !run_state.pace(count).await {
            break;
        }
        let operations: Vec<Operation> = (0..count).map(|_| generator.next()).collect();
        let mut batch = Batch { operations: &operations, recorder: &mut recorder, run_state };
        if batch.run(transport, value).await.is_err() {
            connection = None;
        }
        run_state.ended.fetch_add(u64::try_from(count).unwrap_or(0), Ordering::Relaxed);
    }
    Ok(recorder)
}

async fn reconnect(connect: &ConnectOptions, recorder: &mut Recorder) -> Option<Transport> {
    tokio::time::sleep(RECONNECT_PAUSE).await;
    let transport = Transport::connect(connect).await.ok();
    if transport.is_none() {
        recorder.error("CONNECT");
    }
    transport
}

/// Operations in flight together.
struct Batch<'a> {
    operations: &'a [Operation],
    recorder: &'a mut Recorder,
    run_state: &'a RunState,
}

impl Batch<'_> {
    /// Runs the first request of every operation, and then the second of those that have one.
    async fn run(&mut self, transport: &mut Transport, value: &Bytes) -> anyhow::Result<()> {
        let began = Instant::now();
        let value = &self.run_state.stamp(value, began);
        let all: Vec<usize> = (0..self.operations.len()).collect();
        let firsts = self.operations.iter().map(|operation| first_request(operation, value));
        let firsts: Vec<Command> = firsts.collect();
        let again = self.exchange(transport, &firsts, &all, began, true).await?;
        let second = |&index: &usize| {
            let key = self.operations.get(index)?.key.clone();
            Some(Command::Put { key, value: value.clone() })
        };
        let seconds: Vec<Command> = again.iter().filter_map(second).collect();
        if !seconds.is_empty() {
            self.exchange(transport, &seconds, &again, began, false).await?;
        }
        Ok(())
    }

    /// Runs requests, `indices` telling to which operations they belong, and returns the
    /// operations that have a second request to make.
    async fn exchange(
        &mut self,
        transport: &mut Transport,
        commands: &[Command],
        indices: &[usize],
        began: Instant,
        first: bool,
    ) -> anyhow::Result<Vec<usize>> {
        let mut again = Vec::new();
        let mut answered = 0;
        let operations = self.operations;
        let run_state = self.run_state;
        let recorder = &mut *self.recorder;
        let result = transport
            .run(commands, |position, outcome| {
                answered += 1;
                let Some(&index) = indices.get(position) else { return };
                let Some(operation) = operations.get(index) else { return };
                let failed = matches!(outcome, Outcome::Failed(_));
                if first && operation.kind == Kind::ReadModifyWrite && !failed {
                    again.push(index);
                    return;
                }
                if began >= run_state.measure_from {
                    note(recorder, operation.kind, &outcome, began.elapsed());
                }
            })
            .await;
        if result.is_err() && began >= run_state.measure_from {
            (answered..commands.len()).for_each(|_| recorder.error("CONNECTION"));
        }
        result.map(|()| again)
    }
}

fn first_request(operation: &Operation, value: &Bytes) -> Command {
    let key = operation.key.clone();
    match operation.kind {
        Kind::Read | Kind::ReadModifyWrite => Command::Get { key },
        Kind::Update | Kind::Insert => Command::Put { key, value: value.clone() },
        // There is no order across slots: instead of a range, a scan takes what begins alike.
        Kind::Scan => {
            let prefix = key.slice(..key.len().saturating_sub(SCANNED_DIGITS));
            Command::Scan { prefix, limit: operation.scan_length }
        }
    }
}

fn note(recorder: &mut Recorder, kind: Kind, outcome: &Outcome, latency: Duration) {
    match outcome {
        Outcome::Done => recorder.success(kind, latency),
        Outcome::Missing => {
            recorder.success(kind, latency);
            recorder.missing();
        }
        Outcome::Failed(text) => recorder.error(text),
    }
}
