//! The rows of the commands about connections, servers, pub/sub and transactions.

use kvorum_commands::KeySpec;

use super::{Command, Kind, Run, row, subcommands};
use crate::{admin, cluster, connection, info, login, monitor, pubsub, role, transactions};

const TRANSACTION: Kind = ("transactions", &["noscript", "loading", "stale", "fast"]);
const CONNECTION: Kind = ("connection", &["noscript", "loading", "stale", "fast"]);
pub(super) const CLIENT: Kind = ("connection", &["noscript", "loading", "stale"]);
pub(super) const SERVER: Kind = ("server", &["loading", "stale"]);
pub(super) const ADMIN: Kind = ("server", &["admin", "noscript", "loading", "stale"]);
pub(super) const CLUSTER: Kind = ("cluster", &["loading", "stale", "fast"]);
pub(super) const PUBSUB: Kind = ("pubsub", &["pubsub", "loading", "stale"]);
pub(super) const SCRIPT: Kind = ("scripting", &["noscript", "stale"]);
pub(super) const SENTINEL: Kind = ("sentinel", &["noscript", "loading", "stale"]);
const STATUS: Kind = ("server", &["loading", "stale", "fast"]);
const SUBSCRIBE: Kind = ("pubsub", &["pubsub", "noscript", "loading", "stale"]);
const PUBLISH: Kind = ("pubsub", &["pubsub", "loading", "stale", "fast"]);
const SHARD_CHANNELS: &[KeySpec] = &[KeySpec::range(1, -1, 1, &["not_key"])];

