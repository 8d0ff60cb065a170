//! Dialogues with streams.

mod payload;

use bytes::Bytes;

use crate::redis::find;
use crate::testing::Client;

const TOO_SMALL: &str =
    "-ERR The ID specified in XADD is equal or smaller than the target stream top item";
const INVALID_ID: &str = "-ERR Invalid stream ID specified as stream command argument";

/// A client whose stream `s` has the entries 1-0 to `len`-0 and a group `g` that has read none.
fn filled(len: u64) -> Client {
    let mut client = Client::default();
    client.now_ms = 1_700_000_000_000;
    client.run("XGROUP CREATE s g 0 MKSTREAM");
    for ms in 1..=len {
        client.run(&format!("XADD s {ms} f v"));
    }
    client
}

#[test]
fn ids_only_grow() {
    filled(0).check(&[
        ("XADD s 0-0 f v", "-ERR The ID specified in XADD must be greater than 0-0"),
        ("XADD s 0-* f v", "0-1"),
        ("XADD s * f v", "1700000000000-0"),
        ("XADD s * f v", "1700000000000-1"),
        ("XADD s 1700000000000-1 f v", TOO_SMALL),
        ("XADD s 999-* f v", TOO_SMALL),
        ("XADD s 2000000000000-18446744073709551615 f v", "2000000000000-18446744073709551615"),
        ("XADD s 2000000000000-* f v", TOO_SMALL),
        ("XADD s * f v", "2000000000001-0"),
        ("XADD s 3000-1-* f v", INVALID_ID),
        ("XADD s * f v g", "-ERR wrong number of arguments for 'xadd' command"),
        (
            "XSETID s 2000000000000",
            "-ERR The ID specified in XSETID is smaller than the target stream top item",
        ),
        ("XTRIM s MAXLEN 0", "5"),
        ("XADD s 2000000000001 f v", TOO_SMALL),
        ("XSETID s 18446744073709551615-18446744073709551615", "OK"),
        (
            "XADD s * f v",
            "-ERR The stream has exhausted the last possible ID, unable to add more items",
        ),
        ("XADD other NOMKSTREAM * f v", "nil"),
        ("XINFO STREAM other", "-ERR no such key"),
    ]);
}

#[test]
fn ranges_and_reads_select_by_id() {
    filled(4).check(&[
        ("XDEL s 2 2 9", "1"),
        ("XDEL s 1 x", INVALID_ID),
        ("XLEN s", "3"),
        ("XRANGE s (1 3", "[[3-0 [f v]]]"),
        ("XRANGE s 4 1", "[]"),
        ("XRANGE s - + COUNT 0", "nil"),
        ("XRANGE s - (0-0", "-ERR invalid end ID for the interval"),
        ("XRANGE s (- +", INVALID_ID),
        ("XREVRANGE s + - COUNT 2", "[[4-0 [f v]] [3-0 [f v]]]"),
        ("XREVRANGE s (3-0 - COUNT 9223372036854775807", "[[1-0 [f v]]]"),
        ("XREAD COUNT 1 STREAMS none s 0 1", "[[s [[3-0 [f v]]]]]"),
        ("XREAD STREAMS s $", "nil"),
        ("XREAD STREAMS s 18446744073709551615-18446744073709551615", "nil"),
        ("XREAD BLOCK -1 STREAMS s 0", "-ERR timeout is negative"),
    ]);
}

#[test]
fn approximate_trimming_removes_whole_blocks() {
    let mut client = filled(450);
    client.check(&[
        ("XTRIM s MAXLEN ~ 351", "0"),
        ("XTRIM s MAXLEN ~ 0 LIMIT 99", "0"),
        ("XTRIM s MAXLEN ~ 0 LIMIT 199", "100"),
        ("XTRIM s MINID ~ 300", "100"),
        ("XTRIM s MINID = 210", "9"),
        (
            "XTRIM s MAXLEN 1 LIMIT 1",
            "-ERR syntax error, LIMIT cannot be used without the special ~ option",
        ),
        ("XTRIM s MAXLEN ~ 145", "91"),
        ("XTRIM s MAXLEN ~ 0", "150"),
    ]);
    for _ in 0..20 {
        client.run(&format!("XADD s MAXLEN ~ 3 * f {}", "v".repeat(5000)));
    }
    assert_eq!(client.run("XLEN s"), "3", "a large entry is a block of its own");
}

