//! Paged layouts answer like the plain ones, and log little.

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_core::history::decode_record;
use kvorum_core::{
    BatchOpKind, Error, EventKind, KeyEvent, KeyspaceId, Output, RequestMemory, Step, Txn,
    ValueType,
};
use proptest::prelude::{Strategy, any, prop, proptest};
use proptest::test_runner::Config;

use super::{assert_no_leak, collect_garbage, fill, pages};
use crate::testing::Client;
use crate::{PageSizes, Rewind, ValueCache, is_retained, pages_of_collection};

const STRINGS: &[&str] = &[
    "SET k $w",
    "SET k $n",
    "APPEND k $w",
    "APPEND k $n",
    "SETRANGE k $n $w",
    "SETBIT k $n0 1",
    "SETBIT k $n0 0",
    "BITFIELD k SET u13 $n $n INCRBY i7 $n1 3 GET u9 $n9",
    "PEXPIRE k 9$n",
    "PERSIST k",
    "INCR k",
    "GETDEL k",
    "GETSET k $w",
    "BITOP NOT k k",
    "RENAME k {k}2",
    "RENAME {k}2 k",
    "COPY k other REPLACE",
    "COPY other k REPLACE",
];
const STRING_READS: &[&str] = &[
    "GET k",
    "STRLEN k",
    "GETRANGE k $n -$n",
    "GETRANGE k -$n $n",
    "GETBIT k $n1",
    "BITCOUNT k",
    "BITCOUNT k -$n0 -$n BIT",
    "BITPOS k 0 $n",
    "BITPOS k 1 $n -$n BIT",
    "TYPE k",
    "PTTL k",
    "BITFIELD_RO k GET u8 $n GET i5 $n3",
    "OBJECT ENCODING k",
    "SCAN 0 TYPE string",
];
const SORTED_SETS: &[&str] = &[
    "ZADD k $n $w $n $w $n $n $n $n $n $n $n $n",
    "ZADD k $n $n $n $n $n $n",
    "ZINCRBY k $n $n",
    "ZREM k $n $n",
    "ZPOPMIN k",
    "ZPOPMAX k 7",
    "ZREMRANGEBYSCORE k $n $n",
    "ZREMRANGEBYRANK k $n -$n",
    "ZRANK k $n",
    "ZMSCORE k $n $n $n $n",
    "ZCARD k",
    "ZUNION 2 k other WITHSCORES",
    "ZINTER 2 k other WITHSCORES",
    "ZDIFF 2 other k",
    "ZDIFF 2 k other",
    "ZRANGE k 0 -1 WITHSCORES",
    "COPY k other REPLACE",
    "RENAME other k",
];
const STREAMS: &[&str] = &[
    "XADD k * f $w",
    "XADD k * f $n",
    "XADD k * f $n",
    "XADD k * f $n",
    "XADD k MAXLEN $n * f v",
    "XTRIM k MAXLEN $n",
    "XGROUP CREATE k g 0",
    "XREADGROUP GROUP g c$n STREAMS k >",
    "XACK k g 0-$n",
    "XDEL k 0-$n",
    "XGROUP DESTROY k g",
    "XPENDING k g",
    "XRANGE k - +",
];

/// Command lines from patterns, each with whether it begins a new entry.
fn lines(patterns: Vec<&'static str>) -> impl Strategy<Value = Vec<(String, bool)>> {
    let line =
        (prop::sample::select(patterns), prop::collection::vec(0..70_usize, 12), any::<bool>());
    let line = line.prop_map(|(pattern, numbers, ends)| {
        let mut line = pattern.to_owned();
        for number in numbers {
            line = line.replacen("$n", &number.to_string(), 1);
            line = line.replacen("$w", &"abcdefg".repeat(10)[number / 10..=number], 1);
        }
        (line, ends)
    });
    prop::collection::vec(line, 1..300)
}

fn compare(lines: &[(String, bool)]) {
    let mut plain = Client::default();
    let mut tiny = Client::paging(PageSizes::TINY);
    for (number, (line, ends)) in lines.iter().enumerate() {
        plain.gathers = !ends;
        tiny.gathers = !ends;
        tiny.runtime.is_under_pressure = number % 13 == 0;
        if number % 7 == 0 {
            tiny.store.evict();
        }
        assert_eq!(tiny.run(line), plain.run(line), "{line}");
    }
    tiny.run("DEL other");
    tiny.run("DEL {k}2");
    assert_no_leak(&mut tiny, "k");
}

