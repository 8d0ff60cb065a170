//! Every envelope round-trips; malformed input is harmless.

use kvorum_core::codec::TRUNCATED;
use kvorum_core::{
    BatchOp, BatchOpKind, Consistency, Cursor, Dump, DumpPage, Error, Executed, Expiry, FeedEntry,
    FeedPage, FeedRead, Header, Hlc, IdempotencyKey, Identity, Item, KeyspaceId, Load, Mono, Op,
    Queue, ScanLimit, Slot, ValueType, Version, Want, WriteBatch, Writer,
};
use proptest::prelude::{Just, Strategy, any, prop_assert_eq, proptest};
use proptest::{collection, option, prop_oneof};

use super::*;
use crate::broker::{Position, StreamItem};
use crate::time::Reading;

fn bytes() -> impl Strategy<Value = Bytes> {
    collection::vec(any::<u8>(), 0..40).prop_map(Bytes::from)
}

fn version() -> impl Strategy<Value = Version> {
    any::<(u64, u32)>().prop_map(|(hlc, writer)| Version { hlc: Hlc(hlc), writer: Writer(writer) })
}

fn write_batch() -> impl Strategy<Value = WriteBatch> {
    collection::vec((cursor(), version()), 0..3).prop_map(|deletes| {
        let ops = deletes.iter().map(|(Cursor { slot, key }, version)| {
            let kind = BatchOpKind::Delete { key, version: *version, expired: false };
            BatchOp { keyspace: KeyspaceId::DEFAULT, slot: *slot, kind }
        });
        ops.collect()
    })
}

fn want() -> impl Strategy<Value = Want> {
    prop_oneof![Just(Want::Value), Just(Want::Header)]
}

fn cursor() -> impl Strategy<Value = Cursor> {
    let slot = (0..kvorum_core::SLOTS).prop_filter_map("in range", Slot::new);
    (slot, bytes()).prop_map(|(slot, key)| Cursor { slot, key })
}

fn partition() -> impl Strategy<Value = PartitionId> {
    any::<(u16, u16)>().prop_map(|(placement, number)| PartitionId { placement, number })
}

fn roots() -> impl Strategy<Value = Envelope> {
    let hashes = collection::vec(any::<u64>(), 0..5);
    let run = (partition(), hashes).prop_map(|(first, hashes)| Run { first, hashes });
    let runs = collection::vec(run, 0..4);
    prop_oneof![
        (any::<u64>(), any::<u64>(), runs).prop_map(|(round, layout, runs)| Envelope::Roots {
            round,
            layout,
            runs
        }),
        (any::<u64>(), collection::vec(any::<bool>(), 0..30))
            .prop_map(|(round, equal)| Envelope::RootsCompared { round, equal }),
    ]
}

fn op() -> impl Strategy<Value = Op> {
    let expiry = prop_oneof![
        Just(Expiry::Never),
        any::<u32>().prop_map(|ms| Expiry::After(Duration::from_millis(ms.into()))),
        any::<u64>().prop_map(Expiry::At),
    ];
    let limit = any::<(u32, u32)>()
        .prop_map(|(items, bytes)| ScanLimit { items: items as usize, bytes: bytes as usize });
    prop_oneof![
        (bytes(), want()).prop_map(|(key, want)| Op::Get { key, want }),
        (bytes(), bytes(), expiry, any::<u32>()).prop_map(|(key, value, expiry, tag)| Op::Put {
            key,
            value,
            expiry,
            tag
        }),
        bytes().prop_map(|key| Op::Delete { key }),
        (partition(), cursor(), bytes(), limit, want()).prop_map(
            |(partition, from, prefix, limit, want)| Op::Scan {
                partition,
                from,
                prefix,
                limit,
                want
            }
        ),
        partition().prop_map(|partition| Op::Count { partition }),
        (cursor(), option::of(version()), any::<(bool, Option<u64>)>()).prop_map(
            |(at, after, (linearizable, layout_version))| {
                let after = after.map(|after| after.hlc);
                let wait = FeedRead::MAX_WAIT;
                Op::Feed(FeedRead { slot: at.slot, after, wait, linearizable, layout_version })
            }
        ),
        (cursor(), any::<bool>()).prop_map(|(from, pages)| Op::Dump(Dump { from, pages })),
        (cursor(), version(), write_batch()).prop_map(|(at, floor, batch)| {
            Op::Load(Box::new(Load { slot: at.slot, floor: floor.hlc, batch }))
        }),
    ]
}

