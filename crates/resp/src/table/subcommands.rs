//! The rows of subcommands.

use super::other::{ADMIN, CLIENT, CLUSTER, PUBSUB, SCRIPT, SENTINEL, SERVER};
use super::{Command, Kind, Run, row};
use crate::call::{Call, Handled};
use crate::tracking::commands as tracking;
use crate::{
    acl, admin, client_list, cluster, connection, debug, functions, introspection, latency, memory,
    pause, pubsub, script_cache, script_kill, sentinel, slow_log,
};

const SLOT_KEYS: Kind = ("cluster", &["readonly"]);

const fn sub(
    name: (&'static str, i8),
    kind: Kind,
    handler: fn(&mut Call<'_, '_>) -> Handled,
    summary: &'static str,
) -> Command {
    row(name, kind, &[], Run::Handler(handler), summary)
}

/// Those of DEBUG.
pub(super) const OF_DEBUG: &[Command] = &[
    sub(("debug|set-active-expire", 3), ADMIN, debug::set_active_expire, "Has no effect here."),
    sub(("debug|protocol", 3), ADMIN, debug::protocol, "Answers with a reply of some kind."),
];

/// Those of FUNCTION.
pub(super) const OF_FUNCTION: &[Command] = &[
    sub(("function|load", -3), SCRIPT, functions::load, "Adds or replaces a library."),
    sub(("function|delete", 3), SCRIPT, functions::delete, "Deletes a library."),
    sub(("function|flush", -2), SCRIPT, functions::flush, "Deletes all libraries."),
    sub(("function|list", -2), SCRIPT, functions::list, "Describes the libraries."),
    sub(("function|dump", 2), SCRIPT, functions::dump, "Serializes all libraries."),
    sub(("function|restore", -3), SCRIPT, functions::restore, "Loads serialized libraries."),
    sub(("function|stats", 2), SCRIPT, functions::stats, "Counts libraries and functions."),
    sub(("function|kill", 2), SCRIPT, script_kill::kill, "The same as SCRIPT KILL."),
];

/// Those of LATENCY.
pub(super) const OF_LATENCY: &[Command] = &[
    sub(("latency|latest", 2), ADMIN, latency::latest, "Shows the last spike of each event."),
    sub(("latency|history", 3), ADMIN, latency::history, "Lists the spikes of an event."),
    sub(("latency|graph", 3), ADMIN, latency::graph, "Draws them."),
    sub(("latency|doctor", 2), ADMIN, latency::doctor, "Summarizes the spikes."),
    sub(("latency|reset", -2), ADMIN, latency::reset, "Forgets spikes."),
    sub(("latency|histogram", -2), ADMIN, latency::histogram, "Shows latency distributions."),
];

/// Those of MEMORY that name no key.
pub(super) const OF_MEMORY: &[Command] = &[
    sub(("memory|stats", 2), SERVER, memory::stats, "Shows the memory of this node."),
    sub(("memory|doctor", 2), SERVER, memory::doctor, "Says how full the index is."),
];

/// Those of MODULE.
pub(super) const OF_MODULE: &[Command] =
    &[sub(("module|list", 2), ADMIN, admin::module_list, "Lists nothing: there are no modules.")];

/// Those of SENTINEL.
pub(super) const OF_SENTINEL: &[Command] = &[
    sub(
        ("sentinel|get-master-addr-by-name", 3),
        SENTINEL,
        sentinel::master_address,
        "Returns the address of a healthy node.",
    ),
    sub(("sentinel|get-primary-addr-by-name", 3), SENTINEL, sentinel::master_address, "The same."),
    sub(("sentinel|master", 3), SENTINEL, sentinel::master, "Describes that node."),
    sub(("sentinel|primary", 3), SENTINEL, sentinel::master, "The same."),
    sub(
        ("sentinel|masters", 2),
        SENTINEL,
        sentinel::masters,
        "Describes it for each service name.",
    ),
    sub(("sentinel|primaries", 2), SENTINEL, sentinel::masters, "The same."),
    sub(
        ("sentinel|replicas", 3),
        SENTINEL,
        sentinel::replicas,
        "Describes the nodes that report themselves as replicas.",
    ),
    sub(("sentinel|slaves", 3), SENTINEL, sentinel::replicas, "The same."),
    sub(("sentinel|sentinels", 3), SENTINEL, sentinel::sentinels, "Describes the other nodes."),
    sub(
        ("sentinel|ckquorum", 3),
        SENTINEL,
        sentinel::check_quorum,
        "Checks that a majority is reachable.",
    ),
    sub(("sentinel|myid", 2), SENTINEL, sentinel::myid, "Returns the id of this node."),
];

/// Those of PUBSUB.
pub(super) const OF_PUBSUB: &[Command] = &[
    sub(("pubsub|channels", -2), PUBSUB, pubsub::channels, "Lists channels with subscribers."),
    sub(("pubsub|numsub", -2), PUBSUB, pubsub::numsub, "Counts the subscribers of channels."),
    sub(("pubsub|numpat", 2), PUBSUB, pubsub::numpat, "Counts the subscribed patterns."),
    sub(("pubsub|shardchannels", -2), PUBSUB, pubsub::channels, "Lists shard channels."),
    sub(("pubsub|shardnumsub", -2), PUBSUB, pubsub::numsub, "Counts their subscribers."),
];

/// Those of SCRIPT.
pub(super) const OF_SCRIPT: &[Command] = &[
    sub(("script|load", 3), SCRIPT, script_cache::load, "Caches a script on every node."),
    sub(("script|exists", -3), SCRIPT, script_cache::exists, "Tells which scripts are cached."),
    sub(("script|flush", -2), SCRIPT, script_cache::flush, "Empties the cache of every node."),
    sub(("script|show", 3), SCRIPT, script_cache::show, "Returns the source of a script."),
    sub(("script|kill", 2), SCRIPT, script_kill::kill, "Aborts the scripts that are running."),
];

/// Those of ACL.
pub(super) const OF_ACL: &[Command] = &[
    sub(("acl|whoami", 2), SERVER, acl::whoami, "Returns the name of the connection's user."),
    sub(("acl|cat", -2), SERVER, acl::cat, "Lists categories, or the commands of one."),
    sub(("acl|users", 2), ADMIN, acl::users, "Lists the names of the users."),
    sub(("acl|list", 2), ADMIN, acl::list, "Lists the users and what they may do."),
    sub(("acl|getuser", 3), ADMIN, acl::getuser, "Describes a user."),
    sub(("acl|setuser", -3), ADMIN, acl::setuser, "Creates or changes a user of the cluster."),
    sub(("acl|deluser", -3), ADMIN, acl::deluser, "Removes users from the cluster."),
    sub(("acl|genpass", -2), SERVER, acl::genpass, "Generates a random password."),
    sub(("acl|log", -2), ADMIN, acl::log, "Lists this node's denials and failed logins."),
];

/// Those of CLIENT.
pub(super) const OF_CLIENT: &[Command] = &[
    sub(("client|id", 2), CLIENT, connection::client_id, "Returns the connection's number."),
    sub(("client|getname", 2), CLIENT, connection::client_getname, "Returns its name."),
    sub(("client|setname", 3), CLIENT, connection::client_setname, "Names it."),
    sub(("client|setinfo", 4), CLIENT, connection::client_setinfo, "Names the client library."),
    sub(("client|info", 2), CLIENT, client_list::info, "Describes this connection."),
    sub(("client|list", -2), CLIENT, client_list::list, "Describes all connections."),
    sub(("client|kill", -3), CLIENT, client_list::kill, "Closes connections."),
    sub(("client|unblock", -3), CLIENT, client_list::unblock, "Ends a blocking command."),
    sub(("client|reply", 3), CLIENT, connection::client_reply, "Chooses which replies are sent."),
    sub(("client|tracking", -3), CLIENT, tracking::tracking, "Turns invalidations on or off."),
    sub(("client|caching", 3), CLIENT, tracking::caching, "Opts the next read in or out."),
    sub(("client|getredir", 2), CLIENT, tracking::getredir, "Returns where invalidations go."),
    sub(("client|trackinginfo", 2), CLIENT, tracking::info, "Describes the tracking mode."),
    sub(("client|pause", -3), CLIENT, pause::pause, "Holds the commands of the cluster."),
    sub(("client|unpause", 2), CLIENT, pause::unpause, "Ends the pause."),
    sub(("client|capa", -3), CLIENT, connection::client_capa, "Declares capabilities."),
    sub(("client|no-evict", 3), CLIENT, connection::client_on_off, "Has no effect here."),
    sub(("client|no-touch", 3), CLIENT, connection::client_on_off, "Has no effect here."),
];

/// Those of COMMAND.
pub(super) const OF_COMMAND: &[Command] = &[
    sub(("command|count", 2), SERVER, introspection::count, "Counts the commands."),
    sub(("command|docs", -2), SERVER, introspection::docs, "Documents commands."),
    sub(("command|getkeys", -4), SERVER, introspection::get_keys, "Finds the keys in a command."),
    sub(
        ("command|getkeysandflags", -4),
        SERVER,
        introspection::get_keys,
        "Also tells how they are used.",
    ),
    sub(("command|info", -2), SERVER, introspection::info, "Describes commands."),
    sub(("command|list", -2), SERVER, introspection::list, "Lists the names of commands."),
];

/// Those of CONFIG.
pub(super) const OF_CONFIG: &[Command] = &[
    sub(("config|get", -3), ADMIN, admin::config_get, "Shows settings."),
    sub(("config|set", -4), ADMIN, admin::config_set, "Changes settings."),
    sub(("config|resetstat", 2), ADMIN, admin::config_resetstat, "Resets the statistics."),
    sub(("config|rewrite", 2), ADMIN, admin::config_rewrite, "Refuses: there is no such file."),
];

/// Those of SLOWLOG.
pub(super) const OF_SLOWLOG: &[Command] = &[
    sub(("slowlog|get", -2), ADMIN, slow_log::get, "Shows the slow commands of this port."),
    sub(("slowlog|len", 2), ADMIN, slow_log::len, "Counts them."),
    sub(("slowlog|reset", 2), ADMIN, slow_log::reset, "Forgets them."),
];

/// Those of COMMANDLOG.
pub(super) const OF_COMMANDLOG: &[Command] = &[
    sub(
        ("commandlog|get", 4),
        ADMIN,
        slow_log::get,
        "Shows the slow or large commands of this port.",
    ),
    sub(("commandlog|len", 3), ADMIN, slow_log::len, "Counts them."),
    sub(("commandlog|reset", 3), ADMIN, slow_log::reset, "Forgets them."),
];

/// Those of CLUSTER.
pub(super) const OF_CLUSTER: &[Command] = &[
    sub(("cluster|info", 2), CLUSTER, cluster::info, "Summarizes the cluster."),
    sub(("cluster|slots", 2), CLUSTER, cluster::slots, "Maps slot ranges to nodes."),
    sub(("cluster|shards", 2), CLUSTER, cluster::shards, "Lists masters, slots and replicas."),
    sub(("cluster|nodes", 2), CLUSTER, cluster::nodes, "Describes all nodes."),
    sub(("cluster|replicas", 3), CLUSTER, cluster::replicas, "Describes a master's replicas."),
    sub(("cluster|slaves", 3), CLUSTER, cluster::replicas, "The same as REPLICAS."),
    sub(("cluster|myshardid", 2), CLUSTER, cluster::myshardid, "Returns the id of its shard."),
    sub(("cluster|myid", 2), CLUSTER, cluster::myid, "Returns the id of this node."),
    sub(("cluster|keyslot", 3), CLUSTER, cluster::keyslot, "Returns the slot of a key."),
    sub(("cluster|links", 2), CLUSTER, cluster::links, "Lists nothing: there is no bus."),
    sub(("cluster|countkeysinslot", 3), SLOT_KEYS, cluster::count_keys, "Counts a slot's keys."),
    sub(("cluster|getkeysinslot", 4), SLOT_KEYS, cluster::get_keys, "Lists a slot's keys."),
];