/// The values of the puts, as a watcher gets them in one response.
fn recall(client: &mut Client, events: &[KeyEvent]) -> Result<Vec<Bytes>, Error> {
    recall_cached(client, events, &mut ValueCache::default()).map(|(values, _)| values)
}

/// The same for a later response, and the number of reads that it takes.
fn recall_cached(
    client: &mut Client,
    events: &[KeyEvent],
    cache: &mut ValueCache,
) -> Result<(Vec<Bytes>, usize), Error> {
    let mut reads = 0;
    let mut values = Vec::new();
    let mut strings: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for event in events {
        let EventKind::Put { header, value } = &event.kind else { continue };
        if header.value_type == ValueType::PAGED_STRING {
            strings.entry((&event.key, pages_of_collection(value))).or_default().push(values.len());
        }
        values.push(value.clone());
    }
    for ((key, _), places) in strings {
        let metadata = places.iter().map(|&at| values[at].clone()).collect();
        let mut rewind = Rewind::new(KeyspaceId::DEFAULT, key, metadata, cache)?;
        while let Some((action, _)) = rewind.next_read() {
            reads += 1;
            let answer = client.transact(Txn::always(Step::new(key.clone(), action)));
            rewind.advance(answer.map(|mut answer| {
                let Output::Value(output) = answer.steps.remove(0).output else { panic!() };
                output
            }))?;
        }
        for (at, value) in places.into_iter().zip(rewind.into_values(cache)) {
            values[at] = value;
        }
    }
    Ok((values, reads))
}

proptest! {
    #![proptest_config(Config { cases: 48, failure_persistence: None, ..Config::default() })]

    #[test]
    fn paged_string_answers_like_plain_one(lines in lines([STRINGS, STRING_READS].concat())) {
        compare(&lines);
    }

    #[test]
    fn sorted_set_answers_alike_in_tiny_pages(lines in lines(SORTED_SETS.to_vec())) {
        compare(&lines);
    }

    #[test]
    fn stream_answers_alike_in_tiny_pages(lines in lines(STREAMS.to_vec())) {
        compare(&lines);
    }

    #[test]
    fn every_past_value_is_recalled(lines in lines(STRINGS.to_vec()), response in 1..40_usize) {
        let mut clients = [PageSizes::DEFAULT, PageSizes::TINY].map(Client::paging);
        let [plain, tiny] = clients.each_mut().map(|client| {
            client.events = Some(Vec::new());
            for (line, ends) in &lines {
                client.gathers = !ends;
                client.run(line);
            }
            client.apply();
            let events = client.events.take().unwrap();
            let cache = &mut ValueCache::default();
            events.chunks(response).flat_map(|events| recall_cached(client, events, cache).unwrap().0).collect::<Vec<_>>()
        });
        assert_eq!(tiny, plain);
    }
}

#[test]
fn replaced_string_is_recalled_from_history_or_keeps_its_pages() {
    let mut client = Client::paging(PageSizes::TINY);
    client.events = Some(Vec::new());
    let value = "0123456789".repeat(5);
    let is_kept = |client: &Client| client.store.records().any(|record| is_retained(record, 0));
    client.check(&[(&format!("SET k {value}"), "OK"), (&format!("SET k {value}{value}"), "OK")]);
    assert!(!is_kept(&client));
    client.check(&[("APPEND k x", "101"), ("DEL k", "1")]);
    assert!(is_kept(&client));

    let events = client.events.take().unwrap();
    collect_garbage(&mut client);
    assert_eq!(pages(&client), Vec::<Bytes>::new());
    assert_eq!(recall(&mut client, &events[..1]), Ok(vec![value.into()]));
    assert_eq!(recall(&mut client, &events[2..3]), Err(Error::Compacted));
}

#[test]
fn value_is_recalled_after_thousands_of_changes() {
    let mut client = Client::paging(PageSizes::TINY);
    client.events = Some(Vec::new());
    client.check(&[("SETRANGE k 21 0", "22")]);
    for number in 0..5000 {
        client.check(&[(&format!("SETRANGE k 18 {number:04}"), "22")]);
    }
    let events = client.events.take().unwrap();
    let recalled = recall(&mut client, &events[1..4]).unwrap();
    assert!(recalled.iter().map(|one| &one[18..]).eq([b"0000", b"0001", b"0002"]));

    // While the changes go on, only the first response reads all that its watcher is behind.
    client.events = Some(Vec::new());
    let cache = &mut ValueCache::default();
    for number in 0..20 {
        client.check(&[(&format!("SETRANGE k 0 {number:022}"), "22")]);
        let (values, reads) =
            recall_cached(&mut client, &events[number + 1..][..1], cache).unwrap();
        assert_eq!(&values[0][18..], format!("{number:04}").as_bytes());
        assert_eq!(reads, if number == 0 { 6 } else { 1 });
    }
}

