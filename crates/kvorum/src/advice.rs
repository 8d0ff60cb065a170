//! Suggested shell commands for fixing a refused start and for restarting a node.

use std::env;
use std::fs;
use std::process;

use kvorum_node::Refusal;
use kvorum_server::config::{Inputs, quoted};

/// A problem, and below it what to do about it and the command that does it.
#[must_use]
pub fn advised(sentence: &str, advice: &str, command: &str) -> String {
    let command = if command.is_empty() { String::new() } else { format!(":\n    {command}") };
    format!("{sentence}\n  {advice}{command}")
}

/// Why a node refused to start with these settings, and the command with which it does.
#[must_use]
pub fn refusal(refusal: &Refusal, given: &Inputs) -> String {
    let Some(remedy) = &refusal.remedy else { return refusal.reason.clone() };
    // What somebody else starts, as another user perhaps, must not be started by hand.
    if process::id() == 1 || systemd_unit().is_some() {
        let settings = remedy.instead.iter().map(|(name, value)| format!("{name} = {value}"));
        let settings = settings.collect::<Vec<_>>().join(", ");
        return advised(&refusal.reason, remedy.advice, &(settings + &remedy.first));
    }
    let start = given.command_line(&program(), &remedy.instead);
    let first = if remedy.first.is_empty() { "" } else { " && " };
    advised(&refusal.reason, remedy.advice, &format!("{}{first}{start}", remedy.first))
}

/// The command that starts this node again, typed anywhere on its machine. Empty in a container, which
/// only those can start who are outside.
#[must_use]
pub fn start_again(given: &Inputs) -> String {
    if process::id() == 1 {
        return String::new();
    }
    if let Some(unit) = systemd_unit() {
        return format!("systemctl start {unit}");
    }
    // A shell that lacks a secret says so, instead of starting a node that nobody knows.
    let secrets = given.secrets().into_iter().map(|name| format!(": \"${{{name}:?}}\" && "));
    let start = secrets.collect::<String>() + &given.command_line(&program(), &[]);
    let place = env::current_dir().map(|place| place.to_string_lossy().into_owned());
    place.map_or(start.clone(), |place| format!("cd {} && {start}", quoted(&place)))
}

/// The service of systemd that runs this process, if one does.
fn systemd_unit() -> Option<String> {
    env::var_os("INVOCATION_ID")?;
    let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
    let unit = groups.lines().last()?.rsplit('/').next()?;
    // A service may also have started a shell, and somebody in it this process.
    let is_its_own = rustix::process::getppid().is_some_and(|parent| parent.as_raw_pid() == 1);
    (is_its_own && unit.ends_with(".service")).then(|| unit.to_owned())
}

/// This program as it can be typed anywhere.
fn program() -> String {
    let typed = env::args().next().unwrap_or_default();
    let path = || env::current_exe().ok().map(|path| path.to_string_lossy().into_owned());
    match typed.contains('/') {
        true => path().unwrap_or(typed),
        false => "kvorum".to_owned(),
    }
}