fn request() -> impl Strategy<Value = Request> {
    let identity = prop_oneof![
        Just(Identity::ANONYMOUS),
        "[a-zé]{0,12}".prop_map(|name: String| Identity::named(name)),
    ];
    let level =
        prop_oneof![Just(Consistency::One), Just(Consistency::Quorum), Just(Consistency::All)];
    let key = any::<(u128, u64)>().prop_map(|(client, seq)| IdempotencyKey { client, seq });
    let level = option::of(level);
    (identity, any::<u32>(), op(), level, option::of(version()), option::of(key)).prop_map(
        |(identity, keyspace, op, consistency, min_version, key)| Request {
            identity,
            keyspace: KeyspaceId(keyspace),
            op,
            consistency,
            min_version,
            key: key.map(Box::new),
            deadline: Mono::default(),
            layout_version: Request::CURRENT_LAYOUT,
        },
    )
}

fn item() -> impl Strategy<Value = Item> {
    let rest = any::<(bool, u32, u64, u32)>();
    (bytes(), version(), rest, bytes()).prop_map(
        |(key, version, (tombstone, tag, expire_ms, value_len), value)| Item {
            key,
            header: Header {
                version,
                tombstone,
                value_type: ValueType::STRING,
                tag,
                expire_ms,
                value_len,
            },
            value,
        },
    )
}

fn reply() -> impl Strategy<Value = Reply> {
    prop_oneof![
        item().prop_map(Reply::Found),
        option::of(version()).prop_map(Reply::Missing),
        (version(), 0..9usize, any::<bool>())
            .prop_map(|(version, acked, was_live)| Reply::Written { version, acked, was_live }),
        (collection::vec(item(), 0..4), option::of(cursor()))
            .prop_map(|(items, next)| Reply::Page(items, next)),
        any::<u64>().prop_map(Reply::Count),
        (write_batch(), option::of(cursor()))
            .prop_map(|(batch, next)| Reply::Dump(Box::new(DumpPage { batch, next }))),
        (cursor(), write_batch(), any::<(bool, [u64; 4])>()).prop_map(
            |(at, batch, (redirect, n))| {
                Reply::Feed(Box::new(FeedPage {
                    slots: Slot::default()..=at.slot,
                    redirect,
                    entries: vec![FeedEntry { stamp: Hlc(n[0]), time_ms: n[1], batch }],
                    through: Hlc(n[2]),
                    complete_at_ms: n[3],
                }))
            }
        ),
    ]
}

fn error() -> impl Strategy<Value = Error> {
    let executed = || prop_oneof![Just(Executed::No), Just(Executed::Unknown)];
    let queues = [Queue::Pending, Queue::Peer, Queue::Held, Queue::Unknown];
    prop_oneof![
        "\\PC{0,20}".prop_map(Error::invalid),
        "\\PC{0,20}".prop_map(Error::NoKeyspace),
        Just(Error::NotStrong("this operation")),
        (0..9usize, 0..9usize).prop_map(|(need, live)| Error::Unavailable { need, live }),
        (0..9usize, 0..9usize, executed()).prop_map(|(need, acked, executed)| Error::Timeout {
            need,
            acked,
            executed
        }),
        (proptest::sample::select(queues.to_vec()), executed())
            .prop_map(|(what, executed)| Error::Overloaded { what, executed }),
        executed().prop_map(|executed| Error::DiskFull { executed }),
        executed().prop_map(|executed| Error::IndexFull { executed }),
        executed().prop_map(|executed| Error::ClockSkew { executed }),
        executed().prop_map(|executed| Error::Corrupt { executed }),
        "\\PC{0,20}".prop_map(|text: String| Error::NotServing(text.into())),
        executed().prop_map(|executed| Error::CoordinatorLost { executed }),
        Just(Error::SessionLost),
        Just(Error::KeyReused),
        Just(Error::ScriptAborted("killed".into())),
        Just(Error::Compacted),
        "\\PC{0,20}".prop_map(|text: String| Error::Unauthenticated(text.into())),
        "\\PC{0,20}".prop_map(Error::Forbidden),
    ]
}

fn attempt() -> impl Strategy<Value = RequestId> {
    any::<([u64; 4], Option<u64>)>().prop_map(|([session, seq, first_incomplete, epoch], since)| {
        RequestId { session, seq, since: since.map(Hlc), first_incomplete, epoch }
    })
}

fn envelope() -> impl Strategy<Value = Envelope> {
    let outcome = prop_oneof![reply().prop_map(Ok), error().prop_map(Err)];
    prop_oneof![
        (any::<u64>(), any::<u32>(), option::of(attempt()), request()).prop_map(
            |(id, timeout, attempt, request)| {
                let timeout = Duration::from_micros(timeout.into());
                let relay_to = NodeId::new(id as u32 % 4);
                Envelope::Forward { id: Ticket(id), timeout, attempt, relay_to, request }
            }
        ),
        (any::<u64>(), outcome)
            .prop_map(|(id, outcome)| Envelope::Forwarded { id: Ticket(id), outcome }),
        roots(),
        any::<u64>().prop_map(|id| Envelope::Progress { id: Ticket(id) }),
        any::<u64>().prop_map(|id| Envelope::Unreachable { id: Ticket(id) }),
        any::<u64>().prop_map(|seq| Envelope::Barrier { seq }),
        clock_message().prop_map(Envelope::Clock),
        broker_message().prop_map(Envelope::Broker),
    ]
}

