//! Tells the other replicas of a cache which keys were used here. So the leader knows of the reads that
//! followers serve, and its successor of all.

use kvorum_commands::Cache;
use kvorum_core::{Op, Want};

use crate::raft::message::RaftMessage;
use crate::raft::options::Options;
use crate::{Context, Message};

/// The uses that are told in one tick. A key that is left out is told when it is used again.
pub(crate) const MAX_SHARED_USES: usize = 16 << 10;
/// The keys of a transaction that count as used.
const MAX_KEYS: usize = 4096;

/// Recent uses of a cache's keys.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Uses {
    /// The number of keys that the sender's table is meant for.
    pub(crate) keys: u64,
    pub(crate) hashes: Vec<u64>,
}

impl Uses {
    /// Notes the keys of a request as used. As in Redis, reading only a header does not count.
    pub(crate) fn record(&mut self, cache: &mut Cache, op: &Op, time_ms: u64) {
        for op in op.parts() {
            match op {
                // The version of a key tells every replica when it was written.
                Op::Put { key, .. } if cache.evicts_by_use() => drop(cache.touch(key, time_ms)),
                Op::Get { key, want: Want::Value } => self.add(cache.touch(key, time_ms)),
                Op::Txn(txn) => {
                    txn.used_keys()
                        .take(MAX_KEYS)
                        .for_each(|key| self.add(cache.touch(key, time_ms)));
                }
                _ => {}
            }
        }
    }

    fn add(&mut self, hash: Option<u64>) {
        self.hashes.extend(hash.filter(|_| self.hashes.len() < MAX_SHARED_USES));
    }

    /// Sends what was recorded since the last call.
    pub(crate) fn share(&mut self, options: &Options, ctx: &mut Context<'_>) {
        let hashes = std::mem::take(&mut self.hashes);
        if hashes.is_empty() || !ctx.peers.has_new_formats() {
            return;
        }
        let keys = cache(options, ctx).map_or(0, |cache| cache.reserved_keys());
        let message = RaftMessage::Uses(Uses { keys, hashes }).encode();
        for &node in &options.members {
            if node != ctx.me && ctx.peers.is_up(node) && ctx.peers.has_room(node) {
                ctx.out.send(node, Message::Raft(message.clone()));
            }
        }
    }

    /// Notes the uses that another replica has sent.
    pub(crate) fn adopt(self, time_ms: u64, options: &Options, ctx: &mut Context<'_>) {
        let Some(cache) = cache(options, ctx) else { return };
        cache.reserve(self.keys.max(cache.reserved_keys()));
        for hash in self.hashes {
            cache.touch_hash(hash, time_ms);
        }
    }
}

fn cache<'c>(options: &Options, ctx: &'c mut Context<'_>) -> Option<&'c mut Cache> {
    let mut caches = ctx.pace.runtime.caches.iter_mut();
    caches
        .find(|(id, cache)| options.keyspaces.contains(id) && cache.evicts_by_use())
        .map(|(_, cache)| cache)
}
