//! COMMAND: introspection of the command table.

use kvorum_commands::{BeginSearch, FindKeys, KeySpec};
use kvorum_core::{Frame, glob};

use crate::arg::Arg;
use crate::call::{Call, Handled, Step};
use crate::dispatch::lookup;
use crate::encoder::Encoder;
use crate::error::ErrorReply;
use crate::since::since;
use crate::table::{COMMANDS, Command, Run, find};

/// A map with these names as its keys.
pub(crate) fn map(fields: impl IntoIterator<Item = (&'static str, Frame)>) -> Frame {
    Frame::Map(fields.into_iter().map(|(name, value)| (Frame::text(name), value)).collect())
}

/// `COMMAND`
pub(crate) fn all(call: &mut Call<'_, '_>) -> Handled {
    call.reply.array(COMMANDS.len());
    for command in COMMANDS.iter() {
        describe(command, call.reply);
    }
    Ok(Step::Replied)
}

/// `COMMAND COUNT`
pub(crate) fn count(call: &mut Call<'_, '_>) -> Handled {
    call.reply.count(COMMANDS.len() as u64);
    Ok(Step::Replied)
}

/// `COMMAND INFO [name …]`
pub(crate) fn info(call: &mut Call<'_, '_>) -> Handled {
    if call.args.len() == 2 {
        return all(call);
    }
    let names = call.args.get(2..).unwrap_or_default();
    call.reply.array(names.len());
    for name in names {
        match named(name.as_slice()) {
            Some((command, _)) => describe(command, call.reply),
            None => call.reply.null(),
        }
    }
    Ok(Step::Replied)
}

/// `COMMAND DOCS [name …]`
pub(crate) fn docs(call: &mut Call<'_, '_>) -> Handled {
    let found: Vec<_> = if call.args.len() == 2 {
        COMMANDS.iter().map(|command| (command, None)).collect()
    } else {
        call.args_from(2).iter().filter_map(|name| named(name.as_slice())).collect()
    };
    call.reply.map(found.len());
    for (command, parent) in found {
        document(command, parent, call.reply);
    }
    Ok(Step::Replied)
}

/// `COMMAND LIST [FILTERBY MODULE name | ACLCAT category | PATTERN pattern]`
pub(crate) fn list(call: &mut Call<'_, '_>) -> Handled {
    let words = call.args_from(2);
    let wanted = |command: &&Command| match words {
        [_, by, pattern] if by.is("PATTERN") => {
            glob::matches(&pattern.as_slice().to_ascii_lowercase(), command.name.as_bytes())
        }
        [_, by, category] if by.is("ACLCAT") => {
            categories(command).any(|own| category.is(own.trim_start_matches('@')))
        }
        [_, by, _] => !by.is("MODULE"),
        _ => true,
    };
    let known = |by: &Arg| by.is("PATTERN") || by.is("ACLCAT") || by.is("MODULE");
    match words {
        [] => {}
        [filter, by, _] if filter.is("FILTERBY") && known(by) => {}
        _ => return Err(ErrorReply::syntax()),
    }
    let names: Vec<&str> = every_command().filter(wanted).map(|command| command.name).collect();
    call.reply.array(names.len());
    for name in names {
        call.reply.bulk(name.as_bytes());
    }
    Ok(Step::Replied)
}

/// `COMMAND GETKEYS command [argument …]` and `COMMAND GETKEYSANDFLAGS`
pub(crate) fn get_keys(call: &mut Call<'_, '_>) -> Handled {
    let words = call.args.get(2..).unwrap_or_default();
    let command =
        lookup(words).command.map_err(|_| ErrorReply::err("Invalid command specified"))?;
    let specs = || command.keys.iter().filter(|spec| !spec.flags.contains(&"not_key"));
    if specs().next().is_none() {
        return Err(ErrorReply::err("The command has no key arguments"));
    }
    if !command.takes(words.len()) {
        return Err(ErrorReply::err("Invalid number of arguments specified for command"));
    }
    let keys = specs().flat_map(|spec| spec.indexes(words).map(|at| (at, spec.flags)));
    let keys: Vec<_> = keys.filter_map(|(at, flags)| Some((words.get(at)?, flags))).collect();
    if keys.is_empty() && !command.is_script() {
        return Err(ErrorReply::err("Invalid arguments specified for command"));
    }
    call.reply.array(keys.len());
    for (key, flags) in keys {
        if call.command.name == "command|getkeys" {
            call.reply.bulk(key.as_slice());
            continue;
        }
        let flags = match command.name {
            "set" if words.iter().skip(3).any(|word| word.is("GET")) => KeySpec::MODIFY,
            "set" => KeySpec::OVERWRITE,
            _ => flags.strip_suffix(&["variable_flags"]).unwrap_or(flags),
        };
        call.reply.array(2);
        call.reply.bulk(key.as_slice());
        call.reply.frame(&statuses(flags.iter().copied()));
    }
    Ok(Step::Replied)
}

/// The lines of `COMMAND HELP`, `CLIENT HELP` and the like.
pub(crate) fn help(parent: &Command, subcommands: &[Command], reply: &mut Encoder) {
    let name = parent.name.to_ascii_uppercase();
    reply.array(2 * subcommands.len() + 3);
    reply.simple(&format!("{name} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"));
    for subcommand in subcommands {
        reply.simple(&subcommand.short_name().to_ascii_uppercase());
        reply.simple(&format!("    {}", subcommand.summary));
    }
    reply.simple("HELP");
    reply.simple("    Prints this help.");
}

/// The command `name` or the subcommand `name|subname`, with its parent.
fn named(name: &[u8]) -> Option<(&'static Command, Option<&'static Command>)> {
    let Some(bar) = name.iter().position(|&byte| byte == b'|') else {
        return find(name).map(|command| (command, None));
    };
    let parent = find(name.get(..bar)?)?;
    let Run::Subcommands(subcommands) = parent.run else { return None };
    let own = subcommands.iter().find(|own| own.name.as_bytes().eq_ignore_ascii_case(name))?;
    Some((own, Some(parent)))
}

/// The commands and their subcommands.
pub(crate) fn every_command() -> impl Iterator<Item = &'static Command> {
    COMMANDS.iter().flat_map(|command| std::iter::once(command).chain(subcommands(command)))
}

