//! CONFIG, TIME and other small commands about the server.

use std::collections::BTreeSet;

use kvorum_commands::Runtime;
use kvorum_control::{Command, KeyspaceSpec};
use kvorum_core::limits::BUSY_REPLY_THRESHOLD;
use kvorum_core::{CachePolicy, Error, Frame, KeyspaceId, NotifyFlags, Verbs, glob};
use kvorum_node::NodeView;

use crate::arg::Arg;
use crate::call::{Call, Handled, Step};
use crate::connection::REDIS_VERSION;
use crate::database::{DATABASES, name_of, unassigned_number};
use crate::error::{ErrorReply, layout_unknown};
use crate::server::Server;
use crate::tunables::{Tunables, parse_value};
use crate::{cluster_settings, import_mode, notifications, sentinel};

/// `TIME`: the wall clock of this node, in milliseconds' precision.
pub(crate) fn time(call: &mut Call<'_, '_>) -> Handled {
    let wall_ms = call.calls.now().wall_ms;
    call.reply.array(2);
    call.reply.bulk((wall_ms / 1000).to_string().as_bytes());
    call.reply.bulk((wall_ms % 1000 * 1000).to_string().as_bytes());
    Ok(Step::Replied)
}

/// `LASTSAVE`: every acknowledged write is durable.
pub(crate) fn lastsave(call: &mut Call<'_, '_>) -> Handled {
    call.frame(&Frame::count(call.calls.now().wall_ms / 1000))
}

/// `LOLWUT`
pub(crate) fn lolwut(call: &mut Call<'_, '_>) -> Handled {
    call.reply.text(&format!("kvorum {}, Redis ver. {REDIS_VERSION}\n", env!("CARGO_PKG_VERSION")));
    Ok(Step::Replied)
}

/// `SAVE` and `BGSAVE`. Success would tell a backup script that there is a file to copy.
pub(crate) fn save(_: &mut Call<'_, '_>) -> Handled {
    Err(ErrorReply::err(
        "kvorum writes no RDB file, and every acknowledged write is on disk already; use `kvorum backup create` for a backup; nothing was executed",
    ))
}

/// `SHUTDOWN`
pub(crate) fn shutdown(_: &mut Call<'_, '_>) -> Handled {
    Err(ErrorReply::err("a node is stopped with SIGTERM; nothing was executed"))
}

/// `MODULE LIST`
pub(crate) fn module_list(call: &mut Call<'_, '_>) -> Handled {
    call.frame(&Frame::Array(Vec::new()))
}

/// The policy of the selected database.
pub(crate) fn cache_policy(call: &Call<'_, '_>) -> CachePolicy {
    cache_policy_of(call.client.keyspace, call.calls.node())
}

pub(crate) fn cache_policy_of(keyspace: KeyspaceId, node: &dyn NodeView) -> CachePolicy {
    node.cluster()
        .map(|cluster| CachePolicy::of(&cluster.metadata.settings, keyspace))
        .unwrap_or_default()
}

/// The commands that give the selected database a size limit or an eviction policy.
fn change_cache_policy(
    call: &mut Call<'_, '_>,
    spec: KeyspaceSpec,
) -> Result<Vec<Command>, ErrorReply> {
    let old = cache_policy(call);
    let new = spec.cache_policy(old);
    // The policy that this node knows may be outdated, so the control plane decides if it can.
    let can_ask =
        !call.client.is_unassigned() && call.is_strong() && call.calls.node().cluster().is_some();
    if spec == KeyspaceSpec::default() || new == old && !can_ask {
        return Ok(Vec::new());
    }
    if let Some(error) = call.client.missing_keyspace() {
        return Err(error.into());
    }
    if spec.evicts(old) {
        call.calls.check(call.client.keyspace, |permissions, keyspace| {
            permissions.check_prefix(keyspace, b"", Verbs::DELETE)
        })?;
    }
    let name = name_of(call.client.keyspace, call.calls.node().layout().as_deref())
        .ok_or_else(layout_unknown)?;
    let entry = format!(
        "alter keyspace {name} max_size={} eviction={}",
        new.max_bytes,
        new.eviction.name()
    );
    call.calls.principal.note_administration(&entry);
    Ok(vec![match unassigned_number(call.client.keyspace) {
        Some(number) => {
            Command::CreateKeyspace(name, KeyspaceSpec { database: Some(Some(number)), ..spec })
        }
        None => Command::AlterKeyspace(name, spec),
    }])
}

