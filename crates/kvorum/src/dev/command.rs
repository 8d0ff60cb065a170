//! Parser of console commands.

use super::cuts::list;
use super::process::Action;

/// What `help` says.
pub const HELP: &str = "\
What can be typed here:
  kill 2        end the process of node 2, as kill -9 does; it stays down
  start 2       start it again, on its data
  pause 2       let it hang: it keeps its connections and answers nothing
  resume 2      let it go on
  cut 1 2,3     partition node 1 from nodes 2 and 3
  heal          undo all faults
  add           start another node, which joins the cluster
  drain 2       move all replicas off node 2
  status        show the state of each node
Ctrl-C, or the end of input, stops all nodes.";

/// A line of the console.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Do something to a node.
    Do(Action, u32),
    /// Let nothing through any more between these and those.
    Cut(Vec<u32>, Vec<u32>),
    /// End all faults.
    Heal,
    /// Change the members.
    Resize(Resize),
    /// Tell how the nodes are.
    Status,
    /// Tell what can be typed.
    Help,
}

/// A change of the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resize {
    /// Start another node.
    Add,
    /// Move all replicas off a node.
    Drain(u32),
}

/// Reads a line about a cluster of these nodes; nothing if it is blank.
///
/// # Errors
/// What is wrong with it and how it is right, in one sentence.
pub fn parse(line: &str, nodes: &[u32]) -> Result<Option<Command>, String> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let Some((&name, arguments)) = words.split_first() else { return Ok(None) };
    let one = || match arguments {
        [node] => number(node, nodes),
        _ => Err(format!("{name} needs the number of one node: {name} 2")),
    };
    let to_one = |action| one().map(|node| Command::Do(action, node));
    let alone = |command| match arguments {
        [] => Ok(command),
        _ => Err(format!("{name} stands alone")),
    };
    let command = match name {
        "kill" => to_one(Action::Kill),
        "start" => to_one(Action::Start),
        "pause" => to_one(Action::Pause),
        "resume" => to_one(Action::Resume),
        "cut" => cut(arguments, nodes),
        "add" => alone(Command::Resize(Resize::Add)),
        "drain" => one().map(|node| Command::Resize(Resize::Drain(node))),
        "heal" => alone(Command::Heal),
        "status" => alone(Command::Status),
        "help" => alone(Command::Help),
        _ => Err(format!("unknown command {name:?}; type help for a list")),
    };
    command.map(Some)
}

fn cut(arguments: &[&str], nodes: &[u32]) -> Result<Command, String> {
    let [some, others] = arguments else {
        return Err("cut needs the nodes of both sides: cut 1 2,3".to_owned());
    };
    let side = |text: &str| -> Result<Vec<u32>, String> {
        text.split(',').map(|node| number(node, nodes)).collect()
    };
    let (some, others) = (side(some)?, side(others)?);
    match some.iter().find(|node| others.contains(node)) {
        Some(both) => Err(format!("node {both} cannot be on both sides of a cut")),
        None => Ok(Command::Cut(some, others)),
    }
}

fn number(text: &str, nodes: &[u32]) -> Result<u32, String> {
    let node = text.parse().ok().filter(|node| nodes.contains(node));
    node.ok_or_else(|| format!("unknown node {text:?}; the nodes are {}", list(nodes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_help_shows_is_understood() {
        for line in HELP.lines().filter(|line| line.starts_with("  ")) {
            let example = line[..16].trim();
            assert!(matches!(parse(example, &[1, 2, 3]), Ok(Some(_))), "{example}");
        }
        let cut = Command::Cut(vec![1], vec![2, 3]);
        assert_eq!(parse(" cut  1 2,3\r", &[1, 2, 3]), Ok(Some(cut)));
        assert_eq!(parse("kill 2", &[1, 2]), Ok(Some(Command::Do(Action::Kill, 2))));
        assert_eq!(parse(" ", &[1]), Ok(None));
    }

    #[test]
    fn mistakes_are_named() {
        for (line, complaint) in [
            ("kill", "kill needs the number of one node: kill 2"),
            ("kill 1 2", "kill needs the number of one node: kill 2"),
            ("kill 4", "unknown node \"4\"; the nodes are 1, 2, 3"),
            ("pause two", "unknown node \"two\"; the nodes are 1, 2, 3"),
            ("cut 1", "cut needs the nodes of both sides: cut 1 2,3"),
            ("cut 1 2,", "unknown node \"\"; the nodes are 1, 2, 3"),
            ("cut 1,2 2,3", "node 2 cannot be on both sides of a cut"),
            ("heal 2", "heal stands alone"),
            ("fix", "unknown command \"fix\"; type help for a list"),
        ] {
            assert_eq!(parse(line, &[1, 2, 3]), Err(complaint.to_owned()), "{line}");
        }
    }
}
