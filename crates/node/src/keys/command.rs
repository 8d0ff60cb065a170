//! Starts `master_key_command`: through `sh`, or directly on a system without one, such as the
//! container image.
//!
//! No error quotes the command, which may contain a password.

use std::io;
use std::process::Stdio;

use tokio::process::{Child, Command};

/// Unquoted, these are operators, expansions or patterns.
const SHELL_SYNTAX: &str = "|&;<>()$`*?[\n";

/// Starts a command line with its standard output piped. Dropping the child kills it.
pub(super) fn spawn(line: &str) -> io::Result<Child> {
    spawn_with("sh", line)
}

fn spawn_with(shell: &str, line: &str) -> io::Result<Child> {
    match start(Command::new(shell).arg("-c").arg(line)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => spawn_directly(line),
        started => started,
    }
}

fn spawn_directly(line: &str) -> io::Result<Child> {
    let words = split(line).map_err(|syntax| {
        io::Error::other(format!(
            "it contains {syntax}, and this system has no shell (sh); use only a program and its \
             arguments, quoted where necessary"
        ))
    })?;
    let (program, arguments) = words.split_first().ok_or(io::Error::other("it is empty"))?;
    start(Command::new(program).args(arguments)).map_err(|error| {
        io::Error::other(format!(
            "cannot start its program: {error}; this system has no shell (sh), so the program \
             must be an executable whose interpreter and libraries are present"
        ))
    })
}

fn start(command: &mut Command) -> io::Result<Child> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true).spawn()
}

/// Splits a line into words by the quoting rules of the POSIX shell. The error names syntax that
/// a shell would interpret, so that a line never means something else without one.
fn split(line: &str) -> Result<Vec<String>, &'static str> {
    const UNCLOSED: &str = "an unclosed quote";
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut characters = line.trim_start().chars();
    while let Some(character) = characters.next() {
        match character {
            '\n' if characters.as_str().trim().is_empty() => break,
            ' ' | '\t' => words.extend(word.take()),
            '\\' => match characters.next() {
                Some('\n') => {}
                escaped => word.get_or_insert_default().push(escaped.unwrap_or('\\')),
            },
            '\'' => {
                let (quoted, rest) = characters.as_str().split_once('\'').ok_or(UNCLOSED)?;
                word.get_or_insert_default().push_str(quoted);
                characters = rest.chars();
            }
            '"' => {
                let word = word.get_or_insert_default();
                loop {
                    match characters.next().ok_or(UNCLOSED)? {
                        '"' => break,
                        '$' | '`' => return Err("an expansion"),
                        '\\' => match characters.next().ok_or(UNCLOSED)? {
                            '\n' => {}
                            escaped @ ('"' | '\\' | '$' | '`') => word.push(escaped),
                            other => word.extend(['\\', other]),
                        },
                        other => word.push(other),
                    }
                }
            }
            '=' if words.is_empty() && word.as_deref().is_some_and(is_variable_name) => {
                return Err("a variable assignment");
            }
            '#' if word.is_none() => return Err("a comment"),
            '~' if word.is_none() => return Err("an expansion"),
            _ if SHELL_SYNTAX.contains(character) => {
                return Err("a shell operator, expansion or pattern");
            }
            _ => word.get_or_insert_default().push(character),
        }
    }
    words.extend(word);
    Ok(words)
}

fn is_variable_name(word: &str) -> bool {
    word.chars().all(|character| character.is_ascii_alphanumeric() || character == '_')
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_SHELL: &str = "/nowhere/sh";

    async fn output(shell: &str, line: &str) -> io::Result<String> {
        let output = spawn_with(shell, line)?.wait_with_output().await?;
        assert!(output.status.success(), "{line}");
        Ok(String::from_utf8(output.stdout).unwrap())
    }

    #[tokio::test]
    async fn argument_splitting_without_shell_matches_sh() {
        for arguments in [
            "kv get  -field=key\tsecret/kvorum \n",
            r#"'a b' "c d" e\ f '' "" a'b'"c""#,
            r#"'$HOME | *' "\$ \" \\ \n ' ;" \| a#b a~ {c} grün"#,
            "a \\\n b\\\nc \"d\\\ne\" 'f\ng'",
        ] {
            let line = format!(" printf '<%s>' {arguments}");
            let direct = output(NO_SHELL, &line).await.unwrap();
            assert_eq!(direct, output("sh", &line).await.unwrap(), "{line}");
        }
    }

    #[tokio::test]
    async fn shell_syntax_requires_shell() {
        for line in [
            "echo hunter2 | cat",
            "true && echo hunter2",
            "echo hunter2; true",
            "echo hunter2\ntrue",
            "echo hunter2 2>&1",
            "echo $(echo hunter2)",
            "echo \"`echo hunter2`\"",
            "echo \"hunter2$HOME\"",
            "echo hunter2 ~",
            "echo hunter2*",
            "echo hunter2 # comment",
            "TOKEN=x echo hunter2",
        ] {
            assert!(output("sh", line).await.unwrap().starts_with("hunter2"), "{line}");
            let error = output(NO_SHELL, line).await.unwrap_err().to_string();
            assert!(error.contains("has no shell") && !error.contains("hunter2"), "{error}");
        }
    }

    #[tokio::test]
    async fn errors_without_shell_do_not_leak_command() {
        for (line, reason) in [
            ("/nowhere/hunter2", "cannot start its program"),
            ("echo 'hunter2", "unclosed quote"),
            ("echo \"hunter2", "unclosed quote"),
            (" ", "empty"),
        ] {
            let error = output(NO_SHELL, line).await.unwrap_err().to_string();
            assert!(error.contains(reason) && !error.contains("hunter2"), "{error}");
        }
    }
}