const fn subcommands(command: &Command) -> &'static [Command] {
    match command.run {
        Run::Subcommands(subcommands) => subcommands,
        _ => &[],
    }
}

/// The ACL categories of a command, in redis-server's order.
pub(crate) fn categories(command: &Command) -> impl Iterator<Item = &'static str> {
    let name = command.name;
    // ACL rules must mean what they mean in redis-server, also where the flags here differ.
    let (group, flags): (&str, &[&str]) = match name {
        "client|kill" | "client|list" | "client|unblock" | "client|no-evict" | "client|pause"
        | "client|unpause" => ("connection", &["admin"]),
        "save" | "bgsave" | "shutdown" => ("server", &["admin"]),
        "role" | "lastsave" => ("server", &["admin", "fast"]),
        "lolwut" => ("server", &["readonly", "fast"]),
        "cluster|replicas" | "cluster|slaves" => ("cluster", &["admin"]),
        "readonly" | "readwrite" | "asking" => ("connection", &["fast"]),
        _ if command.changes_functions() => ("scripting", &["write"]),
        "wait" | "waitaof" => ("connection", &[]),
        "exec" => ("transactions", &[]),
        _ if command.top_name() == "command" => ("connection", &[]),
        _ if name.starts_with("cluster") => ("cluster", &[]),
        _ => (command.group, command.flags),
    };
    let has = |flag: &str| flags.contains(&flag);
    let sorts = name.starts_with("sort");
    let whole = matches!(name, "flushdb" | "flushall" | "keys" | "swapdb" | "restore");
    let candidates = [
        ((group == "generic" && !sorts) || whole || name == "dbsize", "@keyspace"),
        (has("readonly") && group != "scripting", "@read"),
        (has("write"), "@write"),
        (group == "set" || sorts, "@set"),
        (group.starts_with("sorted") || sorts, "@sortedset"),
        (group == "list" || sorts, "@list"),
        (group == "hash", "@hash"),
        (group == "string", "@string"),
        (group == "bitmap", "@bitmap"),
        (group == "hyperloglog", "@hyperloglog"),
        (group == "geo", "@geo"),
        (group == "stream", "@stream"),
        (group == "pubsub", "@pubsub"),
        (has("admin"), "@admin"),
        (has("fast"), "@fast"),
        (!has("fast"), "@slow"),
        (has("blocking"), "@blocking"),
        (has("admin") || sorts || whole || name == "info", "@dangerous"),
        (group == "connection", "@connection"),
        (group == "transactions", "@transaction"),
        (group == "scripting", "@scripting"),
    ];
    candidates.into_iter().filter_map(|(applies, name)| applies.then_some(name))
}

/// The first key, the last key and the step, and whether there are keys beyond them.
fn key_range(specs: &[KeySpec]) -> ([i64; 3], bool) {
    let mut range = [0; 3];
    let mut movable = false;
    for spec in specs {
        let (BeginSearch::Index(first), FindKeys::Range { last, step, .. }) =
            (spec.begin, spec.find)
        else {
            movable = true;
            continue;
        };
        let first = first as i64;
        let last = last as i64;
        let step = step as i64;
        let last = if last < 0 { last } else { first + last };
        match range {
            [0, ..] => range = [first, last, step],
            [start, end, 1] if end + 1 == first && step == 1 => range = [start, last, 1],
            _ => movable = true,
        }
    }
    (range, movable)
}

