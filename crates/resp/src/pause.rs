//! CLIENT PAUSE and CLIENT UNPAUSE, which hold the commands of the whole cluster.
//!
//! The end of a pause is in the metadata, and each node holds the commands of its own clients.

use std::time::Duration;

use kvorum_control::{Command as Change, Fence, Pause};
use kvorum_core::Frame;
use kvorum_node::{NodeView, propagate};

use crate::arg::Arg;
use crate::call::{Call, Handled};
use crate::client::Client;
use crate::cluster_settings::{administer, offload};
use crate::error::ErrorReply;
use crate::server::Server;
use crate::table::Command;
use crate::transactions::Transaction;

/// How often a held connection looks whether the pause has been lifted.
const POLL: Duration = Duration::from_millis(50);

/// How long a command must wait before it asks again.
pub(crate) fn delay(
    command: &Command,
    args: &[Arg],
    client: &Client,
    server: &Server,
    node: &dyn NodeView,
) -> Option<Duration> {
    let pause = node.pause();
    let wall_ms = node.now().wall_ms;
    // Otherwise nothing could end a pause that is too long.
    if pause.writes_ms <= wall_ms || matches!(command.name, "client|unpause" | "auth" | "hello") {
        return None;
    }
    // A pause starts after the transaction that asks for it.
    if !command.takes(args.len()) || !client.rest_of_exec.is_empty() {
        return None;
    }
    let writes = match command.name {
        "exec" => client.transaction.as_ref().is_some_and(Transaction::changes_anything),
        _ => client.transaction.is_none() && is_write(command, args, server, node),
    };
    let end_ms = if writes { pause.writes_ms } else { pause.all_ms };
    (end_ms > wall_ms).then(|| Duration::from_millis(end_ms - wall_ms).min(POLL))
}

/// Whether a pause of writes holds a command.
pub(crate) fn is_write(
    command: &Command,
    args: &[Arg],
    server: &Server,
    node: &dyn NodeView,
) -> bool {
    command.changes_anything() && !declares_no_writes(command, args, server, node)
}

/// Whether a command calls a script or function with the flag `no-writes`.
fn declares_no_writes(
    command: &Command,
    args: &[Arg],
    server: &Server,
    node: &dyn NodeView,
) -> bool {
    let has_flag = |source: &[u8]| kvorum_script::flags(source).is_ok_and(|flags| flags.no_writes);
    let named = args.get(1).map(Arg::as_slice).unwrap_or_default();
    match command.name {
        "eval" => has_flag(named),
        "evalsha" => node.script(&named.to_ascii_lowercase()).is_some_and(|it| has_flag(&it)),
        "fcall" => server.functions.get(node).is_ok_and(|all| all.is_read_only(named)),
        _ => false,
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
    let asked_ms = timeout_ms(call.args.get(2))?;
    if asked_ms == 0 {
        return call.simple("OK");
    }
    // The reply waits for the writes that have passed their nodes already. That time is added.
    let end_ms = call.calls.now().wall_ms + Fence::GRACE.as_millis() as u64 + asked_ms;
    let pause = Pause { writes_ms: end_ms, all_ms: if holds_all { end_ms } else { 0 } };
    call.calls.principal.note_administration("client pause");
    let plan = call.calls.node().administer(Change::Pause(Some(pause)), false);
    let node = call.calls.node().detach();
    let task = async move {
        plan.await?;
        if let Some(node) = node {
            propagate(&*node).await;
            tokio::time::sleep(Fence::GRACE).await;
        }
        Ok(Frame::OK)
    };
    Ok(offload(call, task, |_| {}))
}

/// `CLIENT UNPAUSE`
pub(crate) fn unpause(call: &mut Call<'_, '_>) -> Handled {
    Ok(administer(call, vec![Change::Pause(None)], |finish| {
        // The held commands of this port start before the caller's next one.
        let clients = finish.server.clients.list();
        clients
            .iter()
            .filter(|entry| entry.activity().paused)
            .for_each(|entry| entry.waker().wake());
    }))
}

/// A timeout argument in milliseconds.
pub(crate) fn timeout_ms(word: Option<&Arg>) -> Result<u64, ErrorReply> {
    let ms = word
        .and_then(Arg::integer)
        .ok_or_else(|| ErrorReply::err("timeout is not an integer or out of range"))?;
    u64::try_from(ms).map_err(|_| ErrorReply::err("timeout is negative"))
}