#[test]
fn lagging_watcher_reads_only_the_changes_of_its_events() {
    let mut client = Client::paging(PageSizes::DEFAULT);
    client.check(&[("SETRANGE k 2999999 x", "3000000")]);
    client.events = Some(Vec::new());
    let mut expected = vec![0; 3_000_000];
    expected[2_999_999] = b'x';
    // Overwrites alternate with appends, and one of each is too long to be replayed.
    let change = |number: usize, len: usize| {
        let bytes = format!("{number:02}").repeat(if number / 2 == 5 { 600_000 } else { 100_000 });
        ([number * 1000, len][number % 2], bytes)
    };
    let mut len = expected.len();
    for number in 0..40 {
        let (offset, bytes) = change(number, len);
        len = client.run(&format!("SETRANGE k {offset} {bytes}")).parse().unwrap();
    }
    let events = client.events.take().unwrap();
    let budget = RequestMemory::new(8 << 20);
    let cache = &mut ValueCache::new(&budget);
    for (number, event) in events.chunks(1).enumerate() {
        let (offset, bytes) = change(number, expected.len());
        expected.splice(offset..expected.len().min(offset + bytes.len()), bytes.into_bytes());
        let (values, reads) = recall_cached(&mut client, event, cache).unwrap();
        assert!(values[0] == expected, "{number}");
        assert_eq!(reads > 1, [0, 10, 11].contains(&number), "{number}");
    }
    assert!(budget.used() > 5 << 20);
}

#[test]
fn replaced_bytes_are_not_stored_without_history() {
    let mut client = Client::paging(PageSizes::TINY);
    client.check(&[("SET k a-secret-that-needs-pages", "OK"), ("SETRANGE k 2 XXXXXX", "25")]);
    assert!(!client.store.records().any(|record| record.keyspace.holds_history()));
}

#[test]
fn no_command_grows_string_past_limit() {
    let mut client = Client::paging(PageSizes::DEFAULT);
    client.runtime.memory = RequestMemory::with_max_value(1 << 30, 100_000);
    client.check(&[("SETRANGE k 99999 x", "100000")]);
    for line in
        ["APPEND k x", "SETRANGE k 99999 xy", "SETBIT k 800000 1", "BITFIELD k SET u8 799993 1"]
    {
        assert!(client.run(line).starts_with("-ERR string exceeds maximum"), "{line}");
    }
    assert_eq!(pages(&client).len(), 1, "unwritten ranges take no space");
    client.runtime.memory = RequestMemory::with_max_value(1 << 30, 1000);
    client.check(&[("SETBIT k 7 1", "0"), ("EXPIRE k 100", "1"), ("RENAME k other", "OK")]);
}

#[test]
fn part_of_string_reads_and_logs_little() {
    let mut client = Client::paging(PageSizes::DEFAULT);
    client.call([&b"SET"[..], b"k", &vec![b'v'; 1_000_000]]);
    client.gathers = true;
    for line in [
        "SETBIT k 4000000 1",
        "APPEND k tail",
        "EXPIRE k 100",
        "GETRANGE k 500000 500010",
        "STRLEN k",
        "BITFIELD k SET u8 0 1 SET u8 7000000 1",
    ] {
        client.store.reads = 0;
        assert!(!client.run(line).starts_with('-'), "{line}");
        let reads = client.store.reads;
        let written = client.apply();
        assert!(reads <= 12 && written <= 700, "{line}: {reads} reads, {written} bytes");
    }
}

#[test]
fn bit_that_is_set_already_logs_nothing() {
    let mut client = Client::paging(PageSizes::DEFAULT);
    client.call([&b"SET"[..], b"k", &vec![0xff; 100_000]]);
    client.gathers = true;
    client.check(&[("SETBIT k 9 1", "1")]);
    assert_eq!(client.apply(), 0);
}

