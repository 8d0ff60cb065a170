//! Every message round-trips; arbitrary bytes never cause a panic.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kvorum_core::{
    Access, Action, Answer, Command, CommandReply, Compare, Condition, Cursor, DeniedCall,
    DeniedObject, Done, Expiry, ExpiryIs, Frame, Grant, Header, Hlc, KeyspaceId, NodeId, Output,
    Permissions, Publication, Record, Refusal, ScanLimit, Slot, Step, Txn, ValueType, Verbs,
    Version, Wait, WaiterId, Want, Writer, digest,
};
use proptest::prelude::*;

use super::*;
use crate::leaderless::anti_entropy::{
    Bucket, Decline, Item, Listing, Opening, Ranges, SyncMessage, SyncResult, Unequal, Unmatched,
};
use crate::leaderless::{CatchUpMessage, Difference, HorizonMessage, SlotSpan};
use crate::{Found, Message, OpId, PageItem, ScannedPage, Status, WriteKind};

fn some_bytes() -> impl Strategy<Value = Bytes> {
    prop::collection::vec(any::<u8>(), 0..300).prop_map(Bytes::from)
}

fn slot() -> impl Strategy<Value = Slot> {
    (0..kvorum_core::SLOTS).prop_map(|n| Slot::new(n).unwrap())
}

fn version() -> impl Strategy<Value = Version> {
    any::<(u64, u32)>().prop_map(|(hlc, writer)| Version { hlc: Hlc(hlc), writer: Writer(writer) })
}

fn rarely<T: Default + Clone + std::fmt::Debug + 'static>(
    some: impl Strategy<Value = T> + 'static,
) -> impl Strategy<Value = T> {
    prop_oneof![Just(T::default()), some]
}

prop_compose! {
    fn header()(
        version in version(),
        tombstone in any::<bool>(),
        tag in rarely(any::<u32>()),
        expire_ms in rarely(any::<u64>()),
        value_len in any::<u32>(),
    ) -> Header {
        Header { version, tombstone, value_type: ValueType::STRING, tag, expire_ms, value_len }
    }
}

prop_compose! {
    fn record()(
        keyspace in any::<u32>(),
        slot in slot(),
        key in some_bytes(),
        header in header(),
        value in some_bytes(),
    ) -> Record {
        let Header { version, tombstone, tag, expire_ms, .. } = header;
        let value = (!tombstone).then_some(value);
        Record { keyspace: KeyspaceId(keyspace), slot, key, version, value_type: ValueType::STRING, tag, expire_ms, value }
    }
}

fn with_value() -> impl Strategy<Value = (Header, Bytes)> {
    (header(), some_bytes())
        .prop_map(|(header, value)| (Header { value_len: value.len() as u32, ..header }, value))
}

fn item() -> impl Strategy<Value = PageItem> {
    let content = prop_oneof![
        header().prop_map(|header| (header, None)),
        with_value().prop_map(|(header, value)| (header, Some(value))),
    ];
    (slot(), some_bytes(), content).prop_map(|(slot, key, (header, value))| PageItem {
        slot,
        key,
        header,
        value,
    })
}

fn cursor() -> impl Strategy<Value = Cursor> {
    (slot(), some_bytes()).prop_map(|(slot, key)| Cursor { slot, key })
}

fn reading() -> impl Strategy<Value = Hlc> {
    any::<u64>().prop_map(Hlc)
}

prop_compose! {
    fn page()(
        items in prop::collection::vec(item(), 0..5),
        next in prop::option::of(cursor()),
        horizon in reading(),
        fence in reading(),
    ) -> ScannedPage {
        ScannedPage { items, next, horizon, fence }
    }
}

fn status() -> impl Strategy<Value = Status> {
    prop_oneof![
        (any::<bool>(), proptest::option::of(version()))
            .prop_map(|(was_live, previous)| Status::Applied { was_live, previous }),
        version().prop_map(Status::Superseded),
        Just(Status::Rebuilding),
        reading().prop_map(Status::Late),
        Just(Status::ClockSkew),
        Just(Status::DiskFull),
        Just(Status::IndexFull),
        Just(Status::Overloaded),
        Just(Status::NotReplica),
    ]
}

