//! `kvorum top`: node load, refreshed every second on a terminal and printed once otherwise.

mod keys;
mod screen;
mod table;

use std::io::IsTerminal;
use std::time::Duration;

use clap::Args;
use kvorum_client::{Client, Error, Pulse, TopKeys};
use serde_json::json;
use tokio::time::MissedTickBehavior;

use crate::exit::{Exit, Failure};
use crate::output::{self, Format, Printed};
use crate::status::{self, Row};
use crate::target::Target;

use screen::Screen;

/// How often the nodes are asked.
const PERIOD: Duration = Duration::from_secs(1);

/// Options of `kvorum top`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvorum top
  kvorum top | cat                         # once
  kvorum top --output json

Press q or Ctrl-C to quit.")]
pub struct Options {
    #[command(flatten)]
    target: Target,
}

/// Runs `kvorum top`.
///
/// # Errors
/// If no node answers at first.
pub fn run(options: &Options) -> anyhow::Result<Exit> {
    let (client, runtime) = options.target.connect()?;
    let (rows, keys) = runtime.block_on(ask(&client)).map_err(Failure::from)?;
    if options.target.output == Format::Json {
        output::json(&document(&rows, &keys))?;
    } else if std::io::stdout().is_terminal() {
        runtime.block_on(watch(&client, (rows, keys)))?;
    } else {
        output::line(&text(&rows, &keys, usize::MAX))?;
    }
    Ok(Exit::Ok)
}

async fn ask(client: &Client) -> Result<(Vec<Row>, TopKeys), Error> {
    let (rows, keys) = tokio::join!(status::ask_all(client), keys::ask(client));
    Ok((rows?, keys))
}

/// Draws until the user quits.
async fn watch(client: &Client, first: (Vec<Row>, TopKeys)) -> anyhow::Result<()> {
    let mut screen = Screen::enter()?;
    let mut looked: Result<_, Error> = Ok(first);
    let mut ticks = tokio::time::interval(PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks.tick().await;
    loop {
        let render = |width| match &looked {
            Ok((rows, keys)) => text(rows, keys, width),
            Err(error) => format!("no node answers: {error}"),
        };
        if screen.draw(render)? == Printed::Unread {
            return Ok(());
        }
        let again = async {
            ticks.tick().await;
            ask(client).await
        };
        looked = tokio::select! {
            () = screen.quit() => return Ok(()),
            looked = again => looked,
        };
    }
}

fn text(rows: &[Row], keys: &TopKeys, width: usize) -> String {
    let nodes = rows.iter().map(|row| table::Node {
        name: &row.node.name,
        state: row.state(),
        pulse: row.node.pulse.filter(|_| row.status.is_some()),
    });
    let mut lines = table::lines(&nodes.collect::<Vec<_>>(), width);
    let problems = status::problems(rows);
    lines.push(String::new());
    if problems.is_empty() {
        lines.push(status::verdict(rows));
    }
    lines.extend(problems.iter().map(status::told));
    lines.extend(keys::lines(keys));
    lines.join("\n")
}

fn document(rows: &[Row], keys: &TopKeys) -> serde_json::Value {
    let pulse = |pulse: &Pulse| {
        json!({
            "reads_per_second": pulse.reads_per_second,
            "writes_per_second": pulse.writes_per_second,
            "failures_per_second": pulse.failures_per_second,
            "median_us": pulse.median_us,
            "p99_us": pulse.p99_us,
            "cpu_percent": pulse.cpu_percent,
            "memory_bytes": pulse.memory_bytes,
            "disk_bytes": pulse.disk_bytes,
            "disk_percent": pulse.disk_percent,
            "keys": pulse.keys,
        })
    };
    let node = |row: &Row| {
        let told = row.node.pulse.as_ref().filter(|_| row.status.is_some());
        json!({
            "id": row.node.id,
            "name": row.node.name,
            "state": row.state(),
            "pulse": told.map(pulse),
        })
    };
    json!({
        "nodes": rows.iter().map(node).collect::<Vec<_>>(),
        "hot_keys": keys::document(&keys.hot, "per_second"),
        "big_keys": keys::document(&keys.big, "bytes"),
    })
}

#[cfg(test)]
mod tests {
    use kvorum_client::NodeInfo;

    use super::*;

    #[test]
    fn down_node_has_row_without_statistics() {
        let pulse = Pulse { reads_per_second: 120, p99_us: 2345, ..Pulse::default() };
        let node = NodeInfo {
            id: 1,
            name: "node-1".to_owned(),
            resp: String::new(),
            grpc: "127.0.0.1:50051".to_owned(),
            http: String::new(),
            up: true,
            state: "down".to_owned(),
            last_seen_s: 0,
            pulse: Some(pulse),
            start_command: String::new(),
        };
        let rows = [Row::new(node, None)];
        let text = text(&rows, &TopKeys::default(), 80);
        assert!(text.contains("node-1 down       -"), "{text}");
        assert!(text.contains("node 1 does not answer"), "{text}");
        assert_eq!(document(&rows, &TopKeys::default())["nodes"][0]["pulse"], json!(null));
    }
}
