//! MOVED and CROSSSLOT on the cluster port.
//!
//! Only a command that arrives alone is redirected; pipelines and transactions are forwarded. Clients
//! either fail a partly redirected pipeline or repeat its commands out of order. For the same reason,
//! the commands that follow a redirect for their slot are redirected too.

use kvorum_core::{Command, Slot};

use crate::call::Call;
use crate::error::ErrorReply;
use crate::queue::Finish;
use crate::topology::Member;

/// Lets a command pass if this node serves it.
pub(crate) fn check(call: &mut Call<'_, '_>) -> Result<(), ErrorReply> {
    let keys = call.command.keys.iter().flat_map(|keys| keys.indexes(call.args));
    let mut slots = keys.filter_map(|at| call.args.get(at)).map(|key| Slot::of(key.as_slice()));
    let Some(slot) = slots.next() else {
        call.slot = call.command.is_script().then(|| Slot::of(&Command::NO_KEY));
        return Ok(());
    };
    if slots.any(|other| other != slot) {
        let text = "Keys in request don't hash to the same slot";
        return Err(ErrorReply { code: "CROSSSLOT", text: text.into() });
    }
    call.slot = Some(slot);
    let client = &mut *call.client;
    let follows_redirect = client.redirected.remove(&slot);
    let in_transaction = client.transaction.is_some() || !client.watched.is_empty();
    if client.is_unassigned() || (!follows_redirect && (call.pipelined || in_transaction)) {
        return Ok(());
    }
    // A subscription outlasts a change of leader, so it must be possible to end it here.
    if call.command.name == "sunsubscribe" {
        return Ok(());
    }
    let any_replica = client.by_any_replica && !call.command.writes();
    let Some(topology) = call.server.topology(client.keyspace, call.calls.node()) else {
        return Ok(());
    };
    let Some(master) = topology.redirect(slot, any_replica) else { return Ok(()) };
    client.redirected.insert(slot);
    Err(moved(slot, master))
}

/// Turns an error into one that cluster clients retry. A node that is stopping refuses every command,
/// so it can redirect a pipeline without changing its order.
pub(crate) fn for_cluster_clients(
    error: ErrorReply,
    slot: Option<Slot>,
    finish: &Finish<'_>,
) -> ErrorReply {
    if error.code == "UNAVAILABLE" {
        return ErrorReply { code: "CLUSTERDOWN", ..error };
    }
    if error != ErrorReply::from(kvorum_node::STOPPING) {
        return error;
    }
    // Another node would answer SCAN or DBSIZE for other slots.
    let Some(slot) = slot else { return ErrorReply { code: "TRYAGAIN", ..error } };
    if let Some(topology) = finish.server.topology(finish.client.keyspace, finish.node)
        && let Some(other) = topology
            .redirect(slot, false)
            .or_else(|| topology.members().find(|one| one.live && one.id != topology.me()))
    {
        return moved(slot, other);
    }
    error
}

fn moved(slot: Slot, to: &Member) -> ErrorReply {
    ErrorReply::new("MOVED", format!("{} {}:{}", slot.get(), to.host, to.port))
}
