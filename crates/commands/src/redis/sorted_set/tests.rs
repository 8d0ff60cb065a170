//! Replies of the sorted set commands, and a model of ranks and ranges.

use std::collections::BTreeMap;

use kvorum_core::Frame;
use proptest::prelude::*;

use crate::testing::Client;

const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";
const SYNTAX: &str = "-ERR syntax error";

#[test]
fn zadd_follows_its_conditions() {
    Client::default().check(&[
        ("ZADD z XX 1 a", "0"),
        ("EXISTS z", "0"),
        ("ZADD z 1 a 2 b 3 a", "2"),
        ("ZADD z NX CH 9 a 4 c", "1"),
        ("ZADD z GT CH 1 a 5 b 4 c", "1"),
        ("ZADD z LT INCR 1 a", "nil"),
        ("ZINCRBY z 0.5 a", "3.5"),
        ("ZADD z INCR inf c", "inf"),
        ("ZINCRBY z -inf c", "-ERR resulting score is not a number (NaN)"),
        ("ZADD z 1 d nan e", "-ERR value is not a valid float"),
        ("ZADD z 1 d 2", SYNTAX),
        ("ZADD z NX XX 1 d", "-ERR XX and NX options at the same time are not compatible"),
        ("ZADD z INCR 1 a 1 b", "-ERR INCR option supports a single increment-element pair"),
        ("ZADD z 0 x -0 y", "2"),
        ("ZRANGE z 0 -1 WITHSCORES", "[x 0 y 0 a 3.5 b 5 c inf]"),
        ("ZCOUNT z -0 -0", "2"),
        ("ZMSCORE z b d", "[5 nil]"),
        ("ZSCAN z 0 MATCH [ax]", "[0 [x 0 a 3.5]]"),
        ("ZREM z a b c d x y", "5"),
        ("EXISTS z", "0"),
    ]);
}

#[test]
fn ranges_select_by_rank_score_or_name() {
    Client::default().check(&[
        ("ZADD z -inf a 1 b 2 c 3 d inf e", "5"),
        ("ZREVRANGE z 1 -2", "[d c b]"),
        ("ZRANGE z -9223372036854775808 9223372036854775807 REV", "[e d c b a]"),
        ("ZRANGE z 0 1 LIMIT 1 -1", "[a b]"),
        ("ZRANGEBYSCORE z (-inf (inf", "[b c d]"),
        ("ZRANGEBYSCORE z ( 1e999 LIMIT 1 9223372036854775807", "[c d e]"),
        ("ZRANGEBYSCORE z -inf inf LIMIT -1 2", "[]"),
        ("ZRANGE z 3 (1 BYSCORE REV WITHSCORES", "[d 3 c 2]"),
        ("ZREVRANGEBYLEX z + (a LIMIT 1 2", "[d c]"),
        ("ZLEXCOUNT z [b (d", "2"),
        ("ZLEXCOUNT z + -", "0"),
        ("ZCOUNT missing nan 1", "-ERR min or max is not a float"),
        ("ZRANGEBYLEX z a +", "-ERR min or max not valid string range item"),
        ("ZRANGEBYSCORE z 0 1 REV", SYNTAX),
        ("ZRANGESTORE copy z 0 1 WITHSCORES", SYNTAX),
        ("ZRANGESTORE z z 0 2 REV", "3"),
        ("ZREMRANGEBYLEX z - [c", "1"),
        ("ZRANGE z 0 -1 WITHSCORES", "[d 3 e inf]"),
        ("ZRANGESTORE z missing 0 -1", "0"),
        ("EXISTS z", "0"),
    ]);
}

