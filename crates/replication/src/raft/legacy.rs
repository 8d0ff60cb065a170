//! Execution of legacy entries (formats 2 and 3), which hold commands instead of effects.
//!
//! An upgraded replica may have such entries unapplied while others applied them before the upgrade.
//! It must reach the same results, so the dedup rules and limits here are frozen.

mod payload;
mod window;

use bytes::Bytes;
use kvorum_commands::{Deletions, Environment, Evaluation, Overlay, Runtime, command_version};
use kvorum_core::{Hlc, Store, Want, WriteBatch};

use self::payload::Payload;
use self::window::{RingRecord, Window};
use crate::raft::admission::entry_bytes;
use crate::raft::consensus::Consensus;
use crate::raft::dedup::{
    Clients, CommandPosition, DedupScan, client_reply_bytes, fingerprint, kind, put_record,
};
use crate::raft::error::Corrupted;
use crate::raft::log::{LogKeys, PAGE, State};
use crate::raft::options::Options;

const CLIENT_SESSIONS: usize = 10_000;
const UNREADABLE: Corrupted = Corrupted("a dedup record fails its checksum");

/// The dedup state that legacy entries are executed against.
#[derive(Debug)]
pub(crate) struct Legacy {
    window: Window,
    clients: Clients,
}

impl Legacy {
    pub(crate) fn load(keys: LogKeys, store: &mut dyn Store) -> Result<Legacy, Corrupted> {
        let mut ring = Vec::new();
        let mut clients = Clients::new(CLIENT_SESSIONS);
        let mut scan = DedupScan::new(keys, 0);
        while let Some((kind, page)) = scan.next_page(PAGE, store) {
            for (record, stored) in page {
                let value = record.value.filter(|_| !stored.corrupt).ok_or(UNREADABLE)?;
                match kind {
                    kind::LEGACY_RING => ring.push(RingRecord::decode(value)?),
                    kind::CLIENT => clients.restore(&record.key, value)?,
                    _ => {}
                }
            }
        }
        Ok(Legacy { window: Window::restore(ring)?, clients })
    }

    /// Executes as many commands of the next entry as fill one commit, and advances the applied
    /// position. Returns their effects.
    pub(crate) fn execute(
        &mut self,
        payload: Bytes,
        consensus: &mut Consensus,
        deletions: &Deletions,
        store: &mut dyn Store,
        options: &Options,
    ) -> Result<WriteBatch, Corrupted> {
        let Payload { time_ms, commands } = Payload::decode(payload)?;
        let keys = LogKeys::of(options);
        let majority = consensus.majority();
        let log = consensus.log_mut();
        let slots = &options.slots;
        let max_bytes = options.limits.max_write_bytes;
        let overlay = &mut Overlay::default();
        let runtime = &mut Runtime::default();
        log.begin_entry(Hlc::from_wall_ms(time_ms));
        let index = log.state().applied + 1;
        let stamp = log.state().clock;
        // No-ops and membership changes slide the window too.
        if log.state().ordinal == 0 {
            self.window.forget(index - 1);
        }
        while overlay.weight() + self.clients.changed_bytes() < entry_bytes(&options.limits, store)
        {
            let ordinal = log.state().ordinal;
            let Some(command) = commands.get(ordinal as usize) else {
                log.entry_applied(index);
                self.window.forget(index);
                break;
            };
            log.command_applied();
            let key =
                command.key.map(|key| (key, fingerprint(command.keyspace, &command.operation)));
            let by_id = command.request_id.map_or(Ok(None), |id| self.window.answer(&id, majority));
            let by_key =
                key.map_or(Ok(None), |(key, print)| self.clients.answer(key, print, majority));
            if by_id?.or(by_key?).is_some() {
                continue;
            }
            let version = command_version(stamp, ordinal);
            let wall_ms = 0;
            let environment = Environment::new(runtime);
            let reply = Evaluation {
                store,
                overlay,
                deletions,
                slots,
                version,
                max_bytes,
                majority,
                wall_ms,
                environment,
            }
            .run(command.keyspace, &command.operation)?;
            let at = CommandPosition { index, stamp, ordinal };
            if let Some(id) = &command.request_id {
                self.window.remember(at, id, &reply, (max_bytes / 4).min(64 << 10));
            }
            if let Some((key, print)) = key {
                self.clients.remember(at, key, print, &reply, client_reply_bytes(&options.limits));
            }
        }
        let State { applied, ordinal, .. } = *log.state();
        let (at, value) = self.window.record(index, (applied, ordinal), stamp);
        let key = keys.key(kind::LEGACY_RING, Some(at));
        overlay.emit(put_record(keys, &key, command_version(Hlc(applied), ordinal), &value));
        self.clients.emit(keys, overlay);
        let mut effects = Vec::new();
        overlay.take_effects(&mut effects);
        Ok(WriteBatch::decode(effects.into())?)
    }
}

/// Advances `state` to the applied position in the dedup ring, where older releases kept it.
pub(crate) fn recover_applied(
    keys: LogKeys,
    state: &mut State,
    store: &mut dyn Store,
) -> Result<(), Corrupted> {
    // One page holds the whole ring, and a record's version is its applied position.
    let ring = keys.page(kind::LEGACY_RING, None, PAGE, Want::Header, store).items;
    let newest = ring.into_iter().map(|(record, _)| record).max_by_key(|record| record.version);
    let known = command_version(Hlc(state.applied), state.ordinal);
    if let Some(record) = newest.filter(|record| record.version > known && !state.incomplete) {
        let found = store.value(record.keyspace, record.slot, &record.key);
        let (_, value) = found.ok().flatten().ok_or(UNREADABLE)?;
        let RingRecord { applied, ordinal, clock, .. } = RingRecord::decode(value)?;
        (state.applied, state.ordinal, state.clock) = (applied, ordinal, clock);
    }
    Ok(())
}