fn key_spec(spec: &KeySpec) -> Frame {
    let typed = |name, fields: Vec<(&'static str, Frame)>| {
        map(vec![("type", Frame::text(name)), ("spec", map(fields))])
    };
    let begin = match spec.begin {
        BeginSearch::Index(index) => Some(typed("index", vec![("index", Frame::count(index))])),
        BeginSearch::Keyword(word, from) => Some(typed(
            "keyword",
            vec![("keyword", Frame::text(word)), ("startfrom", Frame::count(from))],
        )),
        BeginSearch::Parsed(_) => None,
    };
    let numbers = |fields: [(&'static str, i64); 3]| {
        fields.map(|(name, number)| (name, Frame::Integer(number))).into()
    };
    let find = match spec.find {
        _ if begin.is_none() => typed("unknown", Vec::new()),
        FindKeys::Range { last, step, limit } => typed(
            "range",
            numbers([("lastkey", last as i64), ("keystep", step as i64), ("limit", limit as i64)]),
        ),
        FindKeys::Counted { step } => {
            typed("keynum", numbers([("keynumidx", 0), ("firstkey", 1), ("keystep", step as i64)]))
        }
    };
    map(vec![
        ("flags", statuses(spec.flags.iter().copied())),
        ("begin_search", begin.unwrap_or_else(|| typed("unknown", Vec::new()))),
        ("find_keys", find),
    ])
}

fn statuses(names: impl Iterator<Item = &'static str>) -> Frame {
    Frame::Set(names.map(Frame::simple).collect())
}

fn describe(command: &Command, reply: &mut Encoder) {
    let (range, movable) = key_range(command.keys);
    reply.array(10);
    reply.bulk(command.name.as_bytes());
    reply.integer(i64::from(command.arity));
    // redis-server hides `may_replicate`.
    let flags = command.flags.iter().copied();
    let flags = flags.filter(|flag| !matches!(*flag, "may_replicate" | "movablekeys"));
    reply.frame(&statuses(flags.chain(movable.then_some("movablekeys"))));
    range.into_iter().for_each(|number| reply.integer(number));
    reply.frame(&statuses(categories(command)));
    let tips = tips(command);
    reply.array(tips.len());
    for tip in tips {
        reply.bulk(tip.as_bytes());
    }
    reply.frame(&Frame::Set(command.keys.iter().map(key_spec).collect()));
    reply.array(subcommands(command).len());
    subcommands(command).iter().for_each(|subcommand| describe(subcommand, reply));
}

/// How a cluster client sends a command to several nodes and combines their replies. Functions, users
/// and settings belong to the whole cluster, so their commands need only one node.
fn tips(command: &Command) -> &'static [&'static str] {
    match command.name {
        "dbsize" => &["request_policy:all_shards", "response_policy:agg_sum"],
        "flushdb" | "flushall" => &["request_policy:all_shards", "response_policy:all_succeeded"],
        "keys" | "randomkey" => &["request_policy:all_shards"],
        "script|load" | "script|flush" => {
            &["request_policy:all_nodes", "response_policy:all_succeeded"]
        }
        "scan" => &["request_policy:special"],
        "mget" => &["request_policy:multi_shard"],
        "ping" => &["request_policy:all_shards", "response_policy:all_succeeded"],
        "info" | "function|stats" | "memory|doctor" | "memory|stats" => {
            &["request_policy:all_shards", "response_policy:special"]
        }
        "client|setinfo" | "client|setname" | "config|resetstat" | "slowlog|reset"
        | "commandlog|reset" => &["request_policy:all_nodes", "response_policy:all_succeeded"],
        "latency|doctor" | "latency|graph" | "latency|histogram" | "latency|history"
        | "latency|latest" => &["request_policy:all_nodes", "response_policy:special"],
        "latency|reset" | "slowlog|len" | "commandlog|len" => {
            &["request_policy:all_nodes", "response_policy:agg_sum"]
        }
        "slowlog|get" | "commandlog|get" => &["request_policy:all_nodes"],
        "script|exists" => &["request_policy:all_shards", "response_policy:agg_logical_and"],
        "script|kill" | "function|kill" => {
            &["request_policy:all_shards", "response_policy:one_succeeded"]
        }
        "wait" | "waitaof" => &["request_policy:all_shards", "response_policy:agg_min"],
        "mset" | "msetex" => &["request_policy:multi_shard", "response_policy:all_succeeded"],
        "del" | "unlink" | "exists" | "touch" => {
            &["request_policy:multi_shard", "response_policy:agg_sum"]
        }
        _ => &[],
    }
}

fn document(command: &Command, parent: Option<&Command>, reply: &mut Encoder) {
    let subcommands = subcommands(command);
    let group = parent.map_or(command.group, |parent| parent.group);
    reply.bulk(command.name.as_bytes());
    reply.map(if subcommands.is_empty() { 3 } else { 4 });
    reply.bulk(b"summary");
    reply.bulk(command.summary.as_bytes());
    reply.bulk(b"since");
    reply.bulk(since(command).as_bytes());
    reply.bulk(b"group");
    reply.bulk(group.as_bytes());
    if !subcommands.is_empty() {
        reply.bulk(b"subcommands");
        reply.map(subcommands.len());
        for subcommand in subcommands {
            document(subcommand, Some(command), reply);
        }
    }
}