#[test]
fn trim_reads_and_logs_only_its_borders() {
    let mut client = Client::paging(PageSizes::DEFAULT);
    fill(&mut client, "RPUSH l", 100_000, |n| format!("{n:0200}"));
    client.gathers = true;
    client.store.reads = 0;
    client.check(&[("LTRIM l 50000 50009", "OK")]);
    let reads = client.store.reads;
    let written = client.apply();
    assert!(reads <= 30 && written <= 30 << 10, "{reads} reads, {written} bytes");
    assert_no_leak(&mut client, "l");
    client.check(&[("LLEN l", "10"), ("LINDEX l 0", &format!("{:0200}", 50_000))]);
}

#[test]
fn trim_of_stream_reads_and_logs_only_its_border() {
    let mut client = Client::paging(PageSizes::DEFAULT);
    client.gathers = true;
    for id in 1..=20_000 {
        client.run(&format!("XADD s {id} f {id:0200}"));
        if id % 1000 == 0 {
            client.apply();
        }
    }
    client.store.reads = 0;
    client.check(&[("XTRIM s MAXLEN 10", "19990")]);
    let reads = client.store.reads;
    let written = client.apply();
    assert!(reads <= 30 && written <= 30 << 10, "{reads} reads, {written} bytes");
}

#[test]
fn removing_most_of_sorted_set_keeps_rest_and_expiry() {
    let mut client = Client::paging(PageSizes::DEFAULT);
    client.now_ms = 1_800_000_000_000;
    fill(&mut client, "ZADD z", 20_000, |n| format!("{n} member:{n}"));
    client.check(&[("EXPIRE z 100", "1")]);
    client.gathers = true;
    client.check(&[("ZREMRANGEBYRANK z 1 -2", "19998")]);
    assert!(client.apply() < 1000);
    client.check(&[("ZRANGE z 0 -1", "[member:0 member:19999]"), ("TTL z", "100")]);
    assert_no_leak(&mut client, "z");
}

#[test]
fn records_of_format_2_match_fixture() {
    let mut client = Client::paging(PageSizes { string_page: 32, ..PageSizes::TINY });
    client.events = Some(Vec::new());
    client.run("SET {k}s 0123456789abcdefghijklmnopqrstuvwxyz");
    client.run("SETRANGE {k}s 10 X");
    client.run("HSET {k}h first 0123456789 second 0123456789");
    client.run("HSET {k}h third 012345678901234567890123456789012345");
    client.run(&format!("RPUSH {{k}}l {}", "element ".repeat(30)));
    client.run("LTRIM {k}l -2 -1");
    let (history, records): (Vec<_>, Vec<_>) =
        client.store.records().partition(|it| it.keyspace.holds_history());
    let lines = records.iter().map(|it| {
        let value = it.value.as_deref().unwrap_or_default().escape_ascii();
        format!("{} {} {value}\n", it.value_type.0, it.key.escape_ascii())
    });
    let mut lines: Vec<_> = lines.collect();
    // An undo record exists only within the record of its entry.
    for batch in history.iter().filter_map(|it| decode_record(it.value.as_ref()?)) {
        for op in batch.ops().filter(|op| op.keyspace.holds_history()) {
            if let BatchOpKind::Put { key, header, value } = op.kind {
                let key = key.escape_ascii();
                lines.push(format!("{} {key} {}\n", header.value_type.0, value.escape_ascii()));
            }
        }
    }
    let text = lines.concat();
    assert_eq!(text, include_str!("format-2.txt"), "\n{text}");
}

#[test]
fn purge_of_a_long_field_fits_a_small_entry_and_frees_its_pages() {
    let long = "x".repeat(1 << 20);
    for (field, value) in [("f", long.as_str()), (long.as_str(), "v")] {
        let mut client = Client::paging(PageSizes::within(256));
        client.now_ms = 1_800_000_000_000;
        client.run("hset h small v");
        assert_eq!(client.run(&format!("hsetex h PX 10 FIELDS 1 {field} {value}")), "1");
        client.now_ms += 1000;
        client.store.max_commit = 128 << 10;
        client.gathers = true;
        client.check(&[("hexpire h 100 FIELDS 1 small", "[1]")]);
        assert!(client.apply() < 4 << 10);
        collect_garbage(&mut client);
        assert!(pages(&client).len() < 8, "only the timer and the index are left");
        client.check(&[("hlen h", "1"), ("hstrlen h small", "1")]);
    }
}
