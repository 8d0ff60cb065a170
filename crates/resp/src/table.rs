//! The command table. Dispatch, arity errors, COMMAND, HELP and metrics all derive from one row per
//! command.

mod data;
mod index;
mod other;
mod subcommands;

pub(crate) use index::{find, index_of};

use std::ops::RangeFrom;
use std::sync::LazyLock;

use kvorum_commands::{BeginSearch, FindKeys, KeySpec, Spec};

use crate::call::{Call, Handled};
use data::DATA;
use other::OTHER;

/// A command, or a subcommand of one.
#[derive(Clone, Copy)]
pub(crate) struct Command {
    /// In lower case; of a subcommand `parent|name`.
    pub(crate) name: &'static str,
    /// How many words it has, its name included; negative: at least so many.
    pub(crate) arity: i8,
    /// redis-server's names of its properties.
    pub(crate) flags: &'static [&'static str],
    /// Which of its words are keys.
    pub(crate) keys: &'static [KeySpec],
    /// The group it is documented in.
    pub(crate) group: &'static str,
    /// What it does, in one sentence.
    pub(crate) summary: &'static str,
    /// How it is executed.
    pub(crate) run: Run,
    /// Its definition in `kvorum_commands`, which runs in MULTI whatever `run` is.
    pub(crate) spec: Option<&'static Spec>,
    /// Whether it starts only after the earlier commands: it blocks, changes how they are treated,
    /// or must see their effects outside its own partition.
    pub(crate) waits: bool,
    /// Whether it is about pub/sub or scripts, and so counts against the
    /// [time budget](crate::time_budget).
    pub(crate) uses_broker: bool,
    /// Whether it subscribes or unsubscribes. Its replies are pushes, which CLIENT REPLY does not
    /// suppress.
    pub(crate) changes_subscriptions: bool,
    /// Whether its keys count as hits and misses.
    pub(crate) counts_lookups: bool,
    /// Whether it may be part of a [packed batch](crate::packed), whatever its arguments are.
    pub(crate) is_packed: bool,
    /// Its position among all commands and subcommands.
    pub(crate) id: usize,
}

/// How a command is executed outside MULTI.
#[derive(Clone, Copy)]
pub(crate) enum Run {
    /// By a function.
    Handler(fn(&mut Call<'_, '_>) -> Handled),
    /// By its plan, which reads one string and works in every keyspace.
    Read,
    /// By its plan, which needs a strong keyspace.
    Strong,
    /// By the subcommand that its first argument names.
    Subcommands(&'static [Command]),
}

impl Command {
    /// Whether so many words, the name included, are right.
    pub(crate) fn takes(&self, words: usize) -> bool {
        let arity = usize::from(self.arity.unsigned_abs());
        if self.arity < 0 { words >= arity } else { words == arity }
    }

    /// Whether the word at `index` is a key, whatever the other words are.
    pub(crate) fn is_key(&self, index: usize) -> bool {
        self.keys.iter().any(|keys| match (keys.begin, keys.find) {
            (BeginSearch::Index(first), FindKeys::Range { last, step, .. }) => {
                index.checked_sub(first).is_some_and(|offset| {
                    offset.is_multiple_of(step) && (last == -1 || offset.cast_signed() <= last)
                })
            }
            _ => false,
        })
    }

    /// Whether it is one of the EVAL and FCALL families.
    pub(crate) fn is_script(&self) -> bool {
        self.name.starts_with("eval") || self.name.starts_with("fcall")
    }

    /// Whether its arguments may be stored, so that the keyspace decides how long they may be.
    pub(crate) fn takes_values(&self) -> bool {
        self.spec.is_some() || self.is_script()
    }

    /// Whether its plan is a step that the leader interprets.
    pub(crate) fn is_interpreted(&self) -> bool {
        self.spec.is_some_and(|spec| matches!(spec.run, kvorum_commands::Run::Interpret(_)))
    }

    /// Whether it may change data.
    pub(crate) fn writes(&self) -> bool {
        self.flags.contains(&"write") || matches!(self.name, "exec" | "eval" | "evalsha" | "fcall")
    }

    /// Whether it may change data or functions, or publish.
    pub(crate) fn changes_anything(&self) -> bool {
        self.writes() || self.name.ends_with("publish") || self.changes_functions()
    }

    pub(crate) fn changes_functions(&self) -> bool {
        matches!(
            self.name,
            "function|load" | "function|restore" | "function|delete" | "function|flush"
        )
    }

    /// Whether it reads or writes keys.
    pub(crate) fn touches_data(&self) -> bool {
        self.writes()
            || self.flags.contains(&"readonly")
            || self.name == "watch"
            || self.is_script()
    }

    /// The name of its parent, or else its own.
    pub(crate) fn top_name(&self) -> &'static str {
        self.name.split_once('|').map_or(self.name, |(parent, _)| parent)
    }

    /// The name without that of the parent.
    pub(crate) fn short_name(&self) -> &'static str {
        self.name.split_once('|').map_or(self.name, |(_, name)| name)
    }
}

