//! CLIENT PAUSE and CLIENT UNPAUSE, which hold the commands of this port.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kvorum_core::Mono;

use crate::arg::Arg;
use crate::call::{Call, Handled};
use crate::client::Client;
use crate::error::ErrorReply;
use crate::table::Command;
use crate::transactions::Transaction;

/// How often a held connection looks whether the pause has been lifted.
const POLL: Duration = Duration::from_millis(50);

/// The ends of the pauses, as [`Mono`]. That of writes is never the earlier.
#[derive(Default)]
pub(crate) struct Pause {
    writes: AtomicU64,
    all: AtomicU64,
}

impl Pause {
    pub(crate) fn is_active(&self, now: Mono) -> bool {
        self.writes.load(Ordering::Relaxed) > now.0
    }

    /// How long a command must wait before it asks again.
    pub(crate) fn delay(&self, command: &Command, client: &Client, now: Mono) -> Option<Duration> {
        // Otherwise only a restart could end a pause that is too long.
        if !self.is_active(now) || matches!(command.name, "client|unpause" | "auth" | "hello") {
            return None;
        }
        let writes = match command.name {
            "exec" => client.transaction.as_ref().is_some_and(Transaction::changes_anything),
            _ => client.transaction.is_none() && command.changes_anything(),
        };
        let end = Mono(if writes { &self.writes } else { &self.all }.load(Ordering::Relaxed));
        (end > now).then(|| end.since(now).min(POLL))
    }
}

/// `CLIENT PAUSE milliseconds [WRITE | ALL]`
pub(crate) fn pause(call: &mut Call<'_, '_>) -> Handled {
    let holds_all = match call.args_from(3) {
        [] => true,
        [mode] if mode.is("ALL") || mode.is("WRITE") => mode.is("ALL"),
        [_] => return Err(ErrorReply::err("CLIENT PAUSE mode must be WRITE or ALL")),
        _ => return Err(ErrorReply::syntax()),
    };
    let end =
        call.calls.now().mono.0.saturating_add(timeout_ms(call.args.get(2))?.saturating_mul(1000));
    call.calls.principal.note_administration("client pause");
    call.server.pause.writes.fetch_max(end, Ordering::Relaxed);
    if holds_all {
        call.server.pause.all.fetch_max(end, Ordering::Relaxed);
    }
    call.simple("OK")
}

/// `CLIENT UNPAUSE`
pub(crate) fn unpause(call: &mut Call<'_, '_>) -> Handled {
    call.server.pause.all.store(0, Ordering::Relaxed);
    call.server.pause.writes.store(0, Ordering::Relaxed);
    call.simple("OK")
}

/// A timeout argument in milliseconds.
pub(crate) fn timeout_ms(word: Option<&Arg>) -> Result<u64, ErrorReply> {
    let ms = word
        .and_then(Arg::integer)
        .ok_or_else(|| ErrorReply::err("timeout is not an integer or out of range"))?;
    u64::try_from(ms).map_err(|_| ErrorReply::err("timeout is negative"))
}