#[test]
fn entries_stay_pending_until_they_are_acknowledged() {
    let mut client = filled(4);
    client.check(&[
        ("XREADGROUP GROUP g bob COUNT 2 STREAMS s >", "[[s [[1-0 [f v]] [2-0 [f v]]]]]"),
        ("XREADGROUP GROUP g al COUNT 1 STREAMS s >", "[[s [[3-0 [f v]]]]]"),
        (
            "XREADGROUP GROUP g al STREAMS s none > >",
            "-NOGROUP No such key 'none' or consumer group 'g' in XREADGROUP with GROUP option",
        ),
        ("XREADGROUP GROUP g al NOACK STREAMS s >", "[[s [[4-0 [f v]]]]]"),
        ("XREADGROUP GROUP g al STREAMS s >", "nil"),
        ("XPENDING s g", "[3 1-0 3-0 [[al 1] [bob 2]]]"),
        ("XDEL s 1", "1"),
    ]);
    client.now_ms += 50;
    client.check(&[
        ("XREADGROUP GROUP g bob STREAMS s 0", "[[s [[1-0 nil] [2-0 [f v]]]]]"),
        ("XPENDING s g - + 9 bob", "[[1-0 bob 50 1] [2-0 bob 0 2]]"),
        ("XPENDING s g IDLE 50 (1 + 9", "[[3-0 al 50 1]]"),
        (
            "XINFO CONSUMERS s g",
            "[[name al pending 1 idle 50 inactive 50] [name bob pending 2 idle 0 inactive 50]]",
        ),
        ("XACK s g 1 1 4", "1"),
        ("XGROUP SETID s g 0", "OK"),
        ("XREADGROUP GROUP g al COUNT 1 STREAMS s >", "[[s [[2-0 [f v]]]]]"),
        ("XPENDING s g", "[2 2-0 3-0 [[al 2]]]"),
        ("XGROUP DELCONSUMER s g al", "2"),
        ("XPENDING s g", "[0 nil nil nil]"),
    ]);
}

#[test]
fn claims_move_idle_entries_and_drop_deleted_ones() {
    let mut client = filled(30);
    client.run("XREADGROUP GROUP g al COUNT 20 STREAMS s >");
    client.now_ms += 50;
    client.check(&[
        ("XAUTOCLAIM s g bob 51 - COUNT 1", "[11-0 [] []]"),
        ("XCLAIM s g bob 50 1 1 21", "[[1-0 [f v]]]"),
        ("XCLAIM s g bob 0 21 99 FORCE JUSTID IDLE 7 RETRYCOUNT 5 LASTID 21", "[21-0]"),
        ("XCLAIM s g bob 0 1 IDLE", "-ERR Unrecognized XCLAIM option 'IDLE'"),
        ("XDEL s 2", "1"),
        ("XAUTOCLAIM s g bob 50 - COUNT 2 JUSTID", "[4-0 [3-0] [2-0]]"),
        ("XAUTOCLAIM s g bob 50 (19 COUNT 576460752303423487", "[0-0 [[20-0 [f v]]] []]"),
        ("XPENDING s g - + 9 bob", "[[1-0 bob 0 2] [3-0 bob 0 1] [20-0 bob 0 2] [21-0 bob 7 5]]"),
        ("XGROUP DELCONSUMER s g bob", "4"),
        ("XPENDING s g", "[16 4-0 19-0 [[al 16]]]"),
        ("XREADGROUP GROUP g al COUNT 1 STREAMS s >", "[[s [[22-0 [f v]]]]]"),
    ]);
}

