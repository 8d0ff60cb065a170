//! The slow request log: a bounded history of the slowest requests of each second.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::request::RequestSummary;
use crate::activity::SlowRequest;

/// How many bytes of a key are logged.
const KEY_START: usize = 32;
/// The threshold of the slow log, as in redis-server.
const SLOW: Duration = Duration::from_millis(10);
/// How many of each second are remembered: when everything is slow, what was before is not lost.
const PER_SECOND: usize = 4;
/// How many are remembered in all.
const KEPT: usize = 128;

/// The slow requests.
#[derive(Default)]
pub(super) struct SlowRequests {
    /// Those of this second.
    latest: Vec<SlowRequest>,
    /// The newest last.
    kept: VecDeque<SlowRequest>,
    /// The published list, rebuilt only on change.
    list: Arc<[SlowRequest]>,
    number: u64,
}

impl SlowRequests {
    /// Whether a request that took so long is to be added.
    pub(super) fn is_slow(&self, took: Duration) -> bool {
        took >= SLOW
            && (self.latest.len() < PER_SECOND || self.latest.iter().any(|one| one.took < took))
    }

    pub(super) fn add(
        &mut self,
        asked: &RequestSummary,
        took: Duration,
        error: Option<&'static str>,
        at_ms: u64,
    ) {
        if self.latest.len() >= PER_SECOND {
            let fastest = self.latest.iter().enumerate().min_by_key(|(_, one)| one.took);
            if let Some((at, _)) = fastest {
                self.latest.remove(at);
            }
        }
        self.latest.push(SlowRequest {
            number: 0,
            at_ms,
            keyspace: asked.keyspace,
            kind: asked.kind.name(),
            key_start: Bytes::copy_from_slice(asked.key.get(..KEY_START).unwrap_or(&asked.key)),
            key_len: asked.key.len(),
            took,
            waited: asked.taken.since(asked.arrived),
            error,
            from_session: asked.from_session,
            client: asked.client,
        });
    }

    /// A second is over.
    pub(super) fn second(&mut self) {
        if self.latest.is_empty() {
            return;
        }
        for request in self.latest.drain(..) {
            self.number += 1;
            self.kept.push_back(SlowRequest { number: self.number, ..request });
        }
        self.kept.drain(..self.kept.len().saturating_sub(KEPT));
        self.list = self.kept.iter().rev().cloned().collect();
    }

    /// The newest first.
    pub(super) fn list(&self) -> Arc<[SlowRequest]> {
        Arc::clone(&self.list)
    }
}

#[cfg(test)]
mod tests {
    use kvorum_core::{Identity, KeyspaceId, Mono, Op, Request};

    use super::*;

    fn asked() -> RequestSummary {
        let request = Request {
            identity: Identity::ANONYMOUS,
            keyspace: KeyspaceId::DEFAULT,
            op: Op::Delete { key: Bytes::from_static(b"k") },
            consistency: None,
            min_version: None,
            key: None,
            deadline: Mono(0),
            layout_version: Request::CURRENT_LAYOUT,
        };
        RequestSummary::new(&request, Mono(0), Mono(0))
    }

    #[test]
    fn keeps_slowest_per_second_newest_first() {
        let mut slow = SlowRequests::default();
        assert!(!slow.is_slow(Duration::from_millis(9)));
        for second in 0..100 {
            for ms in [30, 10, 50, 20, 60, 40] {
                let took = Duration::from_millis(ms);
                if slow.is_slow(took) {
                    slow.add(&asked(), took, None, second);
                }
            }
            slow.second();
        }
        let list = slow.list();
        let mut newest: Vec<u128> = list.iter().take(4).map(|one| one.took.as_millis()).collect();
        newest.sort_unstable();
        assert_eq!(newest, [30, 40, 50, 60]);
        assert_eq!((list.len(), list.first().map(|one| one.number)), (KEPT, Some(400)));
    }
}
