//! LATENCY: the histograms of commands, and the spikes above `latency-monitor-threshold`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;

use kvorum_core::Frame;

use crate::call::{Call, Handled, Step};
use crate::clients::lock;
use crate::error::ErrorReply;
use crate::table::Command;
use crate::tunables::Tunable;

/// The seconds with a spike that are kept of each event.
const HISTORY: usize = 160;
const GRAPH_WIDTH: u64 = 60;

/// The spikes by event.
#[derive(Default)]
pub(crate) struct LatencyMonitor(Mutex<BTreeMap<&'static str, Spikes>>);

#[derive(Clone, Default)]
struct Spikes {
    /// A Unix time in seconds and its highest latency in milliseconds, oldest first.
    samples: VecDeque<[u64; 2]>,
    max_ms: u64,
}

impl LatencyMonitor {
    pub(crate) fn add(&self, command: &Command, at_s: u64, ms: u64) {
        let event = if command.flags.contains(&"fast") { "fast-command" } else { "command" };
        let mut events = lock(&self.0);
        let Spikes { samples, max_ms } = events.entry(event).or_default();
        *max_ms = ms.max(*max_ms);
        match samples.back_mut() {
            Some([second, highest]) if *second == at_s => *highest = ms.max(*highest),
            _ => samples.push_back([at_s, ms]),
        }
        samples.drain(..samples.len().saturating_sub(HISTORY));
    }

    fn get(&self, event: &[u8]) -> Option<Spikes> {
        lock(&self.0).get(str::from_utf8(event).ok()?).cloned()
    }
}

/// `LATENCY LATEST`
pub(crate) fn latest(call: &mut Call<'_, '_>) -> Handled {
    let events = lock(&call.server.latency.0);
    let rows = events.iter().map(|(event, spikes)| {
        let [at_s, ms] = spikes.samples.back().copied().unwrap_or_default().map(Frame::count);
        Frame::Array(vec![Frame::text(event), at_s, ms, Frame::count(spikes.max_ms)])
    });
    call.frame(&Frame::Array(rows.collect()))
}

/// `LATENCY HISTORY event`
pub(crate) fn history(call: &mut Call<'_, '_>) -> Handled {
    let samples = call.server.latency.get(call.arg(2)).unwrap_or_default().samples.into_iter();
    call.frame(&Frame::Array(
        samples.map(|sample| Frame::Array(sample.map(Frame::count).into())).collect(),
    ))
}

/// `LATENCY GRAPH event`
pub(crate) fn graph(call: &mut Call<'_, '_>) -> Handled {
    let event = String::from_utf8_lossy(call.arg(2));
    let Some(Spikes { samples, max_ms }) = call.server.latency.get(call.arg(2)) else {
        return Err(ErrorReply::err(format!("No samples available for event '{event:.128}'")));
    };
    let now_s = call.calls.now().wall_ms / 1000;
    let mut text = format!("{event} (all time high {max_ms} ms)\n");
    for [at_s, ms] in samples {
        let bar = "#".repeat((ms * GRAPH_WIDTH).div_ceil(max_ms.max(1)) as usize);
        text += &format!("{:>6} s ago {ms:>6} ms {bar}\n", now_s.saturating_sub(at_s));
    }
    call.reply.text(&text);
    Ok(Step::Replied)
}

/// `LATENCY DOCTOR`
pub(crate) fn doctor(call: &mut Call<'_, '_>) -> Handled {
    let mut text = match call.server.tunables.get(Tunable::LatencyMs) {
        Some(ms @ 1..) => format!("Commands that take {ms} ms or longer are recorded.\n"),
        _ => "Latency monitoring is disabled; see latency-monitor-threshold.\n".to_owned(),
    };
    for (event, Spikes { samples, max_ms }) in lock(&call.server.latency.0).iter() {
        let count = samples.len();
        text += &format!("{event}: {count} spikes of up to {max_ms} ms; see SLOWLOG GET.\n");
    }
    call.reply.text(&text);
    Ok(Step::Replied)
}

/// `LATENCY RESET [event …]`
pub(crate) fn reset(call: &mut Call<'_, '_>) -> Handled {
    let names = call.args_from(2);
    let is_named = |event: &str| names.is_empty() || names.iter().any(|name| name.is(event));
    let count = lock(&call.server.latency.0).extract_if(.., |event, _| is_named(event)).count();
    call.frame(&Frame::count(count))
}

/// `LATENCY HISTOGRAM [command …]`: cumulative counts at powers of two of microseconds.
pub(crate) fn histogram(call: &mut Call<'_, '_>) -> Handled {
    let names = call.args_from(2);
    let mut rows = Vec::new();
    for (name, stats) in call.server.meters.commands() {
        let parent = name.split_once('|').map_or(name, |(parent, _)| parent);
        let distribution = stats.distribution();
        let Some(&(_, calls)) = distribution.last() else { continue };
        if names.is_empty() || names.iter().any(|word| word.is(name) || word.is(parent)) {
            let buckets: BTreeMap<_, _> = distribution
                .into_iter()
                .map(|(micros, calls)| (micros.next_power_of_two(), calls))
                .collect();
            let buckets = buckets
                .into_iter()
                .map(|(micros, calls)| (Frame::count(micros), Frame::count(calls)));
            let fields = vec![
                (Frame::text("calls"), Frame::count(calls)),
                (Frame::text("histogram_usec"), Frame::Map(buckets.collect())),
            ];
            rows.push((Frame::text(name), Frame::Map(fields)));
        }
    }
    call.frame(&Frame::Map(rows))
}
