//! Sends the gets of a batch to their partition as one request, which is routed and admitted once.

use kvorum_core::{Layout, Mode, Mono, Op, Outcome, Reply, Request};

use crate::backend::Backend;

/// Runs independent requests, and answers in their order.
pub(super) async fn run_all(
    backend: &dyn Backend,
    mut requests: Vec<Request>,
) -> Vec<Outcome<Reply>> {
    let joined = backend.layout().and_then(|layout| join(&requests, &layout, backend.now().mono));
    let Some(joined) = joined else { return backend.run_all(requests).await };
    // It ends before a get that fails, or when its reply is full. The other gets then run alone, and so
    // have errors of their own.
    let mut replies = match backend.run(joined).await {
        Ok(Reply::Batch(replies)) => Vec::from_iter(replies.into_iter().map(Ok)),
        _ => Vec::new(),
    };
    if replies.len() < requests.len() {
        requests.drain(..replies.len());
        replies.extend(backend.run_all(requests).await);
    }
    replies
}

/// One request for several gets with the same options, if one Raft group has all their keys.
///
/// It leaves an eighth of their time, in which the others can succeed if `MOVE` has locked the first key.
fn join(requests: &[Request], layout: &Layout, now: Mono) -> Option<Request> {
    let [first, _, ..] = requests else { return None };
    let is_alike = |other: &Request| {
        matches!(other.op, Op::Get { .. })
            && (other.keyspace, other.consistency, other.min_version)
                == (first.keyspace, first.consistency, None)
    };
    let is_one_group =
        layout.keyspace(first.keyspace)?.mode == Mode::Strong && !layout.is_sharded(first.keyspace);
    if !is_one_group || !requests.iter().all(is_alike) {
        return None;
    }
    let deadline = requests.iter().map(|request| request.deadline).min()?;
    Some(Request {
        op: Op::Batch(requests.iter().map(|request| request.op.clone()).collect()),
        deadline: now + deadline.since(now) * 7 / 8,
        ..first.clone()
    })
}
