//! The summary of a request that is kept until it is answered.

use std::net::IpAddr;

use bytes::Bytes;
use kvorum_core::{Action, Consistency, KeyspaceId, Mono, Op, Request, Step};

use super::times::Spent;
use crate::traces::SpanContext;

static NO_KEY: Bytes = Bytes::new();

/// The summary of a request in flight.
#[derive(Debug)]
pub(crate) struct RequestSummary {
    pub(super) arrived: Mono,
    /// When its turn began.
    pub(super) taken: Mono,
    pub(super) keyspace: KeyspaceId,
    pub(super) kind: Kind,
    pub(super) is_write: bool,
    pub(super) blocks: bool,
    /// Whether the size of the request and of its reply is that of one key.
    pub(super) has_one_key: bool,
    pub(crate) from_session: bool,
    pub(crate) client: Option<IpAddr>,
    pub(super) key: Bytes,
    pub(super) traced: Option<Box<Traced>>,
    pub(super) batch: Option<Box<Batch>>,
}

impl RequestSummary {
    pub(crate) fn new(request: &Request, arrived: Mono, taken: Mono) -> RequestSummary {
        RequestSummary::of(request.keyspace, &request.op, arrived, taken)
    }

    pub(crate) fn reads_feed(&self) -> bool {
        self.kind == Kind::Feed
    }

    pub(super) fn of(keyspace: KeyspaceId, op: &Op, arrived: Mono, taken: Mono) -> RequestSummary {
        RequestSummary {
            arrived,
            taken,
            keyspace,
            kind: Kind::of(op),
            is_write: op.is_write(),
            blocks: blocks(op),
            has_one_key: has_one_key(op),
            from_session: false,
            client: None,
            key: key_of(op).clone(),
            traced: None,
            batch: None,
        }
    }
}

/// Whether it is a blocking command or a read of the feed, whose duration is no latency.
pub(super) fn blocks(op: &Op) -> bool {
    matches!(op, Op::Feed(_))
        || matches!(op, Op::Txn(txn) if txn.command().is_some_and(|command| command.wait.is_some()))
}

fn has_one_key(op: &Op) -> bool {
    let Op::Txn(txn) = op else { return op.key().is_some() };
    txn.then.len() == 1
        && txn.command().is_none_or(|command| command.keys.len() == 1 && !command.is_script())
}

/// The key that a request is about; the first one of a transaction, nothing of a scan.
pub(super) fn key_of(op: &Op) -> &Bytes {
    match op {
        Op::Get { key, .. } | Op::Put { key, .. } | Op::Delete { key } => key,
        Op::Txn(txn) => match txn.then.first() {
            Some(Step { action: Action::Command(command), .. }) if command.keys.is_empty() => {
                &NO_KEY
            }
            step => step.map_or(&NO_KEY, |step| &step.key),
        },
        Op::Scan { .. }
        | Op::Count { .. }
        | Op::Kill { .. }
        | Op::Flush { .. }
        | Op::Batch(_)
        | Op::Feed(_)
        | Op::Dump(_)
        | Op::Load(_) => &NO_KEY,
    }
}

/// The operation label in metrics and in the slow request log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Get,
    Put,
    Delete,
    Txn,
    Scan,
    Count,
    Feed,
}

impl Kind {
    pub(super) const ALL: [Kind; 7] =
        [Kind::Get, Kind::Put, Kind::Delete, Kind::Txn, Kind::Scan, Kind::Count, Kind::Feed];

    pub(super) const fn of(op: &Op) -> Kind {
        match op {
            Op::Get { .. } => Kind::Get,
            Op::Put { .. } | Op::Load(_) => Kind::Put,
            Op::Delete { .. } | Op::Flush { .. } => Kind::Delete,
            Op::Txn(_) | Op::Batch(_) => Kind::Txn,
            Op::Scan { .. } | Op::Dump(_) => Kind::Scan,
            Op::Feed(_) => Kind::Feed,
            Op::Count { .. } | Op::Kill { .. } => Kind::Count,
        }
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Kind::Get => "get",
            Kind::Put => "put",
            Kind::Delete => "delete",
            Kind::Txn => "txn",
            Kind::Scan => "scan",
            Kind::Count => "count",
            Kind::Feed => "feed",
        }
    }
}

/// The additional state of a traced request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Traced {
    pub(super) context: SpanContext,
    pub(super) consistency: Option<Consistency>,
    /// How the time had gone when its turn began.
    pub(super) spent: Spent,
}

/// The additional state of an [`Op::Batch`], whose operations are recorded when it is answered.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) op: Op,
    pub(super) consistency: Option<Consistency>,
    /// Its span if it is traced. Those of its operations take its place.
    pub(super) span: Option<SpanContext>,
    /// How the time had gone when its turn began.
    pub(super) spent: Spent,
}
