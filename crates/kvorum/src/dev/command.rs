//! Parser of console commands.

use super::cuts::list;
use super::process::Action;
use super::regions::Regions;
use crate::node_arg;

/// What `help` says.
pub const HELP: &str = "\
What can be typed here:
  kill 2        end the process of node 2, as kill -9 does; it stays down
  start 2       start it again, on its data
  pause 2       let it hang: it keeps its connections and answers nothing
  resume 2      let it go on
  cut 1 2,3     partition node 1 from nodes 2 and 3
  cut eu        with --regions: partition a region from all others
  cut eu us     with --regions: cut the link between two regions
  heal          undo all faults
  add           start another node, which joins the cluster
  add us        with --regions: start it in this region instead of the smallest
  drain 2       move all replicas off node 2
  status        show the state of each node
A node is given by number or by name: 2 or node-2.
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
    /// Start another node, in this region or else the smallest.
    Add(Option<&'static str>),
    /// Move all replicas off a node.
    Drain(u32),
}

/// Reads a line about a cluster of these nodes; nothing if it is blank.
///
/// # Errors
/// What is wrong with it and how it is right, in one sentence.
pub fn parse(line: &str, nodes: &[u32], regions: &Regions) -> Result<Option<Command>, String> {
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
        "cut" => cut(arguments, nodes, regions),
        "add" => match arguments {
            [] => Ok(Command::Resize(Resize::Add(None))),
            [region] => regions.find(region).map(|name| Command::Resize(Resize::Add(Some(name)))),
            _ => Err("add takes at most one region: add us".to_owned()),
        },
        "drain" => one().map(|node| Command::Resize(Resize::Drain(node))),
        "heal" => alone(Command::Heal),
        "status" => alone(Command::Status),
        "help" => alone(Command::Help),
        _ => Err(format!("unknown command {name:?}; type help for a list")),
    };
    command.map(Some)
}

fn cut(arguments: &[&str], nodes: &[u32], regions: &Regions) -> Result<Command, String> {
    let is_word = |text: &str| text.starts_with(char::is_alphabetic) && !text.starts_with("node-");
    let is_region = |text: &str| regions.count() > 0 && is_word(text);
    let side = |text: &str| -> Result<Vec<u32>, String> {
        let part = |part| match is_region(part) {
            true => regions.find(part).map(|name| regions.nodes_in(name)),
            false => number(part, nodes).map(|node| vec![node]),
        };
        Ok(text.split(',').map(part).collect::<Result<Vec<_>, _>>()?.concat())
    };
    let (some, others) = match arguments {
        [some, others] => (side(some)?, side(others)?),
        [region] if is_word(region) => {
            let some = regions.nodes_in(regions.find(region)?);
            let others = nodes.iter().copied().filter(|node| !some.contains(node)).collect();
            (some, others)
        }
        _ if regions.count() > 0 => {
            return Err("cut needs a region or both sides: cut eu, cut 1 2,3".to_owned());
        }
        _ => return Err("cut needs the nodes of both sides: cut 1 2,3".to_owned()),
    };
    match some.iter().find(|node| others.contains(node)) {
        Some(both) => Err(format!("node {both} cannot be on both sides of a cut")),
        None if some.is_empty() || others.is_empty() => {
            Err("one side of this cut has no nodes".to_owned())
        }
        None => Ok(Command::Cut(some, others)),
    }
}

fn number(text: &str, nodes: &[u32]) -> Result<u32, String> {
    let node = node_arg::number(text).ok().filter(|node| nodes.contains(node));
    node.ok_or_else(|| format!("unknown node {text:?}; the nodes are {}", list(nodes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_help_shows_is_understood() {
        let parse = |line, nodes: &[u32]| parse(line, nodes, &Regions::spread(3, 3));
        for line in HELP.lines().filter(|line| line.starts_with("  ")) {
            let example = line[..16].trim();
            assert!(matches!(parse(example, &[1, 2, 3]), Ok(Some(_))), "{example}");
        }
        let cut = Command::Cut(vec![1], vec![2, 3]);
        assert_eq!(parse(" cut  1 2,3\r", &[1, 2, 3]), Ok(Some(cut)));
        assert_eq!(parse("kill 2", &[1, 2]), Ok(Some(Command::Do(Action::Kill, 2))));
        assert_eq!(parse("kill node-2", &[1, 2]), Ok(Some(Command::Do(Action::Kill, 2))));
        assert_eq!(parse("cut node-1 us", &[1, 2]), Ok(Some(Command::Cut(vec![1], vec![2]))));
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
            ("cut eu", "unknown region \"eu\"; this cluster was started without --regions"),
            ("heal 2", "heal stands alone"),
            ("fix", "unknown command \"fix\"; type help for a list"),
        ] {
            let parsed = parse(line, &[1, 2, 3], &Regions::default());
            assert_eq!(parsed, Err(complaint.to_owned()), "{line}");
        }
    }

    #[test]
    fn a_region_stands_for_its_nodes() {
        let of_one_region = parse("cut eu", &[1, 2], &Regions::spread(1, 2));
        assert_eq!(of_one_region, Err("one side of this cut has no nodes".to_owned()));
        let parse = |line| parse(line, &[1, 2, 3, 4], &Regions::spread(3, 4));
        assert_eq!(parse("cut eu"), Ok(Some(Command::Cut(vec![1, 4], vec![2, 3]))));
        assert_eq!(parse("cut us,3 eu"), Ok(Some(Command::Cut(vec![2, 3], vec![1, 4]))));
        assert_eq!(parse("add ap"), Ok(Some(Command::Resize(Resize::Add(Some("ap"))))));
        let unknown = "unknown region \"mars\"; the regions are eu, us, ap";
        for (line, complaint) in [
            ("cut mars", unknown),
            ("cut 1 mars", unknown),
            ("add mars", unknown),
            ("cut 1", "cut needs a region or both sides: cut eu, cut 1 2,3"),
            ("cut eu 4", "node 4 cannot be on both sides of a cut"),
        ] {
            assert_eq!(parse(line), Err(complaint.to_owned()), "{line}");
        }
    }
}
