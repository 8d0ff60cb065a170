//! Runs `kvorum bench`, the load generator, and parses its report.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

/// Error codes of load shedding. Such requests are not counted; any other error voids the run.
const SHED: [&str; 3] = ["OVERLOAD", "TIMEOUT", "UNAVAILABLE"];

/// The protocol that a system is measured over.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Protocol {
    /// RESP, in the database with this number.
    Redis(u8),
    /// RESP, with `WAIT 1` after each batch of writes.
    ReplicatedRedis,
    /// kvorum's gRPC API.
    Grpc,
    /// etcd's v3 API.
    Etcd,
}

/// The result of one run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Report {
    pub(super) operations: f64,
    pub(super) per_second: f64,
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
    pub(super) p999_ms: f64,
}

/// The events that the watchers of a run received.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deliveries {
    pub(super) count: f64,
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
}

/// An invocation of `kvorum bench`.
pub(super) struct Generator(Command);

impl Generator {
    /// Clients are spread over `ports`.
    pub(super) fn new(binary: &Path, protocol: Protocol, ports: &[u16]) -> Generator {
        let mut command = Command::new(binary);
        command.args(["bench", "--output=json", "--timeout=10s"]);
        command.args(ports.iter().map(|port| format!("--endpoint=127.0.0.1:{port}")));
        match protocol {
            Protocol::Redis(database) => command.arg(format!("--database={database}")),
            Protocol::ReplicatedRedis => command.arg("--wait-for-replica"),
            Protocol::Grpc => command.arg("--protocol=grpc"),
            Protocol::Etcd => command.arg("--protocol=etcd"),
        };
        Generator(command)
    }

    pub(super) fn with(mut self, flag: &str, value: impl std::fmt::Display) -> Generator {
        self.0.arg(format!("--{flag}={value}"));
        self
    }

    pub(super) fn duration(self, time: Duration) -> Generator {
        self.with("duration", format_args!("{}ms", time.as_millis().max(1)))
    }

    pub(super) fn without_preload(mut self) -> Generator {
        self.0.arg("--no-load");
        self
    }

    /// Only writes or only reads, without preloading keys, which would count as server CPU time.
    pub(super) fn single_command(self, writes: bool) -> Generator {
        self.without_preload().with("workload", if writes { "put" } else { "get" })
    }

    /// Writes every key once: a read workload preloads them.
    pub(super) fn fill(self) -> Result<()> {
        self.with("workload", "get").with("operations", 1).run().map(drop)
    }

    pub(super) fn run(self) -> Result<Report> {
        parse(&self.document()?)
    }

    /// Runs with `--watchers`.
    pub(super) fn run_watched(self) -> Result<(Report, Deliveries)> {
        let report = self.document()?;
        let deliveries = Deliveries {
            count: number(&report, "/latencies/delivery/count")?,
            p50_ms: number(&report, "/latencies/delivery/p50_us")? / 1000.0,
            p99_ms: number(&report, "/latencies/delivery/p99_us")? / 1000.0,
        };
        Ok((parse(&report)?, deliveries))
    }

    fn document(mut self) -> Result<Value> {
        let output = self.0.output().context("running kvorum bench")?;
        let [out, error] =
            [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
        ensure!(output.status.success(), "kvorum bench failed: {out}{error}");
        Ok(serde_json::from_str(&out)?)
    }
}

fn parse(report: &Value) -> Result<Report> {
    for (code, count) in report.get("errors").and_then(Value::as_object).into_iter().flatten() {
        ensure!(
            SHED.iter().any(|shed| code.starts_with(shed)),
            "{count} requests failed with {code}"
        );
    }
    let number = |path| number(report, path);
    Ok(Report {
        operations: number("/operations")?,
        per_second: number("/per_second")?,
        p50_ms: number("/latencies/all/p50_us")? / 1000.0,
        p99_ms: number("/latencies/all/p99_us")? / 1000.0,
        p999_ms: number("/latencies/all/p999_us")? / 1000.0,
    })
}

fn number(report: &Value, path: &str) -> Result<f64> {
    report.pointer(path).and_then(Value::as_f64).with_context(|| format!("no {path} in {report}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_other_than_load_shedding_void_a_run() {
        let report = |code: &str| {
            parse(&serde_json::json!({
                "operations": 10,
                "per_second": 5.0,
                "latencies": { "all": { "p50_us": 250, "p99_us": 1000, "p999_us": 9500 } },
                "errors": { code: 1 },
            }))
        };
        let expected =
            Report { operations: 10.0, per_second: 5.0, p50_ms: 0.25, p99_ms: 1.0, p999_ms: 9.5 };
        assert_eq!(report("TIMEOUT").unwrap(), expected);
        assert!(report("CONNECTION").is_err());
    }
}
