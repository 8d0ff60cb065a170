//! Tests of batching, acknowledgement and flow control on both ends of a link.

use kvorum_core::{Error, Outcome, PartitionId, Reply, ValueType};
use kvorum_replication::{Message, Ticket, raft};
use proptest::prelude::*;

use super::*;

fn node(id: u32) -> NodeId {
    NodeId::new(id).unwrap()
}

fn options(me: u32) -> Options {
    Options {
        max_pending_bytes: 1 << 20,
        max_pending_requests: 1000,
        max_peer_bytes: 4000,
        frame_bytes: 1000,
        bulk_bytes: 500,
        ..Options::new(node(me))
    }
}

/// An envelope of about `bytes` bytes.
fn envelope(id: u64, bytes: usize) -> Envelope {
    let header = kvorum_core::Header {
        version: kvorum_core::Version::default(),
        tombstone: false,
        value_type: ValueType::STRING,
        tag: 0,
        expire_ms: 0,
        value_len: 0,
    };
    let value = Bytes::from(vec![b'v'; bytes]);
    let item = kvorum_core::Item { key: Bytes::new(), header, value };
    let outcome: Outcome<Reply> = Ok(Reply::Found(item));
    Envelope::Forwarded { id: Ticket(id), outcome }
}

fn pair() -> (Links, Links) {
    let mut a = Links::new(&options(1), 1);
    let mut b = Links::new(&options(2), 1);
    a.up(node(2));
    b.up(node(1));
    (a, b)
}

fn frames(out: &mut Vec<Out>) -> Vec<(Class, Bytes)> {
    let frame = |out| match out {
        Out::Send { class, frame, tail, .. } => (class, [frame, tail].concat().into()),
        other => panic!("{other:?}"),
    };
    out.drain(..).map(frame).collect()
}

/// Sends what is in `out` to `links`, which knows the sender as `from`.
fn deliver(from: u32, out: &mut Vec<Out>, links: &mut Links) -> Vec<u64> {
    let mut envelopes = Vec::new();
    for (_, frame) in frames(out) {
        let received = links.receive(node(from), frame, &mut envelopes);
        assert!(!matches!(received, Received::Bad(_)), "{received:?}");
    }
    let id = |envelope| match envelope {
        Envelope::Forwarded { id, .. } => id.0,
        other => panic!("{other:?}"),
    };
    envelopes.into_iter().map(id).collect()
}

#[test]
fn small_envelopes_share_frame_and_large_use_bulk() {
    let (mut a, mut b) = pair();
    let mut out = Vec::new();
    for (id, bytes) in [(1, 10), (2, 600), (3, 10)] {
        a.push(node(2), &envelope(id, bytes), &mut out);
    }
    assert_eq!(out, []);
    a.flush(&mut out);
    let classes: Vec<Class> = frames(&mut out.clone()).iter().map(|(class, _)| *class).collect();
    assert_eq!(classes, [Class::Data, Class::Bulk]);
    assert_eq!(deliver(1, &mut out, &mut b), [1, 3, 2]);
    a.flush(&mut out);
    assert_eq!(out, [], "nothing more to send");
}

/// A Raft message whose partition number identifies it.
fn raft_message(is_kind: fn(&[u8]) -> bool, number: u16, bytes: usize) -> Envelope {
    let kind = (0..u8::MAX).find(|kind| is_kind(&[*kind])).unwrap();
    let partition = PartitionId { placement: 1, number };
    Envelope::Group { partition, message: Message::Raft(vec![kind; bytes].into()) }
}

/// The classes of messages that are sent one per turn, without acknowledgements.
fn classes<const N: usize>(links: &mut Links, envelopes: [Envelope; N]) -> [Class; N] {
    envelopes.map(|envelope| {
        links.flush(&mut Vec::new());
        links.push(node(2), &envelope, &mut Vec::new()).unwrap().class
    })
}

#[test]
fn small_appends_leave_bulk_class() {
    let (mut a, _) = pair();
    let appends = [600, 10].map(|bytes| raft_message(raft::is_ordered, 0, bytes));
    assert_eq!(classes(&mut a, appends), [Class::Bulk, Class::Data]);
}

#[test]
fn appends_do_not_wait_for_snapshot_chunks() {
    let (mut a, _) = pair();
    let sent = [raft_message(raft::is_chunk, 0, 10), raft_message(raft::is_ordered, 1, 10)];
    assert_eq!(classes(&mut a, sent), [Class::Bulk, Class::Data]);
}

