//! MEMORY STATS and MEMORY DOCTOR. Values are on disk, so a node's data in memory is its index.

use kvorum_core::Frame;
use kvorum_node::Broker;

use crate::call::{Call, Handled, Step};

/// `MEMORY STATS`
pub(crate) fn stats(call: &mut Call<'_, '_>) -> Handled {
    let node = call.calls.node();
    let status = node.status();
    let activities = call.server.clients.list().into_iter().map(|entry| *entry.activity());
    let clients = activities.map(|one| one.input_bytes + one.output_bytes).sum::<usize>() as u64;
    let scripts = node.broker().map(Broker::stats).unwrap_or_default().script_bytes as u64;
    let functions = call.server.functions.get(node)?.source_bytes() as u64;
    let overhead = clients + scripts + functions;
    let fields = [
        ("total.allocated", status.index_bytes + overhead),
        ("clients.normal", clients),
        ("lua.caches", scripts),
        ("functions.caches", functions),
        ("overhead.total", overhead),
        ("keys.count", status.keys),
        ("keys.bytes-per-key", status.index_bytes.checked_div(status.keys).unwrap_or(0)),
        ("dataset.bytes", status.index_bytes),
        ("disk.bytes", status.disk_bytes),
    ];
    call.frame(&Frame::Map(
        fields.map(|(name, bytes)| (Frame::text(name), Frame::count(bytes))).into(),
    ))
}

/// `MEMORY DOCTOR`
pub(crate) fn doctor(call: &mut Call<'_, '_>) -> Handled {
    let status = call.calls.node().status();
    let percent = status.index_bytes * 100 / status.index_limit_bytes.max(1);
    call.reply.text(&format!(
        "The index takes {percent} % of index_limit. New keys are refused at 100 %.\n"
    ));
    Ok(Step::Replied)
}