#[test]
fn pops_take_from_the_first_key_that_exists() {
    let mut client = Client::default();
    client.check(&[
        ("ZADD z 1 a 2 b 3 c 4 d 5 e 6 f 7 g", "7"),
        ("ZPOPMIN z 0", "[]"),
        ("ZPOPMIN z -1", "-ERR value is out of range, must be positive"),
        ("BZPOPMAX missing z 0", "[z g 7]"),
        ("ZMPOP 2 missing z MAX COUNT 2", "[z [[f 6] [e 5]]]"),
        ("BZPOPMIN z -1", "-ERR timeout is negative"),
    ]);
    let [name, score] = [Frame::text("a"), Frame::double(1.0)];
    assert_eq!(client.call(["ZPOPMIN", "z"]), Frame::Array(vec![name, score]));
    let pair = (Frame::text("b"), Frame::double(2.0));
    assert_eq!(client.call(["ZPOPMIN", "z", "1"]), Frame::Pairs(vec![pair]));
    client.check(&[
        ("BZMPOP 0 1 z MIN COUNT 9223372036854775807", "[z [[c 3] [d 4]]]"),
        ("BZMPOP 0 1 z MIN", "nil"),
        ("ZPOPMAX z", "[]"),
        ("SET z text", "OK"),
        ("BZPOPMIN z 0", WRONG_TYPE),
    ]);
}

#[test]
fn operands_are_weighted_and_aggregated() {
    Client::default().check(&[
        ("ZADD z 1 a 2 b inf c", "3"),
        ("SADD s b c d", "3"),
        ("SET text 1 EX 100", "OK"),
        ("ZUNION 3 z s missing WITHSCORES", "[a 1 d 1 b 3 c inf]"),
        ("ZUNION 2 z z WEIGHTS 1 -1 WITHSCORES", "[a 0 b 0 c 0]"),
        ("ZINTER 2 z s WEIGHTS 0 5 AGGREGATE MIN WITHSCORES", "[b 0 c 0]"),
        ("ZINTER 2 z s AGGREGATE MAX WITHSCORES", "[b 2 c inf]"),
        ("ZDIFF 2 z s WITHSCORES", "[a 1]"),
        ("ZINTERCARD 2 z s LIMIT 1", "1"),
        ("ZINTERCARD 2 z missing", "0"),
        ("ZDIFF 1 z WEIGHTS 1", SYNTAX),
        ("ZUNION 9223372036854775807 z", SYNTAX),
        ("ZUNION 1 z WEIGHTS x", "-ERR weight value is not a float"),
        ("ZINTERSTORE out 0 z", "-ERR at least 1 input key is needed for 'zinterstore' command"),
        ("ZINTER 2 missing text junk", WRONG_TYPE),
        ("ZUNIONSTORE text 2 z s", "4"),
        ("TTL text", "-1"),
        ("ZRANK text b", "2"),
    ]);
}

#[test]
fn random_members_are_bounded() {
    let mut client = Client::default();
    client.check(&[
        ("ZRANDMEMBER z", "nil"),
        ("ZADD z 1 a", "1"),
        ("ZRANDMEMBER z -2 WITHSCORES", "[a 1 a 1]"),
        ("ZRANDMEMBER z 9223372036854775807", "[a]"),
        ("ZRANDMEMBER z -9223372036854775807 WITHSCORES", "-ERR value is out of range"),
    ]);
    assert!(client.run("ZRANDMEMBER z -9223372036854775807").contains("reads more than"));
}

#[test]
fn commands_that_change_nothing_write_nothing() {
    let mut client = Client::default();
    client.gathers = true;
    let nothing = client.apply();
    client.check(&[("ZADD z 1 a", "1"), ("SADD s a", "1")]);
    assert!(client.apply() > nothing);
    for line in [
        "ZADD z 1 a",
        "ZINCRBY z 0 a",
        "ZREM z b",
        "ZPOPMIN z 0",
        "ZREMRANGEBYSCORE z 2 3",
        "ZDIFFSTORE out 2 z z",
        "SADD s a a",
        "SREM s b",
        "SPOP s 0",
        "SMOVE s t b",
        "SMOVE s s a",
    ] {
        assert!(!client.run(line).starts_with('-'), "{line}");
        assert_eq!(client.apply(), nothing, "{line}");
    }
}

