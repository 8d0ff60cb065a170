//! The numeric settings of redis-server that CONFIG SET changes for one port.
//!
//! Those of Redis's in-memory encodings have no effect here, but setup scripts and test suites change
//! them. `busy-reply-threshold` and `stream-node-max-entries` are settings of the cluster.

use std::sync::atomic::{AtomicI64, Ordering};

/// The tunables that have an effect, in the order of the table.
#[derive(Clone, Copy)]
pub(crate) enum Tunable {
    SlowLogMicros,
    SlowLogLen,
    LatencyMs,
    TrackedKeys,
    LargeRequestBytes,
    LargeRequestLen,
    LargeReplyBytes,
    LargeReplyLen,
}

/// The name, another name and the default of each.
const TUNABLES: [(&str, Option<&str>, i64); 21] = [
    ("slowlog-log-slower-than", Some("commandlog-execution-slower-than"), 10_000),
    ("slowlog-max-len", Some("commandlog-slow-execution-max-len"), 128),
    ("latency-monitor-threshold", None, 0),
    ("tracking-table-max-keys", None, 1_000_000),
    ("commandlog-request-larger-than", None, 1 << 20),
    ("commandlog-large-request-max-len", None, 128),
    ("commandlog-reply-larger-than", None, 1 << 20),
    ("commandlog-large-reply-max-len", None, 128),
    ("hll-sparse-max-bytes", None, 3000),
    ("busy-reply-threshold", Some("lua-time-limit"), 5000),
    ("hash-max-listpack-entries", Some("hash-max-ziplist-entries"), 512),
    ("hash-max-listpack-value", Some("hash-max-ziplist-value"), 64),
    ("list-compress-depth", None, 0),
    ("list-max-listpack-size", Some("list-max-ziplist-size"), -2),
    ("set-max-intset-entries", None, 512),
    ("set-max-listpack-entries", None, 128),
    ("set-max-listpack-value", None, 64),
    ("stream-node-max-bytes", None, 4096),
    ("stream-node-max-entries", None, 100),
    ("zset-max-listpack-entries", Some("zset-max-ziplist-entries"), 128),
    ("zset-max-listpack-value", Some("zset-max-ziplist-value"), 64),
];

/// The values that were set on this port.
#[derive(Debug)]
pub(crate) struct Tunables([AtomicI64; TUNABLES.len()]);

impl Default for Tunables {
    fn default() -> Tunables {
        Tunables(TUNABLES.map(|(.., default)| AtomicI64::new(default)))
    }
}

impl Tunables {
    /// The current name of a tunable.
    pub(crate) fn find(name: &str) -> Option<&'static str> {
        let name = name.to_ascii_lowercase();
        let found = TUNABLES.iter().find(|(own, alias, _)| *own == name || *alias == Some(&name));
        found.map(|(own, ..)| *own)
    }

    /// The value of a tunable until it is set.
    pub(crate) fn default_of(name: &str) -> Option<String> {
        TUNABLES.iter().find(|(own, ..)| *own == name).map(|(.., default)| default.to_string())
    }

    /// The lowest value of a tunable.
    pub(crate) fn least(name: &str) -> i64 {
        match name {
            "list-max-listpack-size" => i32::MIN.into(),
            // It turns a log off.
            _ if name.ends_with("-than") => -1,
            _ => 0,
        }
    }

    pub(crate) fn set(&self, name: &str, value: i64) {
        if let Some((_, cell)) = TUNABLES.iter().zip(&self.0).find(|((own, ..), _)| *own == name) {
            cell.store(value, Ordering::Relaxed);
        }
    }

    /// A value, unless it is negative.
    pub(crate) fn get(&self, tunable: Tunable) -> Option<u64> {
        self.0.get(tunable as usize)?.load(Ordering::Relaxed).try_into().ok()
    }

    /// All values, under both names. Those that `shared` knows are the cluster's.
    pub(crate) fn values(
        &self,
        shared: impl Fn(&str) -> Option<String>,
    ) -> impl Iterator<Item = (&'static str, String)> {
        TUNABLES.into_iter().zip(&self.0).flat_map(move |((name, alias, _), cell)| {
            let own = || cell.load(Ordering::Relaxed).to_string();
            let value = shared(name).unwrap_or_else(own);
            std::iter::once(name).chain(alias).map(move |name| (name, value.clone()))
        })
    }
}

/// Parses an integer with an optional unit, such as `4kb`.
pub(crate) fn parse_value(text: &str) -> Option<i64> {
    let text = text.to_ascii_lowercase();
    let digits = text.trim_end_matches(|unit: char| unit.is_ascii_alphabetic());
    let unit = match text.strip_prefix(digits)? {
        "" | "b" => 1,
        "k" => 1000,
        "kb" => 1 << 10,
        "m" => 1_000_000,
        "mb" => 1 << 20,
        "g" => 1_000_000_000,
        "gb" => 1 << 30,
        _ => return None,
    };
    digits.parse::<i64>().ok()?.checked_mul(unit)
}