#[test]
fn lag_is_unknown_while_a_deletion_lies_ahead() {
    let mut client = filled(5);
    for (command, progress) in [
        ("XLEN s", "0-0 entries-read nil lag 5"),
        ("XREADGROUP GROUP g c COUNT 1 STREAMS s >", "1-0 entries-read 1 lag 4"),
        ("XDEL s 3", "1-0 entries-read 1 lag nil"),
        ("XREADGROUP GROUP g c COUNT 2 STREAMS s >", "4-0 entries-read nil lag nil"),
        ("XREADGROUP GROUP g c STREAMS s >", "5-0 entries-read 5 lag 0"),
        ("XADD s MAXLEN 2 6 f v", "5-0 entries-read 5 lag 1"),
        ("XGROUP SETID s g 0", "0-0 entries-read nil lag 2"),
    ] {
        client.run(command);
        let groups = client.run("XINFO GROUPS s");
        assert!(groups.ends_with(&format!("{progress}]]")), "{command}: {groups}");
    }
}

#[test]
fn the_full_description_lists_groups_and_consumers() {
    let mut client = filled(2);
    client.run("XREADGROUP GROUP g c STREAMS s >");
    assert_eq!(
        client.run("XINFO STREAM s FULL COUNT 1"),
        "[length 2 radix-tree-keys 1 radix-tree-nodes 2 last-generated-id 2-0 \
         max-deleted-entry-id 0-0 entries-added 2 recorded-first-entry-id 1-0 \
         entries [[1-0 [f v]]] groups [[name g last-delivered-id 2-0 entries-read 2 lag 0 \
         pel-count 2 pending [[1-0 c 1700000000000 1]] \
         consumers [[name c seen-time 1700000000000 active-time 1700000000000 pel-count 2 \
         pending [[1-0 1700000000000 1]]]]]]]"
    );
}

#[test]
fn groups_are_independent_and_leave_nothing_behind() {
    let mut client = filled(3);
    let records = client.store.records().count();
    let long = "n".repeat(200);
    // Numbers from 128 on take two bytes.
    for group in 0..150 {
        client.run(&format!("XGROUP CREATE s {long}{group} 0"));
        client.run(&format!("XREADGROUP GROUP {long}{group} {long} STREAMS s >"));
    }
    for group in 0..150 {
        let pending = client.run(&format!("XPENDING s {long}{group}"));
        assert_eq!(pending, format!("[3 1-0 3-0 [[{long} 3]]]"));
        assert_eq!(client.run(&format!("XGROUP DESTROY s {long}{group}")), "1");
    }
    assert_eq!(client.store.records().count(), records);
}

#[test]
fn one_pending_entry_of_many_takes_few_reads() {
    let mut client = filled(5000);
    client.run("XREADGROUP GROUP g c COUNT 4999 STREAMS s >");
    for command in [
        "XACK s g 2500",
        "XCLAIM s g d 0 1234",
        "XPENDING s g",
        "XINFO GROUPS s",
        "XREADGROUP GROUP g d STREAMS s >",
        "XREADGROUP GROUP g c COUNT 1 STREAMS s 3000",
        "XDEL s 77",
    ] {
        client.store.reads = 0;
        assert!(!client.run(command).starts_with('-'), "{command}");
        assert!(client.store.reads < 28, "{command}: {} reads", client.store.reads);
    }
}

#[test]
fn summary_of_many_consumers_reads_pages_instead_of_each_of_them() {
    let mut client = filled(3000);
    for consumer in 0..3000 {
        client.run(&format!("XREADGROUP GROUP g c{consumer} COUNT 1 STREAMS s >"));
    }
    client.store.reads = 0;
    assert!(client.run("XPENDING s g").starts_with("[3000 1-0 3000-0 [[c0 1] "));
    assert!(client.store.reads < 1000, "{} reads", client.store.reads);
}

