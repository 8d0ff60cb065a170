//! The effects of queued commands that touch no data. Their replies are made when they are queued, but
//! the effects wait for EXEC: the transaction may yet be discarded, or a watched key may change.

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_node::NodeView;

use crate::server::Server;

/// What a transaction does beside its steps.
#[derive(Default)]
pub(crate) struct Deferred {
    tunables: BTreeMap<&'static str, i64>,
    /// The source by SHA-1, and whether it is evicted after those of EVAL.
    scripts: BTreeMap<Bytes, (Bytes, bool)>,
    script_bytes: usize,
}

impl Deferred {
    pub(crate) fn set_tunable(&mut self, name: &'static str, value: i64) {
        self.tunables.insert(name, value);
    }

    /// The value that an earlier command of the transaction has set.
    pub(crate) fn tunable(&self, name: &str) -> Option<i64> {
        self.tunables.get(name).copied()
    }

    pub(crate) fn cache_script(&mut self, sha: Bytes, source: Bytes, loaded: bool) {
        let (_, was_loaded) = self.scripts.entry(sha).or_insert_with(|| {
            self.script_bytes += source.len();
            (source, false)
        });
        *was_loaded |= loaded;
    }

    /// The script that an earlier command of the transaction has brought.
    pub(crate) fn script(&self, sha: &[u8]) -> Option<Bytes> {
        self.scripts.get(sha).map(|(source, _)| source.clone())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.tunables.is_empty() && self.scripts.is_empty()
    }

    /// The size of its scripts.
    pub(crate) const fn bytes(&self) -> usize {
        self.script_bytes
    }

    /// The transaction has been executed.
    pub(crate) fn apply(self, server: &Server, node: &dyn NodeView) {
        self.tunables.into_iter().for_each(|(name, value)| server.tunables.set(name, value));
        for (sha, (source, loaded)) in self.scripts {
            match node.broker() {
                Some(broker) if loaded => broker.cache_script(&sha, &source, true, node.now()),
                _ => node.cache_script(sha, source),
            }
        }
    }
}
