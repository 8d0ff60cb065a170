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
    assert_eq!(kind("kvorum get k --node 1 --endpoint h:1"), ErrorKind::ArgumentConflict);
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

/// Flags that the page describes once: the name of a set, a command that has it, and its flags.
const SHARED: &[(&str, &str, &str)] = &[
    (
        "connection",
        "kvorum get",
        "--endpoint --node --user --password-file --token-file --tls-ca --tls-cert --tls-key",
    ),
    ("timeout", "kvorum get", "--timeout"),
    ("output", "kvorum get", "--output"),
    ("keyspace", "kvorum get", "--keyspace"),
    ("consistency", "kvorum get", "--consistency"),
    ("dry-run", "kvorum cluster drain", "--dry-run"),
    ("yes", "kvorum cluster drain", "--yes"),
    ("no-wait", "kvorum cluster drain", "--no-wait"),
    ("wait-timeout", "kvorum cluster drain", "--timeout"),
    ("users-file", "kvorum user list", "--users-file"),
];

/// All help texts on one page. A command refers to a shared set only if its help has the same lines.
fn page() -> String {
    let mut page = "\
# Commands

This page is generated from `kvorum COMMAND -h`; `--help` may say more. The settings of `kvorum server`
are in [configuration.md](configuration.md).

## Shared flags

Each command lists, after `Shared:`, which of these sets it takes.

```text
"
    .to_owned();
    let mut root = Cli::command().term_width(1000);
    root.build();
    let commands = leaves(&root);
    let mut sets = Vec::new();
    for &(name, source, flags) in SHARED {
        let source = commands.iter().find(|command| full_name(command) == source).unwrap();
        let help = help_lines(source);
        let describe = |flag: &str| {
            let found =
                help.iter().find(|line| line.split_whitespace().take(2).any(|word| word == flag));
            found.unwrap().clone()
        };
        let lines: Vec<String> = flags.split(' ').map(describe).collect();
        writeln!(page, "{name}:\n{}", lines.join("\n")).unwrap();
        sets.push((name, lines));
    }
    page.push_str("```\n");
    for command in std::iter::once(&root).chain(&commands) {
        let mut lines = help_lines(command);
        let mut shared = Vec::new();
        for (name, set) in &sets {
            if set.iter().all(|line| lines.contains(line)) {
                lines.retain(|line| !set.contains(line));
                shared.push(*name);
            }
        }
        if !shared.is_empty() {
            let examples = lines.iter().position(|line| line.starts_with("Example"));
            let at = examples.unwrap_or(lines.len());
            lines.insert(at, format!("Shared: {}", shared.join(", ")));
        }
        writeln!(page, "\n## {}\n\n```text\n{}\n```", full_name(command), lines.join("\n"))
            .unwrap();
    }
    page
}

fn full_name(command: &clap::Command) -> &str {
    command.get_bin_name().unwrap_or(command.get_name())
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