#[test]
fn commands_that_change_nothing_write_nothing() {
    let mut client = filled(1);
    client.run("XREADGROUP GROUP g c STREAMS s >");
    client.gathers = true;
    let empty = client.overlay.weight();
    for command in [
        "XREADGROUP GROUP g c BLOCK 0 STREAMS s >",
        "XAUTOCLAIM s g c 10 -",
        "XACK s g 2",
        "XDEL s 2",
        "XTRIM s MAXLEN 1",
        "XGROUP CREATECONSUMER s g c",
    ] {
        assert!(!client.run(command).starts_with('-'), "{command}");
        assert_eq!(client.overlay.weight(), empty, "{command}");
    }
}

#[test]
fn poll_without_entries_shows_that_a_consumer_lives() {
    for (has_new_formats, format, inactive) in [(true, 5, [9000, -1]), (false, 1, [0, 0])] {
        let mut client = Client::paging(crate::PageSizes::DEFAULT);
        client.runtime.has_new_formats = has_new_formats;
        client.now_ms = 1_800_000_000_000;
        client.run("XADD s 1 f v");
        client.run("XGROUP CREATE s g 0");
        client.run("XREADGROUP GROUP g busy STREAMS s >");
        client.now_ms += 9000;
        client.run("XREADGROUP GROUP g busy BLOCK 100 STREAMS s >");
        client.run("XAUTOCLAIM s g new 99999 -");
        let [busy, new] = inactive;
        let expected = format!(
            "[[name busy pending 1 idle 0 inactive {busy}] [name new pending 0 idle 0 inactive {new}]]"
        );
        assert_eq!(client.run("XINFO CONSUMERS s g"), expected);
        let stream = client.store.records().find(|record| record.key == "s").unwrap();
        assert_eq!(stream.value.as_ref().unwrap()[0], format);
    }
}

#[test]
fn consumers_of_all_formats_are_read() {
    for (stored, active_ms) in
        [(&b"\x02\x09"[..], Some(9)), (b"\x02\x09\x07", Some(7)), (b"\x02\x09\0", None)]
    {
        let consumer = super::groups::Consumer::decode("c".into(), stored.into()).unwrap();
        assert_eq!((consumer.number, consumer.seen_ms, consumer.active_ms), (2, 9, active_ms));
    }
}

#[test]
fn group_that_has_read_everything_has_no_lag() {
    for removal in ["XTRIM s MAXLEN 1", "XDEL s 2"] {
        let mut client = Client::paging(crate::PageSizes::DEFAULT);
        client.run("XGROUP CREATE s g 0 MKSTREAM");
        for command in [
            "XADD s 1 f v",
            "XREADGROUP GROUP g c STREAMS s >",
            "XADD s 2 f v",
            "XADD s 3 f v",
            removal,
            "XREADGROUP GROUP g c STREAMS s >",
        ] {
            client.run(command);
        }
        let groups = client.run("XINFO GROUPS s");
        assert!(groups.ends_with("entries-read 3 lag 0]]"), "{removal}: {groups}");
    }
}

#[test]
fn keys_parse_despite_names_matching_keywords() {
    for line in [
        "XREAD COUNT 1 STREAMS streams k 0 0",
        "XREADGROUP GROUP streams streams STREAMS streams k > >",
        "XREADGROUP COUNT 1 GROUP streams streams STREAMS streams k > >",
        "XREADGROUP NOACK GROUP group streams STREAMS streams k > >",
    ] {
        let args: Vec<_> = line.split(' ').map(Bytes::from).collect();
        let command = find(&args).unwrap().command(args, 100).unwrap();
        let keys: Vec<_> = command.keys.iter().map(|(key, _)| key).collect();
        assert_eq!(keys, ["streams", "k"], "{line}");
    }
}
