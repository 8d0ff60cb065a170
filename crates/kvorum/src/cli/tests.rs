//! The command line as a whole, and the page that describes it.

use std::ffi::OsStr;
use std::fmt::Write as _;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use clap::error::ErrorKind;

use super::*;

#[test]
fn the_definition_of_the_command_line_is_consistent() {
    Cli::command().debug_assert();
}

#[test]
fn the_page_of_commands_is_what_help_says() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/commands.md");
    let made = page();
    if std::env::var_os("KVORUM_BLESS").is_some() {
        fs::write(&path, &made).unwrap();
    }
    let written = fs::read_to_string(&path).unwrap_or_default();
    // Not assert_eq: two pages side by side help nobody.
    assert!(written == made, "run the tests of kvorum once with KVORUM_BLESS=1");
}

#[test]
fn every_command_has_an_example() {
    for leaf in leaves(&Cli::command()) {
        let after = leaf.get_after_help().map(ToString::to_string).unwrap_or_default();
        let name = leaf.get_name();
        assert!(after.contains("Example"), "{name} has no example");
        assert!(after.contains("kvorum "), "{name} has no example");
    }
}

/// The commands that do something, however deep they lie.
fn leaves(command: &clap::Command) -> Vec<clap::Command> {
    if !command.has_subcommands() {
        return vec![command.clone()];
    }
    command.get_subcommands().filter(|one| one.get_name() != "help").flat_map(leaves).collect()
}

#[test]
fn impossible_command_lines_are_wrong_usage() {
    let kind = |line: &str| Cli::try_parse_from(line.split(' ')).unwrap_err().kind();
    assert_eq!(kind("kvorum frobnicate"), ErrorKind::InvalidSubcommand);
    assert_eq!(kind("kvorum put key"), ErrorKind::MissingRequiredArgument);
    assert_eq!(kind("kvorum get k --consistency most"), ErrorKind::ValueValidation);
    assert_eq!(kind("kvorum dev --nodes 0"), ErrorKind::ValueValidation);
    assert_eq!(kind("kvorum dev --ephemeral --data-dir d"), ErrorKind::ArgumentConflict);
    assert_eq!(kind("kvorum put k v --ttl soon"), ErrorKind::ValueValidation);
    assert_eq!(kind("kvorum bench --value-size 16777217"), ErrorKind::ValueValidation);
    assert_eq!(kind("kvorum repair quarantine drop --all"), ErrorKind::MissingRequiredArgument);
    assert_eq!(kind("kvorum repair quarantine drop"), ErrorKind::MissingRequiredArgument);
    assert_eq!(kind("kvorum bench --operations 5 --duration 1s"), ErrorKind::ArgumentConflict);
}

#[test]
fn values_may_look_like_flags() {
    for value in ["-", "-1", "--x"] {
        let line = ["kvorum", "put", "key", value];
        assert!(Cli::try_parse_from(line).is_ok(), "{value}");
    }
}

#[test]
fn keys_and_values_may_be_any_bytes() {
    let odd = OsStr::from_bytes(b"\xff\n");
    let key = |command| vec![OsStr::new("kvorum"), OsStr::new(command), odd];
    let mut lines = ["get", "del", "exists", "ttl"].map(key).to_vec();
    lines.push([key("put"), vec![odd]].concat());
    lines.push(["kvorum", "scan", "--prefix"].iter().map(OsStr::new).chain([odd]).collect());
    for line in lines {
        assert!(Cli::try_parse_from(&line).is_ok(), "{line:?}");
    }
}

#[test]
fn help_texts_fit_without_rewrapping() {
    let root = Cli::command();
    for command in leaves(&root).iter().chain([&root]) {
        let after = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        for line in after.lines() {
            assert!(line.chars().count() <= 100, "{line}");
        }
    }
}

/// What the page describes once: the name of a set, a command that has it, and its members, which
/// are flags, arguments or earlier sets.
const SHARED: &[(&str, &str, &str)] = &[
    ("connection", "get", "--endpoint --node --user --password-file --tls-ca --tls-cert --tls-key"),
    ("token", "get", "--token-file"),
    ("timeout", "get", "--timeout"),
    ("output", "get", "--output"),
    ("yes", "cluster drain", "--yes"),
    ("client", "get", "@connection @token @timeout @output"),
    ("data", "get", "@client --keyspace --consistency"),
    ("wait", "cluster wait", "@connection @token @output --timeout"),
    ("change", "cluster drain", "@wait @yes --dry-run --no-wait"),
    ("node", "cluster drain", "<NODE>"),
    ("ttl", "put", "--ttl"),
    ("raw", "get", "--raw"),
    ("config", "server", "--config"),
    ("completion", "key rotate", "--wait"),
    ("resp-endpoint", "export", "--resp-endpoint"),
    (
        "keyspace-settings",
        "keyspace create",
        "--mode --replication-factor --regions --no-regions --leader-region --no-leader-region \
         --max-size --eviction --partitions --consistency --read-consistency --write-consistency \
         --database --no-database",
    ),
    ("location", "backup create", "<LOCATION>"),
    ("backup-key", "backup create", "--key-file"),
    ("users-file", "user list", "--users-file"),
    ("roles", "user add", "--role"),
    ("grant-scope", "role add", "--keyspace --prefix"),
];

