//! Stream commands.
//!
//! A stream is a collection with two sorted trees. An id takes 16 bytes, big-endian; other numbers
//! are varints.
//!
//! ```text
//! extra:           first id | last id | max deleted id | entries added | block length |
//!                  entries trimmed | last number
//!
//! first tree       key                       value
//! entry            id                        count | (length | field or value)...
//!
//! second tree      key                       value
//! group            0 | name                  number | last delivered id | optional entries read
//! consumer         group | 1 | name          number | seen ms
//! consumer's name  group | 2 | consumer      name
//! group's PEL      group | 3 | id            consumer | delivered ms | deliveries
//! consumer's PEL   group | 4 | consumer | id
//! idle index       group | 5 | delivered | id
//! ```
//!
//! Groups and consumers are numbered from 1, which keeps the pending entries lists (PELs) small.
//! No varint is a prefix of another, so each list is a run in the tree, and its length a difference
//! of ranks.
//!
//! Format 4 adds three things. Consumer 0 has the entries that XNACK has released. A group that has been
//! read with CLAIM has an idle index, and a last byte in its value that says so. And the greatest group
//! number holds the state of [idempotent producers](producers).
//!
//! Trimming with `~` removes whole blocks, so that most capped XADDs only append. A block is what a
//! node of Redis holds by default: 100 entries, or fewer if so many like the newest exceed 4 KiB.
//!
//! **Invariant:** an id is in a group's PEL exactly if it is in the PEL of its consumer.

mod claim;
mod consumers;
mod groups;
mod id;
mod nack;
mod payload;
mod pending;
mod producers;
mod range;
mod read;
mod references;
mod reply;
mod store;
mod summary;
#[cfg(test)]
mod tests;
mod write;
mod xgroup;
mod xinfo;

pub(super) use self::payload::{export, import};
use crate::key_spec::{BeginSearch, FindKeys, KeySpec};
use crate::spec::{Kind, Run, Spec, first, row};

const CONTAINER: Kind = ("stream", &[]);
const READ: Kind = ("stream", &["readonly"]);
const READ_FAST: Kind = ("stream", &["readonly", "fast"]);
const READ_BLOCKING: Kind = ("stream", &["readonly", "blocking"]);
const WRITE: Kind = ("stream", &["write"]);
const WRITE_FAST: Kind = ("stream", &["write", "fast"]);
const WRITE_BLOCKING: Kind = ("stream", &["write", "blocking"]);
const GROW: Kind = ("stream", &["write", "denyoom"]);
const GROW_FAST: Kind = ("stream", &["write", "denyoom", "fast"]);

const SECOND_READ: &[KeySpec] = &[KeySpec::at(2, KeySpec::READ)];
const SECOND_INSERT: &[KeySpec] = &[KeySpec::at(2, KeySpec::INSERT)];
const SECOND_UPDATE: &[KeySpec] = &[KeySpec::at(2, KeySpec::UPDATE)];
const SECOND_REMOVE: &[KeySpec] = &[KeySpec::at(2, KeySpec::REMOVE)];

// Unlike in Redis, XREADGROUP and the claims declare both that they return entries and that they
// write, because permissions derive from it.
pub(super) const SPECS: &[Spec] = &[
    row(("xadd", -5), GROW_FAST, first::UPDATE, write::xadd, "Appends an entry to a stream."),
    row(("xdel", -3), WRITE_FAST, first::REMOVE, write::xdel, "Deletes entries by id."),
    row(("xtrim", -4), WRITE, first::REMOVE, write::xtrim, "Deletes the oldest entries."),
    row(("xsetid", -3), GROW_FAST, first::UPDATE, write::xsetid, "Sets a stream's last id."),
    row(("xlen", 2), READ_FAST, first::INSPECT, range::xlen, "Returns the number of entries."),
    row(("xrange", -4), READ, first::READ, range::xrange, "Returns entries, oldest first."),
    row(("xrevrange", -4), READ, first::READ, range::xrevrange, "Returns entries, newest first."),
    row(
        ("xread", -4),
        READ_BLOCKING,
        &[streams(1, KeySpec::READ)],
        read::xread,
        "Returns the entries after an id, or waits for some.",
    ),
    row(
        ("xreadgroup", -7),
        WRITE_BLOCKING,
        &[streams(4, KeySpec::MODIFY)],
        read::xreadgroup,
        "Delivers new or pending entries to a consumer, or waits for some.",
    ),
    row(("xack", -4), WRITE_FAST, first::UPDATE, pending::xack, "Acknowledges pending entries."),
    row(
        ("xdelex", -5),
        WRITE_FAST,
        first::REMOVE,
        references::xdelex,
        "Deletes entries, with regard to the groups.",
    ),
    row(
        ("xackdel", -6),
        WRITE_FAST,
        first::REMOVE,
        references::xackdel,
        "Acknowledges and deletes entries.",
    ),
    row(("xnack", -7), WRITE_FAST, first::UPDATE, nack::xnack, "Releases pending entries."),
    row(
        ("xcfgset", -2),
        WRITE_FAST,
        first::UPDATE,
        producers::xcfgset,
        "Limits what idempotent XADD remembers.",
    ),
    row(("xpending", -3), READ, first::READ, pending::xpending, "Lists a group's pending entries."),
    row(("xclaim", -6), WRITE_FAST, first::MODIFY, claim::xclaim, "Claims pending entries by id."),
    row(("xautoclaim", -6), WRITE_FAST, first::POP, claim::xautoclaim, "Claims idle entries."),
    Spec::new(("xgroup", -2), CONTAINER, &[], Run::Subcommands(XGROUP), "Manages consumer groups."),
    Spec::new(("xinfo", -2), CONTAINER, &[], Run::Subcommands(XINFO), "Inspects a stream."),
];

const XGROUP: &[Spec] = &[
    row(("xgroup|create", -5), GROW, SECOND_INSERT, xgroup::create, "Creates a consumer group."),
    row(("xgroup|setid", -5), WRITE, SECOND_UPDATE, xgroup::set_id, "Sets the last delivered id."),
    row(("xgroup|destroy", 4), WRITE, SECOND_REMOVE, xgroup::destroy, "Deletes a consumer group."),
    row(
        ("xgroup|createconsumer", 5),
        GROW,
        SECOND_INSERT,
        xgroup::create_consumer,
        "Creates a consumer.",
    ),
    row(
        ("xgroup|delconsumer", 5),
        WRITE,
        SECOND_REMOVE,
        xgroup::delete_consumer,
        "Deletes a consumer and its pending entries.",
    ),
];

const XINFO: &[Spec] = &[
    row(("xinfo|stream", -3), READ, SECOND_READ, xinfo::stream, "Describes a stream."),
    row(("xinfo|groups", 3), READ, SECOND_READ, xinfo::groups, "Lists a stream's groups."),
    row(("xinfo|consumers", 4), READ, SECOND_READ, xinfo::consumers, "Lists a group's consumers."),
];

/// The first half of the words after STREAMS.
const fn streams(from: usize, flags: &'static [&'static str]) -> KeySpec {
    let find = FindKeys::Range { last: -1, step: 1, limit: 2 };
    KeySpec { flags, begin: BeginSearch::Keyword("STREAMS", from), find }
}
