//! The state of idempotent producers in DUMP payloads.

use bytes::Bytes;
use kvorum_core::Frame;
use kvorum_rdb::{Element, IdmpLimits, Kind, StreamId, decode_value, encode_value};

use crate::PageSizes;
use crate::testing::{Client, text};

const NOW_MS: u64 = 4_000_000_000_000;

/// Dumped by Redis 8.8.0 after `XCFGSET s IDMP-DURATION 500 IDMP-MAXSIZE 2`, `XADD` with
/// `IDMP p b`, `IDMP p a` and `IDMP q 7`, and the delivery of the first entry to group `g`.
const FROM_REDIS: &[u8] = b"\
    \x1b\x01\x10\x00\x00\x03\xa3\x52\x94\x40\x00\x00\x00\x00\x00\x00\x00\x00\x01\xc3\x29\x33\x11\
    \x33\x00\x00\x00\x14\x00\x03\x01\x00\x01\x01\x01\x81\x66\x02\x00\x01\x02\x20\x0a\x05\x00\x01\
    \x81\x76\x02\x04\x60\x0a\x20\x15\xc0\x0a\x00\x02\x60\x0a\x01\x01\xff\x03\x81\x00\x00\x03\xa3\
    \x52\x94\x40\x00\x03\x81\x00\x00\x03\xa3\x52\x94\x40\x00\x01\x00\x00\x03\x01\x01\x67\x81\x00\
    \x00\x03\xa3\x52\x94\x40\x00\x01\x01\x01\x00\x00\x03\xa3\x52\x94\x40\x00\x00\x00\x00\x00\x00\
    \x00\x00\x01\x27\x77\x21\xcf\xa2\x01\x00\x00\x01\x01\x01\x63\x27\x77\x21\xcf\xa2\x01\x00\x00\
    \x27\x77\x21\xcf\xa2\x01\x00\x00\x01\x00\x00\x03\xa3\x52\x94\x40\x00\x00\x00\x00\x00\x00\x00\
    \x00\x01\x00\x41\xf4\x02\x02\x01\x70\x02\x01\x62\x81\x00\x00\x03\xa3\x52\x94\x40\x00\x01\x01\
    \x61\x81\x00\x00\x03\xa3\x52\x94\x40\x00\x02\x01\x71\x01\xc0\x07\x81\x00\x00\x03\xa3\x52\x94\
    \x40\x00\x03\x03\x00\x0e\x00\x51\xdb\x6e\xc1\xf9\x19\x46\x7a";

fn upgraded() -> Client {
    let mut client = Client::paging(PageSizes::DEFAULT);
    client.now_ms = NOW_MS;
    client
}

fn dump(client: &mut Client) -> Bytes {
    let Frame::Bulk(payload) = client.call(["DUMP", "s"]) else { panic!("no payload") };
    payload
}

fn restore(client: &mut Client, payload: &[u8]) -> String {
    let words: [&[u8]; 5] = [b"RESTORE", b"s", b"0", payload, b"REPLACE"];
    text(&client.call(words))
}

/// Replaces the stream with its own payload, and returns the RDB type and version.
fn round_trip(client: &mut Client) -> (u8, u8) {
    let payload = dump(client);
    assert_eq!(restore(client, &payload), "OK");
    assert_eq!(dump(client), payload);
    (payload[0], payload[payload.len() - 10])
}

/// The payload of an empty stream with this state.
fn crafted(state: &[Element]) -> Bytes {
    let zero = StreamId::default();
    let mut elements =
        vec![Element::Counters { last_id: zero, entries_added: 0, max_deleted_id: zero }];
    elements.extend_from_slice(state);
    encode_value(&Kind::Stream, &elements, &mut |_| true).unwrap()
}

fn limits(seconds: u64, messages: u64) -> Element {
    Element::IdmpLimits(IdmpLimits { seconds, messages })
}

fn message(producer: &'static str, name: &'static str, seq: u64) -> Element {
    let id = StreamId { ms: NOW_MS, seq };
    Element::IdmpMessage { producer: producer.into(), message: name.into(), id }
}

#[test]
fn a_payload_of_redis_keeps_its_messages_and_limits() {
    let mut client = upgraded();
    assert_eq!(restore(&mut client, FROM_REDIS), "OK");
    let decode = |payload: &[u8]| decode_value(payload, 1 << 20, &mut |_| true).unwrap();
    assert_eq!(decode(&dump(&mut client)), decode(FROM_REDIS));
    client.now_ms += 400_000;
    client.check(&[
        ("XADD s IDMP p b * f v", "4000000000000-1"),
        ("XADD s IDMP q 7 * f v", "4000000000000-3"),
        ("XADD s IDMP p c * f v", "4000000400000-0"),
        ("XADD s IDMP p a * f v", "4000000000000-2"),
        ("XADD s IDMP p b * f v", "4000000400000-1"),
    ]);
}

#[test]
fn a_stream_is_dumped_in_the_oldest_format_that_holds_it() {
    let mut client = upgraded();
    client.run("XADD s IDMPAUTO p * f v");
    client.run("XGROUP CREATE s g 0");
    client.run("XREADGROUP GROUP g c STREAMS s >");
    assert_eq!(round_trip(&mut client), (26, 13));
    assert_eq!(client.run("XADD s IDMPAUTO p * f v"), "4000000000000-0");

    client.now_ms += 101_000;
    client.run("XADD s * f v");
    assert_eq!(round_trip(&mut client), (19, 10), "the message is outdated");
    client.run("XCFGSET s IDMP-MAXSIZE 5");
    assert_eq!(round_trip(&mut client), (26, 13));

    let id = client.run("XADD s IDMP p a * f v");
    client.run("XNACK s g FAIL IDS 1 4000000000000-0");
    assert_eq!(round_trip(&mut client), (27, 14));
    assert_eq!(client.run("XADD s IDMP p a * f v"), id);
}

#[test]
fn invalid_state_is_refused() {
    let mut client = upgraded();
    for state in [
        vec![limits(0, 1)],
        vec![limits(u64::MAX, 1)],
        vec![limits(1, 0)],
        vec![limits(1, 10_001)],
        vec![message("", "a", 1)],
        vec![message("p", "", 1)],
        vec![message("p", "a", 1), message("p", "a", 2)],
    ] {
        assert_eq!(restore(&mut client, &crafted(&state)), "-ERR Bad data format", "{state:?}");
        assert_eq!(client.run("EXISTS s"), "0");
    }
}

#[test]
fn messages_beyond_the_limit_are_evicted() {
    let mut client = upgraded();
    let payload = crafted(&[limits(9, 1), message("p", "a", 1), message("p", "b", 2)]);
    assert_eq!(restore(&mut client, &payload), "OK");
    assert_eq!(dump(&mut client), crafted(&[limits(9, 1), message("p", "b", 2)]));
}

#[test]
fn xinfo_shows_idempotency_state_while_there_is_any() {
    let mut client = Client::paging(PageSizes::DEFAULT);
    client.now_ms = NOW_MS;
    client.run("xadd s IDMP p m * a 1");
    assert!(client.run("xinfo stream s").contains("idmp-maxsize 100 iids-tracked 1"));
    client.now_ms += 200_000;
    assert!(!client.run("xinfo stream s").contains("idmp"));
    client.run("xcfgset s IDMP-MAXSIZE 2");
    assert!(client.run("xinfo stream s").contains("idmp-maxsize 2 iids-tracked 0"));
}
