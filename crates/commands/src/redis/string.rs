//! Strings, bitmaps, expiry and keys of any type.
//!
//! Most of these consist of ordinary transaction steps.

mod bitfield;
mod bitop;
mod bits;
mod conditional;
mod counters;
mod expiry;
mod increx;
mod keys;
mod lcs;
mod parse;
mod steps;
mod stored;
mod values;

pub use self::expiry::time_to_live;
pub use self::parse::{SetOptions, TimeUnit};
use self::steps::Planned;
pub(super) use self::stored::{load_existing, load_range, store, store_as, store_ranges};
use crate::key_spec::{FindKeys, KeySpec};
use crate::plan::Invocation;
use crate::spec::{Kind, Run, Spec, first, row};

const READ: Kind = ("string", &["readonly", "fast"]);
const READ_SLOW: Kind = ("string", &["readonly"]);
const WRITE: Kind = ("string", &["write", "denyoom"]);
const MODIFY: Kind = ("string", &["write", "denyoom", "fast"]);
const SHRINK: Kind = ("string", &["write", "fast"]);
const COMPARE_AND_DELETE: &[KeySpec] = &[KeySpec::at(1, &["RM", "access", "delete"])];
const READ_BIT: Kind = ("bitmap", &["readonly", "fast"]);
const READ_BITS: Kind = ("bitmap", &["readonly"]);
const WRITE_BITS: Kind = ("bitmap", &["write", "denyoom"]);
const READ_KEY: Kind = ("generic", &["readonly", "fast"]);
const WRITE_KEY: Kind = ("generic", &["write"]);
const MODIFY_KEY: Kind = ("generic", &["write", "fast"]);

const CREATE: &[&str] = &["OW", "insert"];
const SET: &[KeySpec] = &[KeySpec::at(1, &["RW", "access", "update", "variable_flags"])];
const OVERWRITE: &[KeySpec] = &[KeySpec::at(1, KeySpec::OVERWRITE)];
const INSPECT_ALL: &[KeySpec] = &[KeySpec::range(1, -1, 1, KeySpec::INSPECT)];
const DELETE_ALL: &[KeySpec] = &[KeySpec::range(1, -1, 1, KeySpec::DELETE)];

pub(super) const SET_IF: Spec =
    row(("kv.set-if", -5), WRITE, first::MODIFY, conditional::set_if, "SET with a comparison.");