fn found() -> impl Strategy<Value = Found> {
    prop_oneof![
        reading().prop_map(|horizon| Found::Absent { horizon }),
        header().prop_map(Found::Header),
        with_value().prop_map(|(header, value)| Found::Record(header, value)),
        header().prop_map(Found::Corrupt),
        Just(Found::Rebuilding),
        Just(Found::NotReplica),
    ]
}

fn opening() -> impl Strategy<Value = Opening> {
    let sums = prop::collection::vec(any::<(u32, u64)>(), 0..4);
    any::<(u64, u64)>().prop_flat_map(move |(horizon, fence)| {
        sums.clone().prop_map(move |sums| Opening {
            horizon: Hlc(horizon),
            fence: Hlc(fence),
            sums: sums.into_iter().map(|(keyspace, sum)| (KeyspaceId(keyspace), sum)).collect(),
        })
    })
}

fn numbers() -> impl Strategy<Value = Vec<u64>> {
    prop::collection::vec(any::<u64>(), 0..5)
}

fn listing() -> impl Strategy<Value = Listing> {
    let bucket = (0..=digest::MAX_BITS)
        .prop_flat_map(|bits| (Just(bits), 0..1_u16 << bits, slot()))
        .prop_map(|(bits, number, slot)| Bucket { slot, bits, number });
    let buckets = prop::collection::vec(bucket, 0..4);
    let range = (cursor(), prop::option::of(cursor()));
    let prints = prop::collection::vec(any::<u32>(), 0..5);
    (any::<u32>(), any::<bool>(), buckets, range, prints).prop_map(
        |(keyspace, upper, buckets, (from, to), prints)| {
            let keyspace = KeyspaceId(keyspace);
            Listing { keyspace, upper, buckets, from, to, prints }
        },
    )
}

fn unmatched() -> impl Strategy<Value = Unmatched> {
    let missing = prop::collection::btree_set(any::<u32>(), 0..5);
    let item = (cursor(), version()).prop_map(|(place, version)| Item { place, version });
    let items = prop::collection::vec(item, 0..4);
    (prop::option::of(cursor()), any::<u64>(), missing, items).prop_map(
        |(until, matched, missing, items)| {
            let missing = missing.into_iter().collect();
            Unmatched { until, matched, missing, items }
        },
    )
}

fn sync_message() -> impl Strategy<Value = SyncMessage> {
    let decline =
        prop_oneof![Just(Decline::Rebuilding), Just(Decline::Unknown), Just(Decline::NotReplica)];
    let keyspace = || any::<u32>().prop_map(KeyspaceId);
    let ranges = prop::collection::vec((any::<u8>(), numbers()), 0..4);
    prop_oneof![
        opening().prop_map(SyncMessage::Open),
        opening().prop_map(SyncMessage::Opened),
        decline.prop_map(SyncMessage::Declined),
        (keyspace(), slot(), slot(), any::<u16>(), numbers()).prop_map(
            |(keyspace, first, last, width, sums)| {
                SyncMessage::Compare(Ranges { keyspace, first, last, width, sums })
            }
        ),
        (any::<u8>(), ranges)
            .prop_map(|(compared, ranges)| SyncMessage::Unequal(Unequal { compared, ranges })),
        listing().prop_map(SyncMessage::List),
        unmatched().prop_map(SyncMessage::Unmatched),
        (keyspace(), prop::collection::vec(cursor(), 0..4))
            .prop_map(|(keyspace, places)| SyncMessage::Fetch { keyspace, places }),
        prop::collection::vec(record(), 0..4).prop_map(SyncMessage::Fetched),
        any::<u64>().prop_map(|pause| SyncMessage::Later(Duration::from_micros(pause))),
        (prop::option::of(any::<u64>()), any::<bool>()).prop_map(|(through, complete)| {
            SyncMessage::Close(SyncResult { through: through.map(Hlc), complete })
        }),
    ]
}

