//! MONITOR: the commands that arrive on this port, and the calls of the scripts among them.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use kvorum_commands::{Plan, trace_calls};
use kvorum_core::Identity;

use crate::arg::Arg;
use crate::call::{Call, Handled};
use crate::clients::{Entry, lock};
use crate::confirmation::in_turn;
use crate::database::name_of;
use crate::dispatch::lookup;
use crate::pushes::Push;
use crate::words::Words;

/// A line shows at most so many bytes of a command, since one turn formats it.
const MAX_BYTES: usize = 1 << 20;

/// The monitoring connections of a port.
#[derive(Clone, Default)]
pub(crate) struct Monitors(Arc<Shared>);

#[derive(Default)]
struct Shared {
    any: AtomicBool,
    entries: Mutex<Vec<Arc<Entry>>>,
}

/// Keeps a connection among them.
pub(crate) struct Monitor {
    monitors: Monitors,
    id: u64,
}

/// A command as it has arrived.
pub(crate) struct Observed {
    pub(crate) words: Words,
    at_ms: u64,
    database: i64,
    /// `None` for a call of a script.
    address: Option<SocketAddr>,
}

impl Monitors {
    pub(crate) fn any(&self) -> bool {
        self.0.any.load(Ordering::Relaxed)
    }

    fn show(&self, observed: Observed) {
        let observed = Arc::new(observed);
        lock(&self.0.entries)
            .iter()
            .for_each(|entry| entry.push(Push::Monitor(Arc::clone(&observed))));
    }

    fn edit(&self, change: impl FnOnce(&mut Vec<Arc<Entry>>)) {
        let mut entries = lock(&self.0.entries);
        change(&mut entries);
        self.0.any.store(!entries.is_empty(), Ordering::Relaxed);
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.monitors.edit(|entries| entries.retain(|entry| entry.id != self.id));
    }
}

/// `MONITOR`
pub(crate) fn monitor(call: &mut Call<'_, '_>) -> Handled {
    call.calls.principal.note_administration("monitor");
    Ok(in_turn(|finish| {
        if finish.client.monitor.is_none() {
            let monitors = finish.server.monitors.clone();
            monitors.edit(|entries| entries.push(Arc::clone(&finish.client.entry)));
            finish.client.monitor = Some(Monitor { monitors, id: finish.client.entry.id });
        }
        finish.out.simple("OK");
    }))
}

/// Shows an admitted command to the monitors. As in Redis, administrative ones are left out.
pub(crate) fn observe(call: &Call<'_, '_>) {
    // A postponed command was shown when it was queued.
    if !call.server.monitors.any()
        || call.command.flags.contains(&"admin")
        || !call.client.rest_of_exec.is_empty()
    {
        return;
    }
    let mut words = Vec::new();
    let mut room = MAX_BYTES;
    // Every word stays in its place, so that the keys can be found.
    for word in call.args.iter().take(MAX_BYTES / 64) {
        words.push(match word.len() <= room.max(64) {
            true => {
                room = room.saturating_sub(word.len());
                Bytes::copy_from_slice(word.as_slice())
            }
            false => format!("... ({} bytes)", word.len()).into(),
        });
    }
    if words.len() < call.args.len() {
        words.push(format!("... ({} more arguments)", call.args.len() - words.len()).into());
    }
    let keyspace = name_of(call.client.keyspace, call.calls.node().layout().as_deref());
    let observed = Observed {
        words: Words::new(call.command, keyspace.unwrap_or_default(), words),
        at_ms: call.calls.now().wall_ms,
        database: call.client.entry.profile().database.max(0),
        address: Some(call.client.entry.address),
    };
    call.server.monitors.show(observed);
}

/// Has the calls of a script shown to the monitors when it replies.
pub(crate) fn observe_calls(call: &Call<'_, '_>, plan: Plan) -> Plan {
    let node = call.calls.node();
    if !call.server.monitors.any()
        || !call.command.is_script()
        || node.cluster().is_some_and(|cluster| !cluster.metadata.has_new_formats())
    {
        return plan;
    }
    let monitors = call.server.monitors.clone();
    let keyspace = name_of(call.client.keyspace, node.layout().as_deref()).unwrap_or_default();
    let at_ms = call.calls.now().wall_ms;
    let database = call.client.entry.profile().database.max(0);
    trace_calls(plan, move |words| {
        let names = Vec::from_iter(words.iter().take(2).map(|word| Arg::copy(word)));
        if let Ok(command) = lookup(&names).command {
            let words = Words::new(command, keyspace.clone(), words);
            monitors.show(Observed { words, at_ms, database, address: None });
        }
    })
}

impl Observed {
    /// Its line for a user, in printable ASCII.
    pub(crate) fn line(&self, user: &Identity) -> String {
        let Observed { at_ms, database, address, .. } = self;
        let address = address.map_or_else(|| "lua".to_owned(), |address| address.to_string());
        let mut line = format!("{}.{:03}000 [{database} {address}]", at_ms / 1000, at_ms % 1000);
        for word in self.words.visible_to(user) {
            line.push_str(" \"");
            for byte in word {
                match byte {
                    // Redis escapes these three differently from Rust.
                    b'\'' => line.push('\''),
                    0x07 => line.push_str("\\a"),
                    0x08 => line.push_str("\\b"),
                    _ => line.extend(byte.escape_ascii().map(char::from)),
                }
            }
            line.push('"');
        }
        line
    }
}
