//! Load from redis-benchmark.

use std::process::Command;

use anyhow::{Context, Result, ensure};

/// One kind of load.
#[derive(Clone, Debug)]
pub(crate) struct Case {
    /// The command, as redis-benchmark names its test.
    pub(crate) command: &'static str,
    /// How many connections.
    pub(crate) clients: u32,
    /// How many commands each has under way.
    pub(crate) pipeline: u32,
    /// How many requests in all.
    pub(crate) requests: u32,
}

/// Values are of this many bytes.
pub(crate) const VALUE_BYTES: u32 = 100;

/// Keys are drawn from this many.
pub(crate) const KEYS: u32 = 100_000;

/// What one round measured.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Figures {
    /// Requests per second.
    pub(crate) per_second: f64,
    /// Median latency in milliseconds.
    pub(crate) p50_ms: f64,
    /// 99th percentile of latency in milliseconds.
    pub(crate) p99_ms: f64,
}

/// Runs redis-benchmark with further `options`; the CPU time is not among what it tells.
pub(super) fn redis_benchmark(
    case: &Case,
    requests: u32,
    port: u16,
    options: &[String],
) -> Result<Figures> {
    let output = Command::new("redis-benchmark")
        .args(["-p", &port.to_string(), "-t", case.command, "--csv"])
        .args(["-n", &requests.to_string(), "-c", &case.clients.to_string()])
        .args(["-P", &case.pipeline.to_string(), "-d", &VALUE_BYTES.to_string()])
        .args(["-r", &KEYS.to_string()])
        .args(options)
        .output()
        .context("running redis-benchmark (Debian: redis-tools)")?;
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "redis-benchmark failed: {text}{errors}");
    parse(&text).with_context(|| format!("redis-benchmark said: {text}{errors}"))
}

/// Reads the last line of the table that redis-benchmark prints; the CPU time is not in it.
fn parse(text: &str) -> Option<Figures> {
    let cells = |line: &str| -> Vec<String> {
        line.split(',').map(|cell| cell.trim().trim_matches('"').to_owned()).collect()
    };
    let mut lines = text.lines().filter(|line| line.starts_with('"'));
    let names = cells(lines.next()?);
    let values = cells(lines.next_back()?);
    let value = |name: &str| -> Option<f64> {
        let at = names.iter().position(|candidate| candidate == name)?;
        values.get(at)?.parse().ok()
    };
    Some(Figures {
        per_second: value("rps")?,
        p50_ms: value("p50_latency_ms")?,
        p99_ms: value("p99_latency_ms")?,
    })
}

/// The value in the middle.
pub(super) fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statistics_are_parsed_by_column_name() {
        let text = "\"test\",\"rps\",\"avg_latency_ms\",\"min_latency_ms\",\"p50_latency_ms\",\
                    \"p95_latency_ms\",\"p99_latency_ms\",\"max_latency_ms\"\n\
                    \"SET\",\"50761.42\",\"0.1\",\"0.2\",\"0.3\",\"0.4\",\"0.5\",\"0.6\"\n";
        let expected = Figures { per_second: 50761.42, p50_ms: 0.3, p99_ms: 0.5 };
        assert_eq!(parse(text), Some(expected));
    }

    #[test]
    fn server_error_yields_no_statistics() {
        assert_eq!(parse("Error from server: UNAVAILABLE\n"), None);
    }

    #[test]
    fn the_median_is_the_value_in_the_middle() {
        assert_eq!((median(vec![3.0, 1.0, 2.0]), median(Vec::new())), (Some(2.0), None));
    }
}
