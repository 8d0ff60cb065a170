//! The rows of the commands on keys and values.

use super::{Command, Keys, Kind, Run, row, subcommands};
use crate::{
    bits, counters, dbsize, expiry, flush, lcs, multi_key, read_modify_write, scan, strings,
};

const READ: Kind = ("string", &["readonly", "fast"]);
const READ_ANY: Kind = ("generic", &["readonly", "fast"]);
const WALK: Kind = ("generic", &["readonly"]);
const WRITE: Kind = ("string", &["write", "denyoom"]);
const DELETE: Kind = ("generic", &["write"]);
const MODIFY: Kind = ("string", &["write", "denyoom", "fast"]);
const MODIFY_ANY: Kind = ("generic", &["write", "fast"]);
const FLUSH: Kind = ("server", &["write"]);
/// What to do in an eventual keyspace instead.
const COUNTER: &str =
    "without atomicity use GET key and then SET key value, where no other client writes the key";
const REWRITE: &str = "use GET key and then SET key value, where no other client writes the key";
const LIFETIME: &str = "use SET key value EX seconds";

/// Commands on keys and values; the most frequent ones first.
pub(super) const DATA: &[Command] = &[
    row(
        ("get", 2),
        READ,
        Keys::First,
        Run::Data(strings::get, read_modify_write::get),
        "Returns the value of a key.",
    ),
    row(
        ("set", -3),
        WRITE,
        Keys::First,
        Run::Data(strings::set, read_modify_write::set),
        "Stores a value, with EX, PX, EXAT or PXAT for a limited time; NX, XX, GET and KEEPTTL need a strong keyspace.",
    ),
    row(
        ("mget", -2),
        READ,
        Keys::Every(1),
        Run::Data(multi_key::mget, read_modify_write::mget),
        "Returns several values.",
    ),
    row(
        ("mset", -3),
        WRITE,
        Keys::Every(2),
        Run::Data(multi_key::mset, read_modify_write::mset),
        "Stores several values, each on its own.",
    ),
    row(
        ("del", -2),
        DELETE,
        Keys::Every(1),
        Run::Data(multi_key::del, read_modify_write::del),
        "Deletes keys.",
    ),
    row(
        ("unlink", -2),
        DELETE,
        Keys::Every(1),
        Run::Data(multi_key::del, read_modify_write::del),
        "Deletes keys, as DEL.",
    ),
    row(
        ("exists", -2),
        READ_ANY,
        Keys::Every(1),
        Run::Data(multi_key::exists, read_modify_write::exists),
        "Counts how many of the keys exist.",
    ),
    row(
        ("touch", -2),
        READ_ANY,
        Keys::Every(1),
        Run::Data(multi_key::exists, read_modify_write::exists),
        "Counts how many of the keys exist, as EXISTS.",
    ),
    row(
        ("setex", 4),
        WRITE,
        Keys::First,
        Run::Data(strings::setex, read_modify_write::setex),
        "Stores a value for a number of seconds.",
    ),
    row(
        ("psetex", 4),
        WRITE,
        Keys::First,
        Run::Data(strings::psetex, read_modify_write::psetex),
        "Stores a value for a number of milliseconds.",
    ),
    row(
        ("ttl", 2),
        READ_ANY,
        Keys::First,
        Run::Data(strings::ttl, expiry::ttl),
        "Returns how many seconds a key has to live.",
    ),
    row(
        ("pttl", 2),
        READ_ANY,
        Keys::First,
        Run::Data(strings::pttl, expiry::pttl),
        "Returns how many milliseconds a key has to live.",
    ),
    row(
        ("expiretime", 2),
        READ_ANY,
        Keys::First,
        Run::Data(strings::expiretime, expiry::expiretime),
        "Returns the Unix time in seconds at which a key expires.",
    ),
    row(
        ("pexpiretime", 2),
        READ_ANY,
        Keys::First,
        Run::Data(strings::pexpiretime, expiry::pexpiretime),
        "Returns the Unix time in milliseconds at which a key expires.",
    ),
    row(
        ("type", 2),
        READ_ANY,
        Keys::First,
        Run::Data(strings::type_of, read_modify_write::type_of),
        "Returns the type of a value: string, or none.",
    ),
    row(
        ("strlen", 2),
        READ,
        Keys::First,
        Run::Data(strings::strlen, read_modify_write::strlen),
        "Returns the length of a value in bytes.",
    ),
    row(
        ("scan", -2),
        WALK,
        Keys::None,
        Run::Handler(scan::scan),
        "Walks the keys of the keyspace, with MATCH, COUNT and TYPE.",
    ),
    row(
        ("dbsize", 1),
        ("server", &["readonly", "fast"]),
        Keys::None,
        Run::Handler(dbsize::dbsize),
        "Counts the keys of the keyspace; on the cluster port, those of this node's slots.",
    ),
    row(
        ("flushdb", -1),
        FLUSH,
        Keys::None,
        Run::Handler(flush::flushdb),
        "Deletes all keys of the keyspace.",
    ),
    row(
        ("flushall", -1),
        FLUSH,
        Keys::None,
        Run::Handler(flush::flushall),
        "Deletes all keys of all databases.",
    ),
    row(
        ("incr", 2),
        MODIFY,
        Keys::First,
        Run::Strong(counters::incr, COUNTER),
        "Adds one to a number; needs a strong keyspace.",
    ),
    row(
        ("decr", 2),
        MODIFY,
        Keys::First,
        Run::Strong(counters::decr, COUNTER),
        "Subtracts one from a number; needs a strong keyspace.",
    ),
    row(
        ("incrby", 3),
        MODIFY,
        Keys::First,
        Run::Strong(counters::incrby, COUNTER),
        "Adds to a number; needs a strong keyspace.",
    ),
    row(
        ("decrby", 3),
        MODIFY,
        Keys::First,
        Run::Strong(counters::decrby, COUNTER),
        "Subtracts from a number; needs a strong keyspace.",
    ),
    row(
        ("incrbyfloat", 3),
        MODIFY,
        Keys::First,
        Run::Strong(counters::incrbyfloat, COUNTER),
        "Adds to a number with decimals; needs a strong keyspace.",
    ),
    row(
        ("append", 3),
        MODIFY,
        Keys::First,
        Run::Strong(read_modify_write::append, REWRITE),
        "Appends to a value; needs a strong keyspace.",
    ),
    row(
        ("setrange", 4),
        WRITE,
        Keys::First,
        Run::Strong(read_modify_write::setrange, REWRITE),
        "Writes into a value from an offset on; needs a strong keyspace.",
    ),
    row(
        ("getrange", 4),
        ("string", &["readonly"]),
        Keys::First,
        Run::Read(read_modify_write::getrange),
        "Returns a part of a value.",
    ),
    row(
        ("substr", 4),
        ("string", &["readonly"]),
        Keys::First,
        Run::Read(read_modify_write::getrange),
        "Returns a part of a value, as GETRANGE.",
    ),
    row(
        ("getset", 3),
        MODIFY,
        Keys::First,
        Run::Strong(read_modify_write::getset, REWRITE),
        "Stores a value and returns the one before; needs a strong keyspace.",
    ),
    row(
        ("getdel", 2),
        MODIFY,
        Keys::First,
        Run::Strong(
            read_modify_write::getdel,
            "use GET key and then DEL key, where no other client writes the key",
        ),
        "Returns a value and deletes it; needs a strong keyspace.",
    ),
    row(
        ("getex", -2),
        MODIFY,
        Keys::First,
        Run::Strong(read_modify_write::getex, "use GET key and then SET key value EX seconds"),
        "Returns a value and changes when it expires; needs a strong keyspace.",
    ),
    row(
        ("setnx", 3),
        MODIFY,
        Keys::First,
        Run::Strong(read_modify_write::setnx, "without the condition SET key value works here"),
        "Stores a value if there is none; needs a strong keyspace.",
    ),
    row(
        ("msetnx", -3),
        WRITE,
        Keys::Every(2),
        Run::Strong(read_modify_write::msetnx, "without the condition MSET key value works here"),
        "Stores several values if none of the keys has one; needs a strong keyspace.",
    ),
    row(
        ("expire", -3),
        MODIFY_ANY,
        Keys::First,
        Run::Strong(expiry::expire, LIFETIME),
        "Lets a key expire after a number of seconds; needs a strong keyspace.",
    ),
    row(
        ("pexpire", -3),
        MODIFY_ANY,
        Keys::First,
        Run::Strong(expiry::pexpire, LIFETIME),
        "Lets a key expire after a number of milliseconds; needs a strong keyspace.",
    ),
    row(
        ("expireat", -3),
        MODIFY_ANY,
        Keys::First,
        Run::Strong(expiry::expireat, LIFETIME),
        "Lets a key expire at a Unix time in seconds; needs a strong keyspace.",
    ),
    row(
        ("pexpireat", -3),
        MODIFY_ANY,
        Keys::First,
        Run::Strong(expiry::pexpireat, LIFETIME),
        "Lets a key expire at a Unix time in milliseconds; needs a strong keyspace.",
    ),
    row(
        ("persist", 2),
        MODIFY_ANY,
        Keys::First,
        Run::Strong(
            expiry::persist,
            "SET key value without EX stores a value that does not expire",
        ),
        "Lets a key never expire; needs a strong keyspace.",
    ),
    row(
        ("copy", -3),
        DELETE,
        Keys::Pair,
        Run::Strong(read_modify_write::copy, REWRITE),
        "Copies a value to another key; needs a strong keyspace.",
    ),
    row(
        ("rename", 3),
        DELETE,
        Keys::Pair,
        Run::Strong(read_modify_write::rename, REWRITE),
        "Gives a value another key; needs a strong keyspace.",
    ),
    row(
        ("renamenx", 3),
        MODIFY_ANY,
        Keys::Pair,
        Run::Strong(read_modify_write::renamenx, REWRITE),
        "Gives a value another key that has none; needs a strong keyspace.",
    ),
    row(
        ("setbit", 4),
        ("bitmap", &["write", "denyoom"]),
        Keys::First,
        Run::Strong(bits::setbit, REWRITE),
        "Sets or clears a bit of a value; needs a strong keyspace.",
    ),
    row(
        ("getbit", 3),
        ("bitmap", &["readonly", "fast"]),
        Keys::First,
        Run::Read(bits::getbit),
        "Returns a bit of a value.",
    ),
    row(
        ("bitcount", -2),
        ("bitmap", &["readonly"]),
        Keys::First,
        Run::Read(bits::bitcount),
        "Counts the bits of a value that are set.",
    ),
    row(
        ("lcs", -3),
        ("string", &["readonly"]),
        Keys::Pair,
        Run::Strong(lcs::lcs, "use GET of both keys and compare the values yourself"),
        "Returns what two values have in common, in its order; needs a strong keyspace.",
    ),
    row(
        ("object", -2),
        ("generic", &["readonly"]),
        Keys::None,
        Run::Subcommands(subcommands::OF_OBJECT),
        "Inspects the encoding of a value.",
    ),
    row(
        ("keys", 2),
        WALK,
        Keys::None,
        Run::Handler(scan::keys),
        "Returns all keys that match a pattern.",
    ),
    row(
        ("randomkey", 1),
        WALK,
        Keys::None,
        Run::Handler(scan::randomkey),
        "Returns some key of the keyspace.",
    ),
];