#[test]
fn operations_on_one_member_read_few_pages() {
    let mut client = Client::default();
    for batch in 0..20 {
        let pairs: String = (0..1000).map(|n| format!(" {0} m{0}", batch * 1000 + n)).collect();
        assert_eq!(client.run(&format!("ZADD z{pairs}")), "1000");
    }
    for case in [
        ("ZRANK z m12345", "12345"),
        ("ZCOUNT z 10 (19990", "19980"),
        ("ZRANGEBYSCORE z 5 inf LIMIT 15000 1", "[m15005]"),
        ("ZADD z CH 19000.5 m7", "1"),
        ("ZPOPMAX z", "[m19999 19999]"),
        ("ZREMRANGEBYRANK z 0 -1", "19999"),
    ] {
        client.store.reads = 0;
        client.check(&[case]);
        assert!(client.store.reads <= 13, "{case:?} read {} records", client.store.reads);
    }
}

/// Names of many lengths, some beyond what a page holds inline.
fn name(id: u16) -> String {
    format!("{}{id}", "m".repeat([1, 60, 100, 200][usize::from(id % 4)]))
}

fn listed<'a>(members: impl IntoIterator<Item = &'a (i8, String)>) -> String {
    let items: Vec<_> =
        members.into_iter().map(|(score, name)| format!("{name} {score}")).collect();
    format!("[{}]", items.join(" "))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn ranks_and_ranges_match_a_model(
        steps in prop::collection::vec(
            (prop::collection::vec((0..2000_u16, any::<i8>()), 1..300), any::<(i8, i8, u8, u8)>(), 0..4),
            1..16,
        ),
    ) {
        let mut client = Client::default();
        let mut model = BTreeMap::new();
        for (added, (a, b, offset, count), removal) in steps {
            let before = model.len();
            model.extend(added.iter().map(|(id, score)| (name(*id), *score)));
            let pairs: String = added.iter().map(|(id, score)| format!(" {score} {}", name(*id))).collect();
            prop_assert_eq!(client.run(&format!("ZADD z{pairs}")), (model.len() - before).to_string());
            let mut sorted: Vec<_> = model.iter().map(|(name, score)| (*score, name.clone())).collect();
            sorted.sort();
            prop_assert_eq!(client.run("ZRANGE z 0 -1 WITHSCORES"), listed(&sorted));
            for (rank, (score, name)) in sorted.iter().enumerate().step_by(37) {
                prop_assert_eq!(client.run(&format!("ZRANK z {name}")), rank.to_string());
                prop_assert_eq!(client.run(&format!("ZSCORE z {name}")), score.to_string());
            }

            let min = a.min(b);
            let max = a.max(b);
            let offset = offset.into();
            let count = count.into();
            let within = || sorted.iter().filter(|(score, _)| min < *score && *score <= max);
            prop_assert_eq!(client.run(&format!("ZCOUNT z ({min} {max}")), within().count().to_string());
            prop_assert_eq!(
                client.run(&format!("ZRANGE z {max} ({min} BYSCORE REV LIMIT {offset} {count} WITHSCORES")),
                listed(within().rev().skip(offset).take(count))
            );

            let by_name = sorted.iter().step_by(offset + 2);
            let (line, removed): (_, Vec<_>) = match removal {
                0 => (format!("ZREMRANGEBYSCORE z ({min} {max}"), within().collect()),
                1 => (format!("ZREMRANGEBYRANK z {offset} {}", offset + count), sorted.iter().skip(offset).take(count + 1).collect()),
                2 => (format!("ZPOPMAX z {count}"), sorted.iter().rev().take(count).collect()),
                _ => (by_name.clone().fold("ZREM z".to_owned(), |line, (_, name)| line + " " + name), by_name.collect()),
            };
            let reply = if removal == 2 { listed(removed.iter().copied()) } else { removed.len().to_string() };
            prop_assert_eq!(client.run(&line), reply);
            for (_, name) in removed {
                model.remove(name);
            }
            prop_assert_eq!(client.run("ZCARD z"), model.len().to_string());
        }

        let names: Vec<_> = model.keys().map(String::as_str).collect();
        prop_assert_eq!(client.run("ZUNIONSTORE lex 1 z WEIGHTS 0"), names.len().to_string());
        prop_assert_eq!(client.run("ZRANGEBYLEX lex - +"), format!("[{}]", names.join(" ")));
        for (rank, name) in names.iter().enumerate().step_by(37) {
            prop_assert_eq!(client.run(&format!("ZLEXCOUNT lex - ({name}")), rank.to_string());
        }
    }
}