/// What `CONFIG GET` tells: the settings of redis-server that clients ask for, with the values
/// that describe this server.
fn parameters(call: &Call<'_, '_>) -> [(&'static str, String); 16] {
    let cache = cache_policy(call);
    let layout = call.calls.node().layout();
    let numbers = layout
        .iter()
        .flat_map(|layout| layout.keyspaces())
        .filter_map(|keyspace| keyspace.database);
    let databases = u32::from(numbers.fold(DATABASES - 1, u16::max)) + 1;
    let strong_limit = call.is_strong().then(|| call.calls.node().request_memory().max_value());
    [
        ("appendfsync", "always".to_owned()),
        ("appendonly", "yes".to_owned()),
        ("cluster-enabled", if call.server.is_cluster() { "yes" } else { "no" }.to_owned()),
        ("databases", databases.to_string()),
        (import_mode::PARAMETER, if import_mode::is_on(call) { "yes" } else { "no" }.to_owned()),
        ("maxclients", call.calls.node().max_connections().unwrap_or_default().to_string()),
        ("maxmemory", cache.max_bytes.to_string()),
        ("maxmemory-policy", cache.eviction.name().to_owned()),
        ("latency-tracking", "yes".to_owned()),
        (sentinel::NAMES_SETTING, sentinel::names(call.calls.node())),
        (NotifyFlags::SETTING, notifications::flags(call.calls.node()).to_string()),
        ("port", call.server.port.to_string()),
        ("proto-max-bulk-len", strong_limit.unwrap_or(call.max_value).to_string()),
        ("requirepass", String::new()),
        ("save", String::new()),
        ("timeout", "0".to_owned()),
    ]
}

/// `CONFIG GET pattern [pattern …]`
pub(crate) fn config_get(call: &mut Call<'_, '_>) -> Handled {
    let mut found = Vec::from(parameters(call));
    let cluster = call.calls.node().cluster();
    let shared = |name: &str| cluster.as_ref()?.metadata.settings.get(name).cloned();
    let queued =
        |name: &str| Some(call.client.transaction.as_ref()?.deferred.tunable(name)?.to_string());
    found.extend(call.server.tunables.values(|name| shared(name).or_else(|| queued(name))));
    let wanted = |name: &str| {
        let name = name.as_bytes();
        let matches = |pattern: &Arg| glob::matches(&pattern.as_slice().to_ascii_lowercase(), name);
        call.args_from(2).iter().any(matches)
    };
    found.retain(|(name, _)| wanted(name));
    found.sort_unstable();
    call.reply.map(found.len());
    for (name, value) in found {
        call.reply.bulk(name.as_bytes());
        call.reply.bulk(value.as_bytes());
    }
    Ok(Step::Replied)
}

/// `CONFIG SET parameter value [parameter value …]`: a parameter that cannot be changed accepts its
/// present value.
pub(crate) fn config_set(call: &mut Call<'_, '_>) -> Handled {
    if !call.args.len().is_multiple_of(2) {
        return Err(ErrorReply::syntax());
    }
    let known = parameters(call);
    let mut changes = Vec::new();
    let mut flags = None;
    let mut shared = Vec::new();
    let mut cache = KeyspaceSpec::default();
    let mut named = BTreeSet::new();
    for pair in call.args_from(2).chunks(2) {
        let [name, value] = pair else { return Err(ErrorReply::syntax()) };
        let text = name.text();
        let failed = |why: &str| {
            ErrorReply::err(format!(
                "CONFIG SET failed (possibly related to argument '{text}') - {why}"
            ))
        };
        let tunable = Tunables::find(&text);
        if !named.insert(tunable.map_or_else(|| text.to_ascii_lowercase(), str::to_owned)) {
            return Err(failed("duplicate parameter"));
        }
        if let Some(tunable) = tunable {
            let value = parse_value(&value.text());
            let value =
                value.ok_or_else(|| failed("argument couldn't be parsed into an integer"))?;
            let least = Tunables::least(tunable);
            if value < least {
                let most = i64::MAX;
                return Err(failed(&format!(
                    "argument must be between {least} and {most} inclusive"
                )));
            }
            changes.push((tunable, value));
            continue;
        }
        if name.is("maxmemory") {
            let bytes = parse_value(&value.text()).and_then(|bytes| u64::try_from(bytes).ok());
            cache.max_size = Some(bytes.ok_or_else(|| failed("argument must be a memory value"))?);
            continue;
        }
        if name.is("maxmemory-policy") {
            cache.eviction =
                Some(value.text().parse().map_err(|error: Error| failed(&error.to_string()))?);
            continue;
        }
        if name.is(import_mode::PARAMETER) {
            if !value.is("yes") && !value.is("no") {
                return Err(failed("argument must be 'yes' or 'no'"));
            }
            shared.extend(import_mode::change(call, value.is("yes"))?);
            continue;
        }
        if name.is(sentinel::NAMES_SETTING) {
            if !value.as_slice().iter().all(|byte| (b' '..=b'~').contains(byte)) {
                return Err(failed("names are printable ASCII, separated by spaces"));
            }
            shared.push((sentinel::NAMES_SETTING.to_owned(), value.text()));
            continue;
        }
        if name.is(NotifyFlags::SETTING) {
            let invalid = || failed("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.");
            flags = Some(NotifyFlags::parse(&value.text()).ok_or_else(invalid)?);
            continue;
        }
        let Some((_, present)) = known.iter().find(|(parameter, _)| name.is(parameter)) else {
            let what = "Unknown option or number of arguments for CONFIG SET";
            return Err(ErrorReply::err(format!("{what} - '{text}'")));
        };
        if !value.is(present) {
            return Err(failed("can't set immutable config"));
        }
    }

    if let Some(flags) = flags.filter(|new| *new != notifications::flags(call.calls.node())) {
        notifications::check_change(call, flags)?;
        shared.push((NotifyFlags::SETTING.to_owned(), flags.to_string()));
    }
    // Leaders enforce these two, so they are cluster state.
    for name in [BUSY_REPLY_THRESHOLD, Runtime::STREAM_BLOCK_SETTING] {
        let Some((_, value)) = changes.iter().find(|(changed, _)| *changed == name) else {
            continue;
        };
        let value = value.to_string();
        let cluster = call.calls.node().cluster();
        let present = cluster.and_then(|cluster| cluster.metadata.settings.get(name).cloned());
        let is_same = present.or_else(|| Tunables::default_of(name)).as_ref() == Some(&value);
        // This node's copy may be outdated, so the control plane decides if it can.
        if !is_same || call.client.transaction.is_none() {
            shared.push((name.to_owned(), value));
        }
    }
    let changes_cache = cache.cache_policy(cache_policy(call)) != cache_policy(call);
    if let Some(transaction) = &mut call.client.transaction {
        // A transaction cannot wait for the metadata group.
        if let Some(name) = shared
            .first()
            .map(|(name, _)| name.as_str())
            .or(changes_cache.then_some("the cache policy"))
        {
            return Err(ErrorReply::err(format!(
                "{name} cannot be changed inside a transaction; nothing was executed"
            )));
        }
        changes.into_iter().for_each(|(name, value)| transaction.deferred.set_tunable(name, value));
        return call.simple("OK");
    }
    let tune = move |server: &Server| {
        changes.into_iter().for_each(|(name, value)| server.tunables.set(name, value));
    };
    let mut commands = change_cache_policy(call, cache)?;
    for (name, value) in shared {
        call.calls.principal.note_administration(&format!("set {name} to '{value}'"));
        commands.push(Command::Set { name, value });
    }
    if !commands.is_empty() {
        return Ok(cluster_settings::administer(call, commands, |finish| tune(finish.server)));
    }
    tune(call.server);
    call.simple("OK")
}

/// Whether `CONFIG SET` stores this setting in the cluster's metadata, and could have given it this value.
#[must_use]
pub fn is_cluster_setting(name: &str, value: &str) -> bool {
    match name {
        NotifyFlags::SETTING => NotifyFlags::parse(value).is_some(),
        sentinel::NAMES_SETTING => value.bytes().all(|byte| (b' '..=b'~').contains(&byte)),
        BUSY_REPLY_THRESHOLD | Runtime::STREAM_BLOCK_SETTING => {
            value.parse::<i64>().is_ok_and(|number| number >= 0)
        }
        _ => false,
    }
}

/// `CONFIG RESETSTAT`
pub(crate) fn config_resetstat(call: &mut Call<'_, '_>) -> Handled {
    call.server.meters.reset(call.calls.node().status().key_stats);
    call.simple("OK")
}

/// `CONFIG REWRITE`
pub(crate) fn config_rewrite(_: &mut Call<'_, '_>) -> Handled {
    Err(ErrorReply::err("The server is running without a config file"))
}