const fn row(
    (name, arity): (&'static str, i8),
    (group, flags): (&'static str, &'static [&'static str]),
    keys: &'static [KeySpec],
    run: Run,
    summary: &'static str,
) -> Command {
    let spec = None;
    let waits = false;
    let uses_broker = false;
    let changes_subscriptions = false;
    Command {
        name,
        arity,
        flags,
        keys,
        group,
        summary,
        run,
        spec,
        waits,
        uses_broker,
        changes_subscriptions,
        counts_lookups: false,
        is_packed: false,
        id: 0,
    }
}

type Kind = (&'static str, &'static [&'static str]);

/// All commands: the rows of this crate, and the other commands of `kvorum_commands`.
pub(crate) static COMMANDS: LazyLock<Vec<Command>> = LazyLock::new(|| {
    let own = || DATA.iter().chain(OTHER);
    let derived = kvorum_commands::specs().filter(|spec| own().all(|row| row.name != spec.name));
    let with_spec = |row: &Command| Command {
        spec: kvorum_commands::specs().find(|spec| spec.name == row.name),
        ..*row
    };
    let mut ids = 0..;
    let mut commands: Vec<Command> = derived.map(|spec| derive(spec, &mut ids)).collect();
    commands.extend(own().map(|row| register(with_spec(row), &mut ids)));
    commands
});

fn derive(spec: &'static Spec, ids: &mut RangeFrom<usize>) -> Command {
    let Spec { name, arity, group, flags, keys, summary, run } = *spec;
    let id = ids.next().unwrap_or_default();
    let run = match run {
        kvorum_commands::Run::Subcommands(own) => {
            let added = if name == "memory" { subcommands::OF_MEMORY } else { &[] };
            let mut rows: Vec<Command> = own.iter().map(|spec| derive(spec, ids)).collect();
            rows.extend(added.iter().map(|row| register(*row, ids)));
            Run::Subcommands(rows.leak())
        }
        _ => data::run(name),
    };
    let row = row((name, arity), (group, flags), keys, run, summary);
    classify(Command { id, spec: Some(spec), ..row })
}

/// Numbers and classifies a row of this crate, and then its subcommands.
fn register(command: Command, ids: &mut RangeFrom<usize>) -> Command {
    let id = ids.next().unwrap_or_default();
    let run = match command.run {
        Run::Subcommands(own) => {
            Run::Subcommands(own.iter().map(|row| register(*row, ids)).collect::<Vec<_>>().leak())
        }
        run => run,
    };
    classify(Command { id, run, ..command })
}

/// Computes the properties that dispatch asks of every command.
fn classify(command: Command) -> Command {
    let Command { name, group, flags, keys, run, .. } = command;
    let has_one_key = matches!(
        keys,
        [KeySpec { begin: BeginSearch::Index(1), find: FindKeys::Range { last: 0, .. }, .. }]
    );
    // The patterns of SORT_RO name further keys, and a shard channel is no key.
    let is_plain =
        has_one_key && !flags.contains(&"blocking") && name != "sort_ro" && group != "pubsub";
    Command {
        is_packed: is_plain && (matches!(run, Run::Read | Run::Strong) || name == "get"),
        waits: flags.contains(&"blocking")
            || matches!(
                name,
                "config|set"
                    | "flushdb"
                    | "flushall"
                    | "swapdb"
                    | "wait"
                    | "move"
                    | "copy"
                    | "monitor"
                    | "client|tracking"
                    | "config|resetstat"
                    | "info"
            )
            || command.changes_functions(),
        counts_lookups: flags.contains(&"readonly")
            && !command.keys.is_empty()
            && !command.is_script(),
        uses_broker: matches!(group, "pubsub" | "scripting") && !name.starts_with("function"),
        changes_subscriptions: group == "pubsub" && name.ends_with("subscribe"),
        ..command
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn docs_list_every_command_and_mark_strong_only() {
        let page = include_str!("../../../docs/reference/redis-compat.md");
        for command in COMMANDS.iter() {
            let name = format!("`{}`", command.name.to_uppercase());
            let line = page.lines().find(|line| line.starts_with('|') && line.contains(&name));
            let line = line
                .unwrap_or_else(|| panic!("{name} is missing in docs/reference/redis-compat.md"));
            let strong = line.starts_with("| in strong keyspaces");
            let needs_strong = |row: &Command| matches!(row.run, Run::Strong);
            let refused = match command.run {
                Run::Subcommands(subcommands) => subcommands.iter().all(needs_strong),
                _ => needs_strong(command),
            };
            assert_eq!(strong, refused, "{name}");
        }
    }

    #[test]
    fn rows_are_consistent() {
        for command in COMMANDS.iter() {
            assert!(command.arity != 0 && command.summary.ends_with('.'), "{}", command.name);
            assert_eq!(command.name, command.name.to_lowercase());
            if let Run::Subcommands(subcommands) = command.run {
                for own in subcommands {
                    assert!(own.name.starts_with(&format!("{}|", command.name)), "{}", own.name);
                    assert!(own.arity.unsigned_abs() >= 2);
                }
            }
        }
    }
}
