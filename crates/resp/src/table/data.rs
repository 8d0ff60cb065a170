//! The data commands that this crate executes itself outside MULTI.

use kvorum_commands::KeySpec;

use super::{Command, Kind, Run, row};
use crate::{dbsize, flush, multi_key, object, scan, strings, transfer};

const WALK: Kind = ("generic", &["readonly"]);
const FLUSH: Kind = ("server", &["write"]);

/// How a command of `kvorum_commands` runs. All but COPY and [`Run::Strong`] work in eventual keyspaces.
pub(super) fn run(name: &str) -> Run {
    Run::Handler(match name {
        "get" => strings::get,
        "set" => strings::set,
        "setex" => strings::setex,
        "psetex" => strings::psetex,
        "strlen" => strings::strlen,
        "type" => strings::type_of,
        "ttl" => strings::ttl,
        "pttl" => strings::pttl,
        "expiretime" => strings::expiretime,
        "pexpiretime" => strings::pexpiretime,
        "copy" => transfer::copy,
        "mget" => multi_key::mget,
        "mset" => multi_key::mset,
        "del" | "unlink" => multi_key::del,
        "exists" => multi_key::exists,
        "touch" => multi_key::touch,
        "object|encoding" => object::encoding,
        "object|refcount" => object::refcount,
        "object|freq" => object::freq,
        "getrange" | "substr" | "getbit" | "bitcount" | "bitpos" | "bitfield_ro" => {
            return Run::Read;
        }
        _ => return Run::Strong,
    })
}

/// Commands on a whole keyspace, or on two.
pub(super) const DATA: &[Command] = &[
    row(
        ("scan", -2),
        WALK,
        &[],
        Run::Handler(scan::scan),
        "Walks the keys of the keyspace, with MATCH, COUNT and TYPE.",
    ),
    row(
        ("move", 3),
        ("generic", &["write", "fast"]),
        &[KeySpec::at(1, KeySpec::MODIFY)],
        Run::Handler(transfer::move_key),
        "Moves a key to another database.",
    ),
    row(
        ("swapdb", 3),
        ("server", &["write", "fast"]),
        &[],
        Run::Handler(transfer::swapdb),
        "Exchanges the keys of two databases.",
    ),
    row(("keys", 2), WALK, &[], Run::Handler(scan::keys), "Returns all keys that match a pattern."),
    row(
        ("randomkey", 1),
        WALK,
        &[],
        Run::Handler(scan::randomkey),
        "Returns some key of the keyspace.",
    ),
    row(
        ("dbsize", 1),
        ("server", &["readonly", "fast"]),
        &[],
        Run::Handler(dbsize::dbsize),
        "Counts the keys of the keyspace; on the cluster port, those of this node's slots.",
    ),
    row(
        ("flushdb", -1),
        FLUSH,
        &[],
        Run::Handler(flush::flushdb),
        "Deletes all keys of the keyspace.",
    ),
    row(
        ("flushall", -1),
        FLUSH,
        &[],
        Run::Handler(flush::flushall),
        "Deletes all keys of all databases.",
    ),
];