proptest! {
    #[test]
    fn appends_keep_their_order_however_streams_interleave(
        steps in prop::collection::vec(0..7_usize, 0..200),
    ) {
        let (mut a, mut b) = pair();
        // A full reorder buffer gives up the order.
        b.max_peer_bytes = usize::MAX;
        let mut out = Vec::new();
        let mut in_transit: Vec<(Class, Bytes)> = Vec::new();
        let mut sent = Vec::new();
        let mut received = Vec::new();
        let drain = [3, 4, 5].repeat(2 * steps.len());
        for (number, step) in (0..).zip(steps.into_iter().chain(drain)) {
            match step {
                0..=2 => {
                    let append = raft_message(raft::is_ordered, number, [10, 10, 600][step]);
                    a.push(node(2), &append, &mut out);
                    sent.push(append);
                }
                3 => a.flush(&mut out),
                4 | 5 => {
                    let class = [Class::Data, Class::Bulk][step - 4];
                    if let Some(at) = in_transit.iter().position(|(own, _)| *own == class) {
                        let mut envelopes = Vec::new();
                        b.receive(node(1), in_transit.remove(at).1, &mut envelopes);
                        received.extend(envelopes.into_iter().filter(Envelope::is_ordered));
                    }
                }
                _ => {
                    b.acknowledge_all(&mut out);
                    deliver(2, &mut out, &mut a);
                }
            }
            in_transit.extend(frames(&mut out));
        }
        prop_assert_eq!(received, sent);
    }
}

#[test]
fn backlog_of_small_appends_moves_to_bulk_class() {
    let (mut a, _) = pair();
    let append = raft_message(raft::is_ordered, 0, 100);
    let mut class = |envelope| a.push(node(2), envelope, &mut Vec::new()).unwrap().class;
    let classes: Vec<_> = (0..20).map(|_| class(&append)).collect();
    assert_eq!(classes[..3], [Class::Data; 3]);
    assert_eq!(classes[6..], [Class::Bulk; 14]);
    assert_eq!(class(&envelope(1, 10)), Class::Data);
}

#[test]
fn shared_entry_ends_its_frame_and_arrives_joined() {
    let (mut a, mut b) = pair();
    let partition = PartitionId { placement: 1, number: 0 };
    let entry = Bytes::from_static(b"entry");
    let message = Message::RaftAppend { head: "head ".into(), tail: entry.clone() };
    let mut out = Vec::new();
    a.push(node(2), &Envelope::Group { partition, message }, &mut out);
    assert!(matches!(&out[..], [Out::Send { tail, .. }] if tail.as_ptr() == entry.as_ptr()));
    let (_, frame) = frames(&mut out).remove(0);
    assert_eq!(a.queue(node(2)), frame.len());
    let mut received = Vec::new();
    b.receive(node(1), frame, &mut received);
    assert_eq!(
        received,
        [Envelope::Group { partition, message: Message::Raft("head entry".into()) }]
    );
}

#[test]
fn a_full_frame_is_closed_within_the_turn() {
    let (mut a, _) = pair();
    let mut out = Vec::new();
    for id in 0..20 {
        a.push(node(2), &envelope(id, 200), &mut out);
    }
    a.flush(&mut out);
    let frames = frames(&mut out);
    assert!(frames.len() >= 4);
    assert!(frames.iter().all(|(_, frame)| frame.len() <= 1000));
}

#[test]
fn send_window_fills_and_reopens_on_ack() {
    let (mut a, mut b) = pair();
    let mut out = Vec::new();
    let mut sent = 0;
    while a.has_room(node(2)) {
        a.push(node(2), &envelope(sent, 300), &mut out);
        sent += 1;
    }
    assert!(!a.is_choked(node(2)));
    a.flush(&mut out);
    assert!(!a.has_room(node(2)));
    assert_eq!(deliver(1, &mut out, &mut b).len() as u64, sent);

    b.flush(&mut out);
    let mut acknowledgement = out.clone();
    assert_eq!(frames(&mut acknowledgement.clone()).len(), 1, "nothing else to send: one frame");
    assert_eq!(deliver(2, &mut acknowledgement, &mut a), []);
    assert_eq!(a.in_flight(), [(node(2), 0)]);
    assert!(a.has_room(node(2)));
    out.clear();
    b.flush(&mut out);
    a.flush(&mut out);
    assert_eq!(out, [], "acknowledgements are not acknowledged");
}

#[test]
fn a_peer_that_acknowledges_nothing_is_choked() {
    let (mut a, _) = pair();
    let mut out = Vec::new();
    for id in 0..40 {
        a.push(node(2), &envelope(id, 300), &mut out);
    }
    assert!(a.is_choked(node(2)));
}

#[test]
fn duplicates_are_ignored_and_later_frames_are_not() {
    let (mut a, mut b) = pair();
    let mut out = Vec::new();
    let mut sent = Vec::new();
    for id in 0..3 {
        a.push(node(2), &envelope(id, 10), &mut out);
        a.flush(&mut out);
        sent.push(out.clone());
        out.clear();
    }
    assert_eq!(deliver(1, &mut sent[0].clone(), &mut b), [0]);
    assert_eq!(deliver(1, &mut sent[0].clone(), &mut b), []);
    assert_eq!(deliver(1, &mut sent[2].clone(), &mut b), [2]);
    assert_eq!(deliver(1, &mut sent[1].clone(), &mut b), []);
}

