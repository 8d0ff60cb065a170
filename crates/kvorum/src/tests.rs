//! Parses the command lines in the manual, including those that need other hosts and cannot be run.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Parser;

use crate::cli::Cli;

#[test]
fn documented_command_lines_parse() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut checked = 0;
    let mut failures = Vec::new();
    for page in pages(&root.join("docs")).into_iter().chain([root.join("README.md")]) {
        for words in invocations(&fs::read_to_string(&page).unwrap()) {
            checked += 1;
            // Clap also returns the output of --help and --version as errors.
            if let Some(error) = Cli::try_parse_from(&words).err().filter(clap::Error::use_stderr) {
                failures.push(format!("{}: {}\n{error}", page.display(), words.join(" ")));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(checked >= 100, "found only {checked} command lines");
}

#[test]
fn invocations_exclude_prose_output_and_shell_syntax() {
    let page = r#"
kvorum in prose
```sh
(umask 077; kvorum key new > key) && systemctl start kvorum  # not run; kvorum top
A=b kvorum export | docker exec node1 kvorum import - 2>&1
```
```console
db1$ target/release/kvorum put 'a;b' \
    "c d"
kvorum in output
```
"#;
    let expected = [
        vec!["kvorum", "key", "new"],
        vec!["kvorum", "export"],
        vec!["kvorum", "import", "-"],
        vec!["target/release/kvorum", "put", "a;b", "c d"],
    ];
    assert_eq!(invocations(page), expected);
}

/// The Markdown files below a directory, without the design notes.
fn pages(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() && !path.ends_with("design") {
            found.extend(pages(&path));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            found.push(path);
        }
    }
    found
}

/// The words of each invocation of kvorum in the fenced blocks of a page.
fn invocations(page: &str) -> Vec<Vec<String>> {
    let page = page.replace("\\\n", " ");
    let mut found = Vec::new();
    for block in page.split("```").skip(1).step_by(2) {
        let is_console = block.starts_with("console");
        for line in block.lines().skip(1) {
            let input =
                if is_console { line.split_once("$ ").map_or("", |(_, rest)| rest) } else { line };
            found.extend(commands(input).iter().filter_map(|words| invocation(words)));
        }
    }
    found
}

/// The words from the binary's name up to the first redirection, if the command runs kvorum.
fn invocation(words: &[String]) -> Option<Vec<String>> {
    let is_binary = |word: &String| word == "kvorum" || word.ends_with("release/kvorum");
    let (prefix, rest) = words.split_at(words.iter().position(is_binary)?);
    let runs = prefix.iter().all(|word| word.contains('=') || word == "sudo")
        || prefix.iter().any(|word| word == "exec");
    let is_redirection = |word: &str| word.starts_with(['<', '>']) || word.starts_with("2>");
    runs.then(|| rest.iter().take_while(|word| !is_redirection(word)).cloned().collect())
}

/// Splits a line of shell into commands, and those into unquoted words. Nothing is expanded.
fn commands(line: &str) -> Vec<Vec<String>> {
    let mut commands = Vec::new();
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match character {
            '#' if word.is_none() => break,
            '\'' | '"' => {
                let quoted = characters.by_ref().take_while(|next| *next != character);
                word.get_or_insert_default().extend(quoted);
            }
            ' ' => words.extend(word.take()),
            '|' | '&' | ';' | '(' | ')' => {
                words.extend(word.take());
                commands.push(std::mem::take(&mut words));
            }
            _ => word.get_or_insert_default().push(character),
        }
    }
    words.extend(word);
    commands.push(words);
    commands
}