fn horizon_message() -> impl Strategy<Value = HorizonMessage> {
    let node = || (1..100_u32).prop_map(|id| kvorum_core::NodeId::new(id).unwrap());
    let with = prop::collection::vec((node(), reading()), 0..4);
    let incarnations = prop::collection::vec((node(), version()), 0..4);
    prop_oneof![
        reading().prop_map(HorizonMessage::Propose),
        version().prop_map(|incarnation| HorizonMessage::Fenced { incarnation }),
        Just(HorizonMessage::Ask),
        (version(), reading(), with).prop_map(|(incarnation, fence, with)| HorizonMessage::Clean {
            epoch: !fence.0,
            incarnation,
            fence,
            with
        }),
        (reading(), incarnations)
            .prop_map(|(horizon, incarnations)| HorizonMessage::Commit { horizon, incarnations }),
        reading().prop_map(HorizonMessage::Compare),
        (reading(), reading()).prop_map(|(horizon, fence)| HorizonMessage::Told { horizon, fence }),
        Just(HorizonMessage::Declined),
        Just(HorizonMessage::Pressure),
        reading().prop_map(HorizonMessage::Drain),
        Just(HorizonMessage::Drained),
        reading().prop_map(HorizonMessage::Expedite),
    ]
}

fn catch_up_message() -> impl Strategy<Value = CatchUpMessage> {
    let keyspace = KeyspaceId(7);
    let hashes = any::<Vec<u64>>;
    let span = (prop::collection::vec(slot(), 0..9), cursor(), prop::option::of(cursor()))
        .prop_map(move |(slots, from, to)| Box::new(SlotSpan { keyspace, slots, from, to }));
    prop_oneof![
        (slot(), slot(), any::<u64>()).prop_map(move |(first, last, sum)| {
            CatchUpMessage::Compare { keyspace, slots: first..=last, sum }
        }),
        (span, hashes()).prop_map(|(span, known)| CatchUpMessage::Fetch { span, known }),
        (any::<bool>(), page(), hashes()).prop_map(|(complete, page, hashes)| {
            CatchUpMessage::Difference(Box::new(Difference { complete, page, hashes }))
        }),
        Just(CatchUpMessage::OtherEpoch),
        Just(CatchUpMessage::Rebuilding),
    ]
}

fn message() -> impl Strategy<Value = Message> {
    let op = || any::<u64>().prop_map(OpId);
    let timeout = || any::<u64>().prop_map(Duration::from_micros);
    let want = || prop_oneof![Just(Want::Value), Just(Want::Header)];
    let kind = prop_oneof![Just(WriteKind::Client), Just(WriteKind::Repair)];
    let keyspace = || any::<u32>().prop_map(KeyspaceId);
    let limit = any::<(usize, usize)>().prop_map(|(items, bytes)| ScanLimit { items, bytes });
    let page = prop::option::of(page());
    prop_oneof![
        (op(), record(), kind, timeout()).prop_map(|(op, record, kind, timeout)| Message::Write {
            epoch: !op.0,
            op,
            record,
            kind,
            timeout
        }),
        (op(), status()).prop_map(|(op, status)| Message::Written { op, status }),
        (op(), keyspace(), slot(), some_bytes(), want(), timeout()).prop_map(
            |(op, keyspace, slot, key, want, timeout)| Message::Read {
                epoch: !op.0,
                op,
                keyspace,
                slot,
                key,
                want,
                timeout
            }
        ),
        (op(), found()).prop_map(|(op, found)| Message::Held { op, found }),
        (op(), keyspace(), cursor(), some_bytes(), limit, want(), timeout()).prop_map(
            |(op, keyspace, from, prefix, limit, want, timeout)| Message::Scan {
                epoch: !op.0,
                op,
                keyspace,
                from,
                prefix,
                limit,
                want,
                skip_dead_at_ms: Some(op.0).filter(|time_ms| time_ms % 2 == 0),
                timeout
            }
        ),
        (op(), page).prop_map(|(op, page)| Message::Scanned { op, page }),
        (op(), any::<u32>(), sync_message()).prop_map(|(session, step, body)| Message::Sync {
            session,
            step,
            body
        }),
        (op(), catch_up_message()).prop_map(|(op, body)| Message::CatchUp {
            op,
            epoch: !op.0,
            body
        }),
        (op(), horizon_message()).prop_map(|(op, body)| Message::Horizon { op, body }),
    ]
}