/// Commands that name no key, or keep others for later.
pub(super) const OTHER: &[Command] = &[
    row(("ping", -1), CONNECTION, &[], Run::Handler(connection::ping), "Answers PONG."),
    row(("echo", 2), CONNECTION, &[], Run::Handler(connection::echo), "Answers with its argument."),
    row(
        ("hello", -1),
        CONNECTION,
        &[],
        Run::Handler(login::hello),
        "Chooses the version of the protocol and greets.",
    ),
    row(
        ("auth", -2),
        CONNECTION,
        &[],
        Run::Handler(login::auth),
        "Logs in; user@keyspace selects a keyspace as well.",
    ),
    row(
        ("select", 2),
        CONNECTION,
        &[],
        Run::Handler(connection::select),
        "Selects a database; the first write to an unassigned one creates its keyspace.",
    ),
    row(
        ("reset", 1),
        CONNECTION,
        &[],
        Run::Handler(connection::reset),
        "Goes back to the settings of a new connection.",
    ),
    row(("quit", -1), CONNECTION, &[], Run::Handler(connection::quit), "Closes the connection."),
    row(
        ("wait", 3),
        CONNECTION,
        &[],
        Run::Handler(crate::wait::wait),
        "Waits until so many further replicas have the writes of the connection.",
    ),
    row(
        ("kv.consistency", -1),
        CONNECTION,
        &[],
        Run::Handler(connection::consistency),
        "Sets the connection's consistency: READ and WRITE, each with a level or default.",
    ),
    row(
        ("acl", -2),
        SERVER,
        &[],
        Run::Subcommands(subcommands::OF_ACL),
        "Shows the current user; lets administrators list and change users.",
    ),
    row(
        ("client", -2),
        CLIENT,
        &[],
        Run::Subcommands(subcommands::OF_CLIENT),
        "Inspects and configures client connections.",
    ),
    row(
        ("command", -1),
        SERVER,
        &[],
        Run::Subcommands(subcommands::OF_COMMAND),
        "Describes the commands.",
    ),
    row(
        ("config", -2),
        ADMIN,
        &[],
        Run::Subcommands(subcommands::OF_CONFIG),
        "Shows settings under the names of redis-server.",
    ),
    row(
        ("debug", -2),
        ADMIN,
        &[],
        Run::Subcommands(subcommands::OF_DEBUG),
        "Debugging commands for testing servers and clients.",
    ),
    row(
        ("function", -2),
        SCRIPT,
        &[],
        Run::Subcommands(subcommands::OF_FUNCTION),
        "Manages the function libraries of the cluster.",
    ),
    row(
        ("waitaof", 4),
        CONNECTION,
        &[],
        Run::Handler(connection::waitaof),
        "Returns how many replicas have synced the last write of the connection.",
    ),
    row(("role", 1), STATUS, &[], Run::Handler(role::role), "Returns the role of this node."),
    row(
        ("lastsave", 1),
        STATUS,
        &[],
        Run::Handler(admin::lastsave),
        "Returns the time up to which writes are durable: now.",
    ),
    row(
        ("save", 1),
        STATUS,
        &[],
        Run::Handler(admin::save),
        "Refuses, and says how to take a backup.",
    ),
    row(
        ("bgsave", -1),
        STATUS,
        &[],
        Run::Handler(admin::save),
        "Refuses, and says how to take a backup.",
    ),
    row(
        ("shutdown", -1),
        STATUS,
        &[],
        Run::Handler(admin::shutdown),
        "Refuses, and says how to stop a node.",
    ),
    row(("lolwut", -1), STATUS, &[], Run::Handler(admin::lolwut), "Returns the version."),
    row(
        ("monitor", 1),
        ADMIN,
        &[],
        Run::Handler(monitor::monitor),
        "Streams the commands that arrive on this port.",
    ),
    row(
        ("latency", -2),
        ADMIN,
        &[],
        Run::Subcommands(subcommands::OF_LATENCY),
        "Reports the latencies of commands.",
    ),
    row(("module", -2), ADMIN, &[], Run::Subcommands(subcommands::OF_MODULE), "Lists modules."),
    row(
        ("sentinel", -2),
        SENTINEL,
        &[],
        Run::Subcommands(subcommands::OF_SENTINEL),
        "Names a healthy node for Sentinel clients.",
    ),
    row(("info", -1), SERVER, &[], Run::Handler(info::info), "Shows node statistics."),
    row(
        ("slowlog", -2),
        ADMIN,
        &[],
        Run::Subcommands(subcommands::OF_SLOWLOG),
        "Lists slow commands.",
    ),
    row(
        ("commandlog", -2),
        ADMIN,
        &[],
        Run::Subcommands(subcommands::OF_COMMANDLOG),
        "Lists slow and large commands.",
    ),
    row(
        ("time", 1),
        ("server", &["loading", "stale", "fast"]),
        &[],
        Run::Handler(admin::time),
        "Returns the wall clock of this node.",
    ),
    row(
        ("cluster", -2),
        CLUSTER,
        &[],
        Run::Subcommands(subcommands::OF_CLUSTER),
        "Describes the topology, on the cluster port.",
    ),
    row(
        ("readonly", 1),
        CLUSTER,
        &[],
        Run::Handler(connection::by_any_replica::<true>),
        "Lets any replica answer the connection's reads of strong keyspaces.",
    ),
    row(
        ("readwrite", 1),
        CLUSTER,
        &[],
        Run::Handler(connection::by_any_replica::<false>),
        "Undoes READONLY.",
    ),
    row(("asking", 1), CLUSTER, &[], Run::Handler(cluster::asking), "Has no effect here."),
    row(
        ("multi", 1),
        TRANSACTION,
        &[],
        Run::Handler(transactions::multi),
        "Begins a transaction, which needs a strong keyspace.",
    ),
    row(
        ("exec", 1),
        TRANSACTION,
        &[],
        Run::Handler(transactions::exec),
        "Executes the commands since MULTI together.",
    ),
    row(
        ("discard", 1),
        TRANSACTION,
        &[],
        Run::Handler(transactions::discard),
        "Ends a transaction without executing it.",
    ),
    row(
        ("watch", -2),
        TRANSACTION,
        &[KeySpec::range(1, -1, 1, KeySpec::INSPECT)],
        Run::Handler(transactions::watch),
        "Lets the next transaction fail if one of the keys changes; needs a strong keyspace.",
    ),
    row(
        ("unwatch", 1),
        TRANSACTION,
        &[],
        Run::Handler(transactions::unwatch),
        "Forgets the watched keys.",
    ),
    row(
        ("subscribe", -2),
        SUBSCRIBE,
        &[],
        Run::Handler(pubsub::subscribe),
        "Subscribes to channels.",
    ),
    row(
        ("psubscribe", -2),
        SUBSCRIBE,
        &[],
        Run::Handler(pubsub::subscribe),
        "Subscribes to the channels that match patterns.",
    ),
    row(
        ("ssubscribe", -2),
        SUBSCRIBE,
        SHARD_CHANNELS,
        Run::Handler(pubsub::subscribe),
        "Subscribes to shard channels.",
    ),
    row(
        ("unsubscribe", -1),
        SUBSCRIBE,
        &[],
        Run::Handler(pubsub::unsubscribe),
        "Unsubscribes from channels.",
    ),
    row(
        ("punsubscribe", -1),
        SUBSCRIBE,
        &[],
        Run::Handler(pubsub::unsubscribe),
        "Unsubscribes from patterns.",
    ),
    row(
        ("sunsubscribe", -1),
        SUBSCRIBE,
        SHARD_CHANNELS,
        Run::Handler(pubsub::unsubscribe),
        "Unsubscribes from shard channels.",
    ),
    row(
        ("publish", 3),
        PUBLISH,
        &[],
        Run::Handler(pubsub::publish),
        "Sends a message to a channel.",
    ),
    row(
        ("spublish", 3),
        PUBLISH,
        &[KeySpec::at(1, &["not_key"])],
        Run::Handler(pubsub::publish),
        "Sends a message to a shard channel.",
    ),
    row(
        ("pubsub", -2),
        PUBSUB,
        &[],
        Run::Subcommands(subcommands::OF_PUBSUB),
        "Inspects the subscriptions of the cluster.",
    ),
    row(
        ("script", -2),
        SCRIPT,
        &[],
        Run::Subcommands(subcommands::OF_SCRIPT),
        "Manages the script cache.",
    ),
];
