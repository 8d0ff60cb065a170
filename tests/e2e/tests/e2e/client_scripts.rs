//! Commands that run the Python and Node.js scripts in `clients/`.

use std::process::Command;

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/clients");

/// The command that runs a client script; `None` if one of its libraries is neither installed nor
/// configured.
pub fn script(name: &str, libraries: &[&str]) -> Option<Command> {
    let is_python = name.ends_with(".py");
    let variable = if is_python { "KVORUM_E2E_PYTHON" } else { "KVORUM_E2E_NODE_PATH" };
    let configured = std::env::var(variable).ok();
    let interpreter = || {
        if is_python {
            return Command::new(configured.as_deref().unwrap_or("python3"));
        }
        let mut node = Command::new("node");
        node.envs(configured.iter().map(|path| ("NODE_PATH", path)));
        node
    };
    let (flag, probe) = if is_python {
        ("-c", format!("import {}; assert redis.VERSION >= (6,)", libraries.join(", ")))
    } else {
        ("-e", format!("{libraries:?}.forEach((name) => require.resolve(name))"))
    };
    if !interpreter().args([flag, &probe]).output().is_ok_and(|output| output.status.success()) {
        assert!(configured.is_none(), "{variable} lacks one of {libraries:?}");
        eprintln!("skipped {name}: set {variable} as .ci/run does");
        return None;
    }
    let mut command = interpreter();
    command.arg(format!("{SCRIPTS}/{name}"));
    Some(command)
}

/// The command that runs a PHP script; `None` if Predis is not installed.
pub fn predis_script(name: &str) -> Option<Command> {
    let probe = Command::new("php").args(["-r", "require 'Predis/Autoloader.php';"]).output();
    if !probe.is_ok_and(|output| output.status.success()) {
        eprintln!("skipped {name}: PHP or Predis is not installed");
        return None;
    }
    let mut command = Command::new("php");
    command.arg(format!("{SCRIPTS}/{name}"));
    Some(command)
}

/// Whether a program can be run. Says that the test is skipped if not.
pub fn is_installed(program: &str) -> bool {
    let output = Command::new(program).arg("--version").output();
    output.inspect_err(|error| eprintln!("skipped: {program}: {error}")).is_ok()
}

/// Runs a command that must succeed, and returns its output.
pub fn succeed(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{command:?}: {}\n{text}", output.status);
    text
}

/// The number in an environment variable that makes a test longer.
pub fn size(variable: &str, default: usize) -> usize {
    std::env::var(variable).map_or(default, |text| text.parse().expect(variable))
}
