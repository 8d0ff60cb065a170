//! The benchmark report, as a table or JSON.

use std::time::Duration;

use kvorum_bench::{Failures, Kind, Percentiles, Recorder};
use serde_json::{Map, Value, json};

use super::Options;

/// The results of a run.
#[derive(Debug)]
pub struct Report<'a> {
    /// How.
    pub options: &'a Options,
    /// At which nodes.
    pub addresses: &'a [String],
    /// For how long, without the warm-up.
    pub took: Duration,
    /// The figures of all clients.
    pub recorder: &'a Recorder,
    /// The times from sending a write to its events, if watchers received any.
    pub deliveries: Option<Percentiles>,
}

impl Report<'_> {
    /// The table.
    #[must_use]
    pub fn text(&self) -> String {
        let Report { options, took, recorder, .. } = self;
        let mut lines = vec![
            format!(
                "{} over {}: {} clients x {} in flight, {} keys, values of {} bytes, {:.1} s",
                options.workload_name(),
                options.protocol_name(),
                options.load.clients,
                options.load.pipeline,
                options.load.keys,
                options.load.value_size,
                took.as_secs_f64()
            ),
            String::new(),
            format!(
                "  {:<18}{:>11}{:>11}{:>10}{:>10}{:>10}{:>10}{:>10}",
                "milliseconds", "count", "per s", "p50", "p95", "p99", "p99.9", "max"
            ),
        ];
        let rows: Vec<(String, Percentiles)> = self.rows().collect();
        // With one kind of operation, the sum would say the same again.
        let shown = if rows.len() == 2 { rows.get(..1).unwrap_or(&rows) } else { &rows };
        for (name, seen) in shown.iter().cloned().chain(self.delivery_row()) {
            let ms = |us: u64| format!("{}.{:03}", us / 1000, us % 1000);
            lines.push(format!(
                "  {name:<18}{:>11}{:>11.0}{:>10}{:>10}{:>10}{:>10}{:>10}",
                seen.count,
                self.per_second(seen.count),
                ms(seen.p50_us),
                ms(seen.p95_us),
                ms(seen.p99_us),
                ms(seen.p999_us),
                ms(seen.max_us),
            ));
        }
        lines.push(String::new());
        if recorder.reads_of_nothing() > 0 {
            lines.push(format!("{} reads found nothing", recorder.reads_of_nothing()));
        }
        for Failures { count, example } in recorder.errors().values() {
            lines.push(format!("{count} operations failed: {example}"));
        }
        lines.push(CLOSED_LOOP.to_owned());
        lines.join("\n")
    }

    /// The document.
    #[must_use]
    pub fn document(&self) -> Value {
        let Report { options, addresses, took, recorder, .. } = self;
        let latencies: Map<String, Value> = self
            .rows()
            .chain(self.delivery_row())
            .map(|(name, seen)| {
                let row = json!({
                    "count": seen.count,
                    "per_second": self.per_second(seen.count),
                    "p50_us": seen.p50_us,
                    "p95_us": seen.p95_us,
                    "p99_us": seen.p99_us,
                    "p999_us": seen.p999_us,
                    "max_us": seen.max_us,
                });
                (name, row)
            })
            .collect();
        let errors: Map<String, Value> = recorder
            .errors()
            .iter()
            .map(|(code, seen)| (code.clone(), seen.count.into()))
            .collect();
        json!({
            "workload": options.workload_name(),
            "protocol": options.protocol_name(),
            "addresses": addresses,
            "clients": options.load.clients,
            "pipeline": options.load.pipeline,
            "watchers": options.load.watchers,
            "keys": options.load.keys,
            "value_size": options.load.value_size,
            "seed": options.load.seed,
            "closed_loop": true,
            "took_ms": u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
            "operations": recorder.successes(),
            "per_second": self.per_second(recorder.successes()),
            "latencies": latencies,
            "reads_of_nothing": recorder.reads_of_nothing(),
            "errors": errors,
        })
    }

    /// Every kind there was, and all of them together last.
    fn rows(&self) -> impl Iterator<Item = (String, Percentiles)> {
        let kinds = Kind::ALL.into_iter();
        let each =
            kinds.filter_map(|kind| Some((kind.to_string(), self.recorder.percentiles(kind)?)));
        each.chain(self.recorder.all_percentiles().map(|seen| ("all".to_owned(), seen)))
    }

    fn delivery_row(&self) -> Option<(String, Percentiles)> {
        self.deliveries.map(|seen| ("delivery".to_owned(), seen))
    }

    fn per_second(&self, count: u64) -> f64 {
        let seconds = self.took.as_secs_f64();
        if seconds > 0.0 { count as f64 / seconds } else { 0.0 }
    }
}

/// Said with every result, because it is the usual mistake of reading one (Tene, "How NOT to
/// Measure Latency", coordinated omission).
const CLOSED_LOOP: &str = "\
Closed loop: each client waits for its replies, so a stalled server receives fewer requests and
high percentiles look better than under open-loop load (coordinated omission).";