fn broker_message() -> impl Strategy<Value = BrokerMessage> {
    let node = || (1..1000_u32).prop_filter_map("in range", NodeId::new);
    prop_oneof![
        Just(BrokerMessage::Restart),
        collection::btree_set(node(), 0..4).prop_map(BrokerMessage::Neighbors),
        stream_item().prop_map(BrokerMessage::Direct),
        (node(), stream_item()).prop_map(|(to, item)| BrokerMessage::Relay { to, item }),
        (node(), stream_item()).prop_map(|(from, item)| BrokerMessage::Relayed { from, item }),
    ]
}

fn stream_item() -> impl Strategy<Value = StreamItem> {
    (any::<[u64; 3]>(), bytes(), bytes(), any::<bool>(), 0..11).prop_map(|(n, a, b, flag, kind)| {
        let position = Position { epoch: n[0], version: n[1], bytes: n[2] };
        let sha = [n[1] as u8; 40];
        let topic_kind = crate::TopicKind::ALL[n[1] as usize % 3];
        match kind {
            0 => StreamItem::Open { process: n[0], epoch: n[1] },
            1 => {
                let topic = crate::Topic { kind: topic_kind, name: a };
                StreamItem::Count { topic, count: n[0] as u32 }
            }
            2 => StreamItem::Publish(kvorum_core::Publication {
                channel: a,
                message: b,
                sharded: flag,
            }),
            3 => StreamItem::Sync(position),
            4 => StreamItem::Synced(position),
            5 => StreamItem::Script(crate::broker::Script {
                sha,
                source: a,
                loaded: flag,
                cached_ms: n[0],
            }),
            6 => StreamItem::Flush { up_to_ms: n[0] },
            7 => StreamItem::Offer { flushed_ms: n[0] },
            8 => {
                let publication =
                    kvorum_core::Publication { channel: a, message: b, sharded: flag };
                let partition = PartitionId { placement: 1, number: n[0] as u16 };
                let version =
                    kvorum_core::Version { hlc: kvorum_core::Hlc(n[1]), ..Default::default() };
                let id = (n[0] % 2 == 1).then_some(crate::broker::MessageId {
                    partition,
                    version,
                    number: 3,
                });
                StreamItem::Numbered { process: n[1], sequence: n[0], id, publication }
            }
            9 => StreamItem::Next { process: n[1], sequence: n[0], is_last: flag },
            _ => StreamItem::Cached(vec![sha; a.len() % 3]),
        }
    })
}

fn clock_message() -> impl Strategy<Value = ClockMessage> {
    let probe =
        |(round, stepped, moved, hlc)| ClockMessage::Probe { round, stepped, moved, hlc: Hlc(hlc) };
    let reading = |(round, system_ms, cluster_ms)| ClockMessage::Reading {
        round,
        reading: Reading { system_ms, cluster_ms },
    };
    prop_oneof![
        any::<(u64, bool, bool, u64)>().prop_map(probe),
        any::<(u64, u64, Option<u64>)>().prop_map(reading)
    ]
}

proptest! {
    #[test]
    fn envelopes_round_trip(first in envelope(), second in envelope()) {
        let mut encoded = BytesMut::new();
        first.encode(&mut encoded);
        second.encode(&mut encoded);
        let mut input = encoded.freeze();
        prop_assert_eq!(Envelope::decode(&mut input), Ok(first));
        prop_assert_eq!(Envelope::decode(&mut input), Ok(second));
        prop_assert_eq!(input.len(), 0);
    }

    #[test]
    fn an_envelope_cut_short_is_refused(envelope in envelope(), cut in any::<proptest::sample::Index>()) {
        let mut encoded = BytesMut::new();
        envelope.encode(&mut encoded);
        let mut input = encoded.freeze();
        input.truncate(cut.index(input.len()));
        prop_assert_eq!(Envelope::decode(&mut input), Err(TRUNCATED));
    }

    #[test]
    fn arbitrary_bytes_do_no_harm(kind in 2u8..4, bytes in collection::vec(0u8..8, 0..200)) {
        let mut input = BytesMut::from(&[kind][..]);
        input.put_slice(&bytes);
        let _ = Envelope::decode(&mut input.freeze());
    }
}

#[test]
fn a_queue_unknown_here_is_still_a_queue() {
    let mut encoded = BytesMut::new();
    let error =
        Error::Overloaded { what: Queue::Other("the seventh queue"), executed: Executed::No };
    Envelope::Forwarded { id: Ticket(1), outcome: Err(error) }.encode(&mut encoded);
    let decoded = Envelope::decode(&mut encoded.freeze());
    let expected = Error::Overloaded { what: Queue::Unknown, executed: Executed::No };
    assert_eq!(decoded, Ok(Envelope::Forwarded { id: Ticket(1), outcome: Err(expected) }));
}
