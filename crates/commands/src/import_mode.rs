//! Import mode, in which nothing in a keyspace expires.
//!
//! A command of a followed Redis arrives late, and may renew a key whose time has passed here by then. So
//! expiry is left to the source, which sends a deletion, as it does to its replicas.

use std::collections::BTreeMap;

use kvorum_core::KeyspaceId;

/// The prefix of the cluster settings. The keyspace's id follows it.
const SETTING: &str = "import-mode:";

/// The keyspaces that are in import mode, each with the time at which that ends.
#[derive(Clone, Debug, Default)]
pub struct ImportMode(BTreeMap<KeyspaceId, u64>);

impl ImportMode {
    /// How long it lasts unless it is renewed. An import that has died must not keep keys alive for ever.
    pub const LEASE_MS: u64 = 3_600_000;

    /// The cluster setting of a keyspace, whose value is the end in milliseconds since 1970.
    #[must_use]
    pub fn setting(keyspace: KeyspaceId) -> String {
        format!("{SETTING}{}", keyspace.0)
    }

    /// Reads the cluster's settings.
    #[must_use]
    pub fn of(settings: &BTreeMap<String, String>) -> ImportMode {
        let ends = settings.iter().filter_map(|(name, end_ms)| {
            Some((KeyspaceId(name.strip_prefix(SETTING)?.parse().ok()?), end_ms.parse().ok()?))
        });
        ImportMode(ends.collect())
    }

    /// Whether a keyspace is in import mode at this time.
    #[inline]
    #[must_use]
    pub fn is_on(&self, keyspace: KeyspaceId, time_ms: u64) -> bool {
        !self.0.is_empty() && self.0.get(&keyspace).is_some_and(|end_ms| time_ms < *end_ms)
    }

    /// The time with which the expiries of a keyspace are compared.
    #[inline]
    #[must_use]
    pub fn expiry_time(&self, keyspace: KeyspaceId, time_ms: u64) -> u64 {
        if self.is_on(keyspace, time_ms) { 0 } else { time_ms }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_core::Frame;

    use super::*;
    use crate::testing::Client;

    fn set_end(client: &mut Client, end_ms: u64) {
        let setting = (ImportMode::setting(KeyspaceId::DEFAULT), end_ms.to_string());
        client.runtime.configure(&[setting].into());
    }

    #[test]
    fn late_commands_find_their_keys_until_the_mode_ends() {
        let mut client = Client::default();
        set_end(&mut client, u64::MAX);
        for command in [
            "SET renewed a PXAT 1",
            "SET stale a PXAT 1",
            "RPUSH list a",
            "PEXPIREAT list 1",
            "HSET hash renewed a stale a",
            "HPEXPIREAT hash 1 FIELDS 2 renewed stale",
            "APPEND renewed b",
            "PERSIST renewed",
            "RPUSH list b",
            "RENAME list moved",
            "PERSIST moved",
            "HPERSIST hash FIELDS 1 renewed",
        ] {
            client.run(command);
        }
        assert_eq!(client.call(["EXISTS", "stale"]), Frame::Integer(1));
        set_end(&mut client, 1);
        assert_eq!(client.call(["EXISTS", "stale"]), Frame::Integer(0));
        assert_eq!(client.call(["STRLEN", "renewed"]), Frame::Integer(2));
        assert_eq!(client.call(["LLEN", "moved"]), Frame::Integer(2));
        assert_eq!(client.call(["HKEYS", "hash"]), Frame::bulks(vec!["renewed".into()]));
    }
}