#[test]
fn counting_starts_anew_with_every_incarnation() {
    let (mut a, mut b) = pair();
    let mut out = Vec::new();
    a.push(node(2), &envelope(1, 10), &mut out);
    a.flush(&mut out);
    deliver(1, &mut out, &mut b);
    let incarnation = a.incarnation(node(2));
    a.push(node(2), &envelope(2, 10), &mut out);
    assert!(a.down(node(2)));
    assert!(
        !a.is_up(node(2))
            && !a.has_room(node(2))
            && a.push(node(2), &envelope(3, 1), &mut out).is_none()
    );
    a.flush(&mut out);
    assert_eq!(out, [], "what was not sent is gone");
    a.up(node(2));
    b.up(node(1));
    assert_ne!(a.incarnation(node(2)), incarnation);
    a.push(node(2), &envelope(4, 10), &mut out);
    a.flush(&mut out);
    assert_eq!(deliver(1, &mut out, &mut b), [4]);
}

#[test]
fn corrupt_frame_is_discarded_and_downs_link() {
    let (mut a, mut b) = pair();
    let mut out = Vec::new();
    for id in 0..2 {
        a.push(node(2), &envelope(id, 10), &mut out);
        a.flush(&mut out);
    }
    let mut frames = frames(&mut out);
    let (_, good) = frames.pop().unwrap();
    let (_, frame) = frames.pop().unwrap();
    let mut corrupted = BytesMut::from(&frame[..]);
    let last = corrupted.len() - 1;
    corrupted[last] ^= 1;
    let mut envelopes = Vec::new();
    assert!(matches!(b.receive(node(1), corrupted.freeze(), &mut envelopes), Received::Bad(_)));
    assert!(!b.is_up(node(1)));
    assert_eq!(b.receive(node(1), good, &mut envelopes), Received::Nothing);
    assert!(envelopes.is_empty());
}

#[test]
fn ack_of_unsent_frame_is_rejected() {
    let (mut a, _) = pair();
    let class = Class::Data;
    let durable = Lsn(0);
    let header = Header {
        class,
        count: 0,
        layout: 1,
        seq: 0,
        acks: [0, 1],
        durable,
        is_proved: true,
        asks_for_proof: false,
        leader_preference: LeaderPreference::Willing,
    };
    let frame = frame::seal(&header, &mut BytesMut::zeroed(HEADER), &[]);
    assert!(matches!(a.receive(node(2), frame, &mut Vec::new()), Received::Bad(_)));
}

#[test]
fn frames_never_mix_layout_versions() {
    let (mut a, _) = pair();
    let mut out = Vec::new();
    a.push(node(2), &envelope(1, 10), &mut out);
    a.set_layout(2, &mut out);
    let outcome = Err(Error::invalid("no"));
    a.push(node(2), &Envelope::Forwarded { id: Ticket(2), outcome }, &mut out);
    a.flush(&mut out);
    let layout = |(_, frame): (Class, Bytes)| frame::open(frame).unwrap().0.layout;
    assert_eq!(frames(&mut out).into_iter().map(layout).collect::<Vec<u64>>(), [1, 2]);
}

#[test]
fn frames_carry_senders_durable_lsn() {
    let (mut a, mut b) = pair();
    let mut out = Vec::new();
    assert_eq!(b.durable(node(1)), Some(Lsn(0)));
    a.set_durable(Durability::Proved, Lsn(7));
    a.push(node(2), &envelope(1, 10), &mut out);
    a.flush(&mut out);
    deliver(1, &mut out, &mut b);
    assert_eq!(b.durable(node(1)), Some(Lsn(7)));
    b.down(node(1));
    assert_eq!(b.durable(node(1)), None, "the next process of the node may know less");
}

#[test]
fn proof_is_asked_for_once_and_told_without_an_envelope() {
    let (mut a, mut b) = pair();
    let mut out = Vec::new();
    a.set_durable(Durability::Synced, Lsn(7));
    a.push(node(2), &envelope(1, 10), &mut out);
    a.flush(&mut out);
    deliver(1, &mut out, &mut b);
    assert_eq!((b.unproved(node(1)), a.wanted_proof()), (Some(Lsn(7)), Lsn(0)));
    for _ in 0..2 {
        b.ask_for_proof(node(1));
        b.flush(&mut out);
    }
    assert_eq!(out.len(), 1);
    deliver(2, &mut out, &mut a);
    a.set_durable(Durability::Synced, Lsn(9));
    a.flush(&mut out);
    assert_eq!((out.len(), a.wanted_proof()), (0, Lsn(9)));
    a.set_durable(Durability::Proved, Lsn(9));
    a.flush(&mut out);
    deliver(1, &mut out, &mut b);
    assert!(b.has_proved(node(1), Lsn(9)) && a.wanted_proof() == Lsn(0));
    b.up(node(1));
    assert!(!b.has_proved(node(1), Lsn(7)), "the next process of the node may have lost it");
}