proptest! {
    #[test]
    fn messages_survive_the_trip_one_behind_the_other(
        messages in prop::collection::vec(message(), 1..4)
    ) {
        let mut out = BytesMut::new();
        for message in &messages {
            encode(message, &mut out);
        }
        let mut input = out.freeze();
        for message in &messages {
            prop_assert_eq!(&decode(&mut input).unwrap(), message);
        }
        prop_assert!(input.is_empty());
    }

    #[test]
    fn a_message_cut_short_is_refused(message in message(), cut in any::<prop::sample::Index>()) {
        let mut out = BytesMut::new();
        encode(&message, &mut out);
        let mut input = out.freeze();
        input.truncate(cut.index(input.len()));
        prop_assert!(decode(&mut input).is_err());
    }

    #[test]
    fn arbitrary_bytes_never_cause_a_panic(
        kind in 0..12u8, rest in prop::collection::vec(any::<u8>(), 0..200)
    ) {
        let mut bytes = vec![kind];
        bytes.extend(rest);
        let _ = decode(&mut Bytes::from(bytes));
    }

    #[test]
    fn a_corrupted_message_never_causes_a_panic(
        message in message(), at in any::<prop::sample::Index>(), byte in any::<u8>()
    ) {
        let mut out = BytesMut::new();
        encode(&message, &mut out);
        let at = at.index(out.len());
        out[at] = byte;
        let _ = decode(&mut out.freeze());
    }
}

#[test]
fn small_write_has_low_encoding_overhead() {
    let record = Record {
        keyspace: KeyspaceId::DEFAULT,
        slot: Slot::of(b"key"),
        key: Bytes::from_static(b"key"),
        version: Version::default(),
        value_type: ValueType::STRING,
        tag: 0,
        expire_ms: 0,
        value: Some(Bytes::from_static(b"value")),
    };
    let timeout = Duration::from_secs(2);
    let mut out = BytesMut::new();
    encode(
        &Message::Write { op: OpId(1), epoch: 0, record, kind: WriteKind::Client, timeout },
        &mut out,
    );
    assert_eq!(out.len(), 1 + 8 + 1 + 1 + 3 + 6 + 13 + (1 + 3) + (1 + 5));
    out.clear();
    encode(&Message::Written { op: OpId(1), status: Status::Rebuilding }, &mut out);
    assert_eq!(out.len(), 10);
}

#[test]
fn values_are_slices_of_the_frame() {
    let value = Bytes::from(vec![7u8; 100]);
    let header = Header {
        version: Version::default(),
        tombstone: false,
        value_type: ValueType::STRING,
        tag: 0,
        expire_ms: 0,
        value_len: 100,
    };
    let mut out = BytesMut::new();
    encode(&Message::Held { op: OpId(1), found: Found::Record(header, value) }, &mut out);
    let frame = out.freeze();
    let Ok(Message::Held { found: Found::Record(_, value), .. }) = decode(&mut frame.clone())
    else {
        panic!("another message came out");
    };
    assert!(frame.as_ptr_range().contains(&value.as_ptr()));
}

#[test]
fn a_count_without_items_allocates_nothing() {
    let mut out = BytesMut::new();
    encode(&Message::Scanned { op: OpId(1), page: Some(ScannedPage::default()) }, &mut out);
    out.truncate(out.len() - 1);
    out.extend_from_slice(&[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f]);
    assert_eq!(decode(&mut out.freeze()), Err(WireError("unexpected end of input")));
}

/// A command with every optional field.
fn command() -> Command {
    let grant = Grant { keyspaces: "app*".into(), prefix: "jobs:".into(), verbs: Verbs::READ };
    let access = Access {
        keyspace: "app".into(),
        permissions: Permissions::new(vec![grant]),
        denied_commands: "del keys".into(),
    };
    let waiter = WaiterId { node: NodeId::FIRST, number: 1 << 40 };
    Command {
        args: vec!["blpop".into(), "k".into(), Bytes::new()],
        keys: vec![("k".into(), Verbs::WRITE)],
        writes: true,
        script: Some("return 1".into()),
        access: Some(access.into()),
        wait: Some(Wait { waiter, since_ms: 7, duration: Wait::ROUND, renews: true }),
    }
}

/// A reply with every optional field.
fn command_reply() -> CommandReply {
    CommandReply {
        frame: Frame::Map(vec![(Frame::text("k"), Frame::Array(vec![Frame::Integer(-1)]))]),
        blocked: Some(vec!["xread".into(), "1-0".into()]),
        published: vec![Publication { channel: "c".into(), message: "m".into(), sharded: true }],
        flushed: true,
        denied: Some(DeniedCall { object: DeniedObject::Channel("c".into()), in_script: true }),
    }
}

