//! Sorted set commands.

mod algebra;
mod combine;
mod interval;
mod layout;
mod member;
mod pop;
mod range;
#[cfg(test)]
mod tests;

pub(super) use self::algebra::{Aggregate, Operand, Operation, intersection_size};
pub(super) use self::combine::cardinality_limit;
use self::interval::By;
pub(super) use self::layout::{Member, SortedSet};
pub(super) use self::member::zadd;
use crate::key_spec::KeySpec;
use crate::spec::{Kind, Spec, first, row};

const GROUP: &str = "sorted-set";
const READ: Kind = (GROUP, &["readonly"]);
const FAST_READ: Kind = (GROUP, &["readonly", "fast"]);
const WRITE: Kind = (GROUP, &["write"]);
const FAST_WRITE: Kind = (GROUP, &["write", "fast"]);
const ADD: Kind = (GROUP, &["write", "denyoom", "fast"]);
const STORE: Kind = (GROUP, &["write", "denyoom"]);
const BLOCK: Kind = (GROUP, &["write", "blocking"]);
const FAST_BLOCK: Kind = (GROUP, &["write", "blocking", "fast"]);

const DESTINATION: KeySpec = KeySpec::at(1, KeySpec::OVERWRITE);
const COPY_KEYS: &[KeySpec] = &[DESTINATION, KeySpec::at(2, KeySpec::READ)];
const STORE_KEYS: &[KeySpec] = &[DESTINATION, KeySpec::counted(2, KeySpec::READ)];
const OPERANDS: &[KeySpec] = &[KeySpec::counted(1, KeySpec::READ)];
const AWAITED_KEYS: &[KeySpec] = &[KeySpec::range(1, -2, 1, KeySpec::POP)];

pub(super) const SPECS: &[Spec] = &[
    row(("zadd", -4), ADD, first::UPDATE, member::zadd, "Adds members or updates their scores."),
    row(("zincrby", 4), ADD, first::MODIFY, member::zincrby, "Increments the score of a member."),
    row(("zrem", -3), FAST_WRITE, first::REMOVE, member::zrem, "Removes members."),
    row(("zcard", 2), FAST_READ, first::INSPECT, member::zcard, "Counts the members."),
    row(("zscore", 3), FAST_READ, first::READ, member::zscore, "Returns the score of a member."),
    row(("zmscore", -3), FAST_READ, first::READ, member::zmscore, "Returns the scores of members."),
    row(("zrank", -3), FAST_READ, first::READ, member::zrank::<false>, "Returns a member's rank."),
    row(
        ("zrevrank", -3),
        FAST_READ,
        first::READ,
        member::zrank::<true>,
        "Returns a member's rank from the highest score.",
    ),
    row(("zrandmember", -2), READ, first::READ, member::zrandmember, "Returns random members."),
    row(("zscan", -3), READ, first::READ, member::zscan, "Iterates over members and scores."),
    row(
        ("zrange", -4),
        READ,
        first::READ,
        |db, args| range::list(db, args, None),
        "Returns a range of members.",
    ),
    row(
        ("zrevrange", -4),
        READ,
        first::READ,
        |db, args| range::list(db, args, Some((By::Rank, true))),
        "Returns a range of ranks, highest score first.",
    ),
    row(
        ("zrangebyscore", -4),
        READ,
        first::READ,
        |db, args| range::list(db, args, Some((By::Score, false))),
        "Returns a range of scores.",
    ),
    row(
        ("zrevrangebyscore", -4),
        READ,
        first::READ,
        |db, args| range::list(db, args, Some((By::Score, true))),
        "Returns a range of scores, highest first.",
    ),
    row(
        ("zrangebylex", -4),
        READ,
        first::READ,
        |db, args| range::list(db, args, Some((By::Lex, false))),
        "Returns a lexicographical range.",
    ),
    row(
        ("zrevrangebylex", -4),
        READ,
        first::READ,
        |db, args| range::list(db, args, Some((By::Lex, true))),
        "Returns a lexicographical range in reverse.",
    ),
    row(("zrangestore", -5), STORE, COPY_KEYS, range::store, "Stores a range of members."),
    row(
        ("zcount", 4),
        FAST_READ,
        first::READ,
        |db, args| range::count(db, args, By::Score),
        "Counts the members in a range of scores.",
    ),
    row(
        ("zlexcount", 4),
        FAST_READ,
        first::READ,
        |db, args| range::count(db, args, By::Lex),
        "Counts the members in a lexicographical range.",
    ),
    row(
        ("zremrangebyrank", 4),
        WRITE,
        first::REMOVE,
        |db, args| range::remove(db, args, By::Rank),
        "Removes a range of ranks.",
    ),
    row(
        ("zremrangebyscore", 4),
        WRITE,
        first::REMOVE,
        |db, args| range::remove(db, args, By::Score),
        "Removes a range of scores.",
    ),
    row(
        ("zremrangebylex", 4),
        WRITE,
        first::REMOVE,
        |db, args| range::remove(db, args, By::Lex),
        "Removes a lexicographical range.",
    ),
    row(("zpopmin", -2), FAST_WRITE, first::POP, pop::zpop::<false>, "Pops the lowest members."),
    row(("zpopmax", -2), FAST_WRITE, first::POP, pop::zpop::<true>, "Pops the highest members."),
    row(
        ("bzpopmin", -3),
        FAST_BLOCK,
        AWAITED_KEYS,
        pop::bzpop::<false>,
        "Pops the lowest member, or blocks.",
    ),
    row(
        ("bzpopmax", -3),
        FAST_BLOCK,
        AWAITED_KEYS,
        pop::bzpop::<true>,
        "Pops the highest member, or blocks.",
    ),
    row(
        ("zmpop", -4),
        WRITE,
        &[KeySpec::counted(1, KeySpec::POP)],
        pop::zmpop,
        "Pops members from the first sorted set that exists.",
    ),
    row(
        ("bzmpop", -5),
        BLOCK,
        &[KeySpec::counted(2, KeySpec::POP)],
        pop::bzmpop,
        "Pops members from the first sorted set that exists, or blocks.",
    ),
    row(
        ("zunion", -3),
        READ,
        OPERANDS,
        |db, args| combine::list(db, args, Operation::Union),
        "Returns the union of sorted sets.",
    ),
    row(
        ("zinter", -3),
        READ,
        OPERANDS,
        |db, args| combine::list(db, args, Operation::Intersection),
        "Returns the intersection of sorted sets.",
    ),
    row(
        ("zdiff", -3),
        READ,
        OPERANDS,
        |db, args| combine::list(db, args, Operation::Difference),
        "Returns the difference of sorted sets.",
    ),
    row(
        ("zunionstore", -4),
        STORE,
        STORE_KEYS,
        |db, args| combine::store(db, args, Operation::Union),
        "Stores the union of sorted sets.",
    ),
    row(
        ("zinterstore", -4),
        STORE,
        STORE_KEYS,
        |db, args| combine::store(db, args, Operation::Intersection),
        "Stores the intersection of sorted sets.",
    ),
    row(
        ("zdiffstore", -4),
        STORE,
        STORE_KEYS,
        |db, args| combine::store(db, args, Operation::Difference),
        "Stores the difference of sorted sets.",
    ),
    row(
        ("zintercard", -3),
        READ,
        OPERANDS,
        combine::zintercard,
        "Counts the members of an intersection.",
    ),
];