/// Arguments whose description only repeats the heading.
const OBVIOUS: &[&str] = &[
    "<KEY>  The key",
    "<KEYS>...  The keys",
    "<NAME>  The keyspace",
    "<NAME>  User name",
    "<NAME>  Role name",
    "<USER>  User name",
];

/// The name of a shared set, with its `@`, and the lines that it stands for.
type Set = (String, Vec<String>);

/// All help texts on one page.
fn page() -> String {
    let mut root = Cli::command().term_width(1000);
    root.build();
    let commands = leaves(&root);
    let exit_codes = root.get_after_help().unwrap();
    let mut page = format!(
        "\
# Commands

This page is generated from `kvorum COMMAND -h`; `--help` or `kvorum help COMMAND` may say more.
`kvorum --version` (`-V`) prints the version. The settings of `kvorum server` are in
[configuration.md](configuration.md).

{exit_codes}

## Shared flags

`@NAME` under a command stands for all the flags of that set.

```text
"
    );
    let mut sets = Vec::new();
    for &(name, source, members) in SHARED {
        let help = help_lines(commands.iter().find(|one| path_of(one) == source).unwrap());
        let describe = |member: &str| {
            if member.starts_with('@') {
                return member.to_owned();
            }
            let defines = |line: &&String| {
                line.starts_with(' ') && line.split_whitespace().take(2).any(|word| word == member)
            };
            help.iter().find(defines).unwrap().clone()
        };
        let lines: Vec<String> = members.split(' ').map(describe).collect();
        writeln!(page, "@{name}\n{}", flag_list(&lines).join("\n")).unwrap();
        sets.push((format!("@{name}"), lines));
    }
    page.push_str("```\n");
    page.extend(commands.iter().map(|command| section(command, &sets)));
    page
}

/// The help of a command under its usage. It refers to a set only if it has the same lines.
fn section(command: &clap::Command, sets: &[Set]) -> String {
    let mut flags = help_lines(&command.clone().after_help(""));
    let mut lines = vec![flags.remove(0)];
    let usage = flags.remove(0).strip_prefix("Usage: kvorum ").unwrap().replace(" [OPTIONS]", "");
    lines.extend(command.get_visible_aliases().map(|alias| format!("Alias: {alias}")));
    flags.retain(|line| !OBVIOUS.contains(&line.trim()));
    for (name, set) in sets {
        if set.iter().all(|line| flags.contains(line)) {
            flags.retain(|line| !set.contains(line));
            flags.push(name.clone());
        }
    }
    lines.extend(flag_list(&flags));
    let after = command.get_after_help().unwrap().to_string() + "\n";
    // A first example that is the bare command only repeats the heading.
    let after = after.replace(&format!(":\n  kvorum {}\n", path_of(command)), ":\n");
    let adds_something = |line: &&str| !matches!(*line, "Example:" | "Examples:");
    let after: Vec<&str> = after.lines().map(str::trim).filter(adds_something).collect();
    let text = format!("{}\n\n{}", lines.join("\n"), after.join("\n").trim());
    // Other pages link to the heading, so it must not change with the arguments.
    let path = path_of(command);
    let usage = if usage == path { String::new() } else { format!("{usage}\n") };
    format!("\n## kvorum {path}\n\n```text\n{usage}{}\n```\n", text.trim_end())
}

/// A line for each flag, and one for all the sets.
fn flag_list(members: &[String]) -> Vec<String> {
    let (sets, mut lines): (Vec<_>, Vec<_>) =
        members.iter().cloned().partition(|member| member.starts_with('@'));
    lines.extend((!sets.is_empty()).then(|| format!("  {}", sets.join(" "))));
    lines
}

fn path_of(command: &clap::Command) -> &str {
    command.get_bin_name().unwrap().trim_start_matches("kvorum ")
}

/// The short help without padding, `--help` and the settings, which have a page of their own.
fn help_lines(command: &clap::Command) -> Vec<String> {
    let settings = |arg: clap::Arg| match arg.get_help_heading() {
        Some("Settings") => arg.hide(true),
        _ => arg,
    };
    let help = command.clone().term_width(1000).mut_args(settings).render_help().to_string();
    help.lines()
        .filter(|line| !["", "Arguments:", "Options:"].contains(&line.trim()))
        .filter(|line| !line.trim().starts_with("-h, --help"))
        .map(|line| {
            let indent = if line.starts_with(' ') { "  " } else { "" };
            let cells: Vec<_> =
                line.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect();
            format!("{indent}{}", cells.join("  "))
        })
        .collect()
}
