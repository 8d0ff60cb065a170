//! Settings of redis-server that tune its in-memory encodings and its script watchdog. Setup scripts
//! and test suites change them, so CONFIG remembers their values, which have no effect here.
//! Only `busy-reply-threshold` has one, once it is a setting of the cluster.

use std::collections::BTreeMap;

/// The name, the former name and the default of each.
const TUNABLES: [(&str, Option<&str>, i64); 10] = [
    ("busy-reply-threshold", Some("lua-time-limit"), 5000),
    ("hash-max-listpack-entries", Some("hash-max-ziplist-entries"), 512),
    ("hash-max-listpack-value", Some("hash-max-ziplist-value"), 64),
    ("list-compress-depth", None, 0),
    ("list-max-listpack-size", Some("list-max-ziplist-size"), -2),
    ("set-max-intset-entries", None, 512),
    ("stream-node-max-bytes", None, 4096),
    ("stream-node-max-entries", None, 100),
    ("zset-max-listpack-entries", Some("zset-max-ziplist-entries"), 128),
    ("zset-max-listpack-value", Some("zset-max-ziplist-value"), 64),
];

/// The values that were set on this port.
#[derive(Debug, Default)]
pub(crate) struct Tunables {
    changed: BTreeMap<&'static str, i64>,
}

impl Tunables {
    /// The current name of a tunable.
    pub(crate) fn find(name: &str) -> Option<&'static str> {
        let name = name.to_ascii_lowercase();
        let found = TUNABLES.iter().find(|(own, former, _)| *own == name || *former == Some(&name));
        found.map(|(own, ..)| *own)
    }

    pub(crate) fn set(&mut self, name: &'static str, value: i64) {
        self.changed.insert(name, value);
    }

    /// All values, under both names. Those that `shared` knows are the cluster's.
    pub(crate) fn values(
        &self,
        shared: impl Fn(&str) -> Option<String>,
    ) -> impl Iterator<Item = (&'static str, String)> {
        TUNABLES.into_iter().flat_map(move |(name, former, default)| {
            let own = || self.changed.get(name).unwrap_or(&default).to_string();
            let value = shared(name).unwrap_or_else(own);
            std::iter::once(name).chain(former).map(move |name| (name, value.clone()))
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