#[test]
fn command_codec_rejects_truncation_and_survives_corruption() {
    fn check(encoded: &BytesMut, decodes: impl Fn(&mut Bytes) -> bool) {
        assert!(decodes(&mut encoded.clone().freeze()));
        for at in 0..encoded.len() {
            assert!(!decodes(&mut Bytes::copy_from_slice(&encoded[..at])), "cut at {at}");
            for byte in 0..=u8::MAX {
                let mut corrupted = encoded.clone();
                corrupted[at] = byte;
                decodes(&mut corrupted.freeze());
            }
        }
    }
    let mut out = BytesMut::new();
    command::put_command(&mut out, &command(), &mut kvorum_core::codec::put_bytes);
    check(&out, |input| command::get_command(input).is_ok());
    out.clear();
    command::put_command_reply(&mut out, &command_reply());
    assert!(out.len() <= command_reply().weight());
    check(&out, |input| command::get_command_reply(input, true, None).is_ok());
}

#[test]
fn every_transaction_and_every_answer_survives_the_wire() {
    let steps = |inner: Option<Txn>| {
        let expire = Action::Expire {
            expiry: Expiry::After(Duration::from_millis(7)),
            only: vec![ExpiryIs::Absent, ExpiryIs::Present, ExpiryIs::Earlier, ExpiryIs::Later],
        };
        let actions = [
            Action::Read,
            Action::Put { value: "v".into(), expiry: None, tag: 3 },
            Action::Delete,
            Action::Add(-1),
            Action::AddDecimal("0.5".into()),
            Action::Append("tail".into()),
            Action::SetRange { offset: 1 << 40, bytes: "b".into() },
            Action::SetBit { offset: 9, on: true },
            expire,
            Action::Copy { from: "other".into() },
            Action::Command(Command::default().into()),
            Action::Command(command().into()),
            Action::Unblock(WaiterId { node: NodeId::FIRST, number: u64::MAX }),
        ];
        let inner = inner.map(|inner| Action::Txn(Box::new(inner)));
        let actions = actions.into_iter().chain(inner);
        actions.map(|action| Step { key: "k".into(), action, previous: true }).collect::<Vec<_>>()
    };
    let compare = [
        Condition::Absent,
        Condition::Present,
        Condition::Version(Version::default()),
        Condition::Value("v".into()),
        Condition::TagBelow(4),
    ];
    let compare = compare.map(|condition| Compare { key: "k".into(), condition }).to_vec();
    let flat = Txn {
        compare: compare.clone(),
        then: steps(None),
        otherwise: steps(None),
        atomic: true,
        large_reply: false,
    };
    let deep = Txn {
        compare,
        then: steps(Some(flat)),
        otherwise: Vec::new(),
        atomic: false,
        large_reply: false,
    };
    assert_eq!(deep.depth(), Txn::MAX_DEPTH);
    let mut out = BytesMut::new();
    txn::put_txn(&mut out, &deep);
    assert_eq!(txn::get_txn(&mut out.freeze()), Ok(deep.clone()));
    let mut out = BytesMut::new();
    txn::put_txn(&mut out, &Txn { then: steps(Some(deep)), ..Txn::default() });
    assert!(txn::get_txn(&mut out.freeze()).is_err(), "transactions lie three deep");

    let done = |output| Done {
        existed: !matches!(output, Output::Command(_)),
        previous: None,
        version: None,
        output,
    };
    let refusals = [
        Refusal::NotAnInteger,
        Refusal::Overflow,
        Refusal::TooLong,
        Refusal::NotANumber,
        Refusal::NotFinite,
        Refusal::NoSuchKey,
        Refusal::AnswerTooLong,
        Refusal::WrongType,
    ];
    let mut outputs = vec![Output::Done, Output::Integer(-1), Output::Value("0.5".into())];
    outputs.extend(refusals.map(Output::Refused));
    let plain = CommandReply {
        frame: Frame::Null,
        blocked: None,
        published: Vec::new(),
        flushed: false,
        denied: None,
    };
    outputs.extend([plain, command_reply()].map(|reply| Output::Command(reply.into())));
    let flat = Answer { held: false, steps: outputs.into_iter().map(done).collect() };
    let deep = Answer { held: true, steps: vec![done(Output::Txn(Box::new(flat)))] };
    let mut out = BytesMut::new();
    txn::put_answer(&mut out, &deep);
    assert_eq!(txn::get_answer(&mut out.freeze()), Ok(deep));
}
