//! Recent load samples from gossiped health reports, so that charts have data when they are opened.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use kvorum_core::NodeId;
use kvorum_node::{MemberState, Status};

use crate::data::Data;

/// How often the nodes are looked at.
const PERIOD: Duration = Duration::from_secs(2);
const MINUTE_MS: u64 = 60_000;
/// Ten minutes.
const SECOND_SAMPLES: usize = 300;
/// One day.
const MINUTE_SAMPLES: usize = 1440;
/// The most loads of single nodes per resolution (5 MB); a larger cluster has a shorter history.
const LOADS: usize = 100_000;

/// The interval between samples.
#[derive(Clone, Copy, Debug)]
pub enum Resolution {
    /// [`PERIOD`].
    Seconds,
    /// One minute, with its mean rates and its highest latencies.
    Minutes,
}

/// Requests per second and latencies of one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    pub reads: u64,
    pub writes: u64,
    pub failures: u64,
    pub median_us: u64,
    pub p99_us: u64,
}

/// The load of the nodes at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sample {
    /// When, in milliseconds since 1970.
    pub at_ms: u64,
    /// The nodes that were alive.
    pub nodes: Vec<(NodeId, Load)>,
}

/// The samples. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct History(Arc<Mutex<Samples>>);

#[derive(Debug, Default)]
struct Samples {
    seconds: VecDeque<Arc<Sample>>,
    minutes: VecDeque<Arc<Sample>>,
}

impl History {
    /// Takes a sample every two seconds, forever.
    pub async fn keep(self, data: Data) -> Infallible {
        let mut ticks = tokio::time::interval(PERIOD);
        loop {
            ticks.tick().await;
            self.add(&data.status(), data.wall_ms());
        }
    }

    /// Takes a sample.
    pub fn add(&self, status: &Status, at_ms: u64) {
        let alive =
            status.nodes.iter().filter(|node| node.standing == MemberState::Alive && node.up);
        let nodes = alive.filter_map(|node| {
            let kvorum_node::Load { reads, writes, failures, median_us, p99_us, .. } =
                node.pulse?.load;
            Some((node.id, Load { reads, writes, failures, median_us, p99_us }))
        });
        let Samples { seconds, minutes } =
            &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let last_minute = seconds.back().map(|last| last.at_ms / MINUTE_MS);
        if let Some(ended) = last_minute.filter(|minute| *minute < at_ms / MINUTE_MS) {
            push(minutes, downsample(seconds, ended), MINUTE_SAMPLES);
        }
        push(seconds, Sample { at_ms, nodes: nodes.collect() }, SECOND_SAMPLES);
    }

    /// The samples after a moment, the oldest first.
    #[must_use]
    pub fn after(&self, resolution: Resolution, at_ms: u64) -> Vec<Arc<Sample>> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let samples = match resolution {
            Resolution::Seconds => &all.seconds,
            Resolution::Minutes => &all.minutes,
        };
        samples.iter().filter(|sample| sample.at_ms > at_ms).cloned().collect()
    }
}

fn push(samples: &mut VecDeque<Arc<Sample>>, sample: Sample, limit: usize) {
    let kept = limit.min(LOADS / sample.nodes.len().max(1)).max(1);
    samples.push_back(Arc::new(sample));
    let surplus = samples.len().saturating_sub(kept);
    samples.drain(..surplus);
}

/// Merges the samples of a minute into one, dated at its end.
fn downsample(seconds: &VecDeque<Arc<Sample>>, minute: u64) -> Sample {
    let mut nodes = BTreeMap::<NodeId, Load>::new();
    let mut count = 0;
    for sample in seconds.iter().filter(|sample| sample.at_ms / MINUTE_MS == minute) {
        count += 1;
        for (id, load) in &sample.nodes {
            let merged = nodes.entry(*id).or_default();
            merged.reads = merged.reads.saturating_add(load.reads);
            merged.writes = merged.writes.saturating_add(load.writes);
            merged.failures = merged.failures.saturating_add(load.failures);
            merged.median_us = merged.median_us.max(load.median_us);
            merged.p99_us = merged.p99_us.max(load.p99_us);
        }
    }
    for load in nodes.values_mut() {
        // Rounding up keeps rare requests and failures visible.
        for sum in [&mut load.reads, &mut load.writes, &mut load.failures] {
            *sum = sum.div_ceil(count);
        }
    }
    Sample { at_ms: (minute + 1) * MINUTE_MS, nodes: nodes.into_iter().collect() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::Backend;
    use crate::backend::memory::Memory;

    #[test]
    fn keeps_ten_minutes_of_live_node_samples() {
        let memory = Memory::new();
        memory.change_status(|status| status.nodes[2].standing = MemberState::Suspect);
        let backend: &dyn Backend = &*memory;
        let history = History::default();
        let status = backend.status();
        for second in 1..=400 {
            history.add(&status, second * 1000);
        }
        let samples = history.after(Resolution::Seconds, 0);
        assert_eq!((samples.len(), samples[0].at_ms, samples[0].nodes.len()), (300, 101_000, 2));
        assert_eq!(history.after(Resolution::Seconds, 399_000).len(), 1);
    }

    #[test]
    fn keeps_a_day_of_mean_rates_and_peak_latencies() {
        let backend: &dyn Backend = &*Memory::new();
        let mut status = Status::clone(&backend.status());
        let history = History::default();
        for minute in 0..1500 {
            for (offset_ms, reads, p99_us) in [(0, 10, 900), (30_000, 30, 100)] {
                let load = &mut status.nodes[0].pulse.as_mut().unwrap().load;
                load.reads = reads + minute;
                load.p99_us = p99_us;
                history.add(&status, minute * MINUTE_MS + offset_ms);
            }
        }
        let samples = history.after(Resolution::Minutes, 0);
        assert_eq!(samples.len(), 1440);
        let last = samples.last().unwrap();
        let load = last.nodes[0].1;
        assert_eq!((last.at_ms, load.reads, load.p99_us), (1499 * MINUTE_MS, 20 + 1498, 900));
    }
}