pub(super) const SPECS: &[Spec] = &[
    planned(("get", 2), READ, first::READ, values::get, "Returns the value of a key."),
    planned(
        ("set", -3),
        WRITE,
        SET,
        values::set,
        "Stores a value; NX, XX, GET and KEEPTTL need a strong keyspace.",
    ),
    planned(
        ("mget", -2),
        READ,
        &[KeySpec::range(1, -1, 1, KeySpec::READ)],
        values::mget,
        "Returns several values.",
    ),
    planned(
        ("mset", -3),
        WRITE,
        &[KeySpec::range(1, -1, 2, KeySpec::OVERWRITE)],
        values::mset,
        "Stores several values.",
    ),
    planned(
        ("msetnx", -3),
        WRITE,
        &[KeySpec::range(1, -1, 2, CREATE)],
        values::msetnx,
        "Stores several values if none of the keys exists.",
    ),
    planned(
        ("setnx", 3),
        MODIFY,
        &[KeySpec::at(1, CREATE)],
        values::msetnx,
        "Stores a value if the key does not exist.",
    ),
    planned(
        ("setex", 4),
        WRITE,
        OVERWRITE,
        values::setex,
        "Stores a value for a number of seconds.",
    ),
    planned(
        ("psetex", 4),
        WRITE,
        OVERWRITE,
        values::psetex,
        "Stores a value for a number of milliseconds.",
    ),
    planned(
        ("getset", 3),
        MODIFY,
        first::MODIFY,
        values::getset,
        "Stores a value and returns the previous one.",
    ),
    planned(("getdel", 2), SHRINK, first::POP, values::getdel, "Returns a value and deletes it."),
    planned(
        ("getex", -2),
        SHRINK,
        first::MODIFY,
        values::getex,
        "Returns a value and changes its expiry.",
    ),
    planned(
        ("msetex", -4),
        WRITE,
        &[KeySpec { find: FindKeys::Counted { step: 2 }, ..KeySpec::at(1, KeySpec::OVERWRITE) }],
        values::msetex,
        "Stores several values with one expiry.",
    ),
    row(
        ("delifeq", 3),
        SHRINK,
        COMPARE_AND_DELETE,
        conditional::delifeq,
        "Deletes a key that has a value.",
    ),
    row(
        ("delex", -2),
        SHRINK,
        COMPARE_AND_DELETE,
        conditional::delex,
        "Deletes a key if a comparison holds.",
    ),
    row(("digest", 2), READ, first::READ, conditional::digest, "Returns the hash of a value."),
    row(("increx", -2), MODIFY, first::MODIFY, increx::increx, "Adds to a number within bounds."),
    planned(("append", 3), MODIFY, first::INSERT, values::append, "Appends to a value."),
    planned(
        ("setrange", 4),
        WRITE,
        first::UPDATE,
        values::setrange,
        "Overwrites a part of a value.",
    ),
    planned(
        ("getrange", 4),
        READ_SLOW,
        first::READ,
        values::getrange,
        "Returns a part of a value.",
    ),
    planned(("substr", 4), READ_SLOW, first::READ, values::getrange, "The same as GETRANGE."),
    planned(
        ("strlen", 2),
        READ,
        first::INSPECT,
        values::strlen,
        "Returns the length of a value in bytes.",
    ),
    row(
        ("lcs", -3),
        READ_SLOW,
        &[KeySpec::range(1, 1, 1, KeySpec::READ)],
        lcs::lcs,
        "Finds the longest common subsequence of two values.",
    ),
    planned(("incr", 2), MODIFY, first::MODIFY, counters::by::<1>, "Adds one to an integer."),
    planned(
        ("decr", 2),
        MODIFY,
        first::MODIFY,
        counters::by::<-1>,
        "Subtracts one from an integer.",
    ),
    planned(("incrby", 3), MODIFY, first::MODIFY, counters::incrby, "Adds to an integer."),
    planned(("decrby", 3), MODIFY, first::MODIFY, counters::decrby, "Subtracts from an integer."),
    planned(
        ("incrbyfloat", 3),
        MODIFY,
        first::MODIFY,
        counters::incrbyfloat,
        "Adds to a decimal number.",
    ),
    planned(("setbit", 4), WRITE_BITS, first::MODIFY, bits::setbit, "Sets or clears a bit."),
    planned(("getbit", 3), READ_BIT, first::READ, bits::getbit, "Returns a bit."),
    planned(
        ("bitcount", -2),
        READ_BITS,
        first::READ,
        bits::bitcount,
        "Counts the bits that are set.",
    ),
    planned(
        ("bitpos", -3),
        READ_BITS,
        first::READ,
        bits::bitpos,
        "Finds the first set or clear bit.",
    ),
    planned(
        ("bitfield_ro", -2),
        READ_BIT,
        first::READ,
        bitfield::bitfield_ro,
        "Reads integers of any width.",
    ),
    row(
        ("bitfield", -2),
        WRITE_BITS,
        SET,
        bitfield::bitfield,
        "Reads and changes integers of any width.",
    ),
    row(
        ("bitop", -4),
        WRITE_BITS,
        &[KeySpec::at(2, KeySpec::OVERWRITE), KeySpec::range(3, -1, 1, KeySpec::READ)],
        bitop::bitop,
        "Stores a bitwise combination of values.",
    ),
    planned(("del", -2), WRITE_KEY, DELETE_ALL, keys::del, "Deletes keys."),
    planned(("unlink", -2), MODIFY_KEY, DELETE_ALL, keys::del, "The same as DEL."),
    planned(
        ("exists", -2),
        READ_KEY,
        INSPECT_ALL,
        keys::exists,
        "Counts how many of the keys exist.",
    ),
    planned(
        ("touch", -2),
        READ_KEY,
        INSPECT_ALL,
        keys::touch,
        "Counts the keys that exist, and notes their use.",
    ),
    planned(("type", 2), READ_KEY, first::INSPECT, keys::type_of, "Returns the type of a key."),
    planned(
        ("copy", -3),
        ("generic", &["write", "denyoom"]),
        &[KeySpec::at(1, KeySpec::READ), KeySpec::at(2, KeySpec::OVERWRITE)],
        keys::copy,
        "Copies a key.",
    ),
    planned(
        ("rename", 3),
        WRITE_KEY,
        &[KeySpec::at(1, KeySpec::POP), KeySpec::at(2, KeySpec::OVERWRITE)],
        keys::rename,
        "Renames a key.",
    ),
    planned(
        ("renamenx", 3),
        MODIFY_KEY,
        &[KeySpec::at(1, KeySpec::POP), KeySpec::at(2, CREATE)],
        keys::renamenx,
        "Renames a key unless the new name exists.",
    ),
    planned(
        ("persist", 2),
        MODIFY_KEY,
        first::UPDATE,
        expiry::persist,
        "Removes the expiry of a key.",
    ),
    planned(
        ("expire", -3),
        MODIFY_KEY,
        first::UPDATE,
        |call| expiry::expire(call, TimeUnit::Seconds),
        "Sets the time to live in seconds.",
    ),
    planned(
        ("ttl", 2),
        READ_KEY,
        first::READ,
        |call| expiry::ttl(call, TimeUnit::Seconds),
        "Returns the time to live in seconds.",
    ),
    planned(
        ("pexpire", -3),
        MODIFY_KEY,
        first::UPDATE,
        |call| expiry::expire(call, TimeUnit::Milliseconds),
        "Sets the time to live in milliseconds.",
    ),
    planned(
        ("pttl", 2),
        READ_KEY,
        first::READ,
        |call| expiry::ttl(call, TimeUnit::Milliseconds),
        "Returns the time to live in milliseconds.",
    ),
    planned(
        ("expireat", -3),
        MODIFY_KEY,
        first::UPDATE,
        |call| expiry::expire(call, TimeUnit::UnixSeconds),
        "Sets the expiry in Unix seconds.",
    ),
    planned(
        ("expiretime", 2),
        READ_KEY,
        first::READ,
        |call| expiry::ttl(call, TimeUnit::UnixSeconds),
        "Returns the expiry in Unix seconds.",
    ),
    planned(
        ("pexpireat", -3),
        MODIFY_KEY,
        first::UPDATE,
        |call| expiry::expire(call, TimeUnit::UnixMilliseconds),
        "Sets the expiry in Unix milliseconds.",
    ),
    planned(
        ("pexpiretime", 2),
        READ_KEY,
        first::READ,
        |call| expiry::ttl(call, TimeUnit::UnixMilliseconds),
        "Returns the expiry in Unix milliseconds.",
    ),
];

const fn planned(
    name: (&'static str, i8),
    kind: Kind,
    keys: &'static [KeySpec],
    plan: fn(&Invocation) -> Planned,
    summary: &'static str,
) -> Spec {
    Spec::new(name, kind, keys, Run::Plan(plan), summary)
}
