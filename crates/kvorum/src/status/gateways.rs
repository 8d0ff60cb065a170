//! The gateway table of `kvorum status`.

use std::collections::BTreeMap;

use kvorum_client::{Client, Error, NodeInfo};
use serde_json::{Value, json};

use crate::nodes;

/// The gateways that any node knows, by id: each knows those that are connected to it.
///
/// # Errors
/// If no node answers.
pub async fn all(client: &Client) -> Result<Vec<NodeInfo>, Error> {
    let mut all: BTreeMap<u32, NodeInfo> = BTreeMap::new();
    for gateway in client.gateways().await? {
        all.insert(gateway.id, gateway);
    }
    // A node that does not answer is reported with the nodes.
    for (_, known) in nodes::ask_each(client, |own| async move { own.gateways().await }).await? {
        all.extend(known.into_iter().flatten().map(|gateway| (gateway.id, gateway)));
    }
    Ok(all.into_values().collect())
}

/// A line for each; nothing if there is none.
#[must_use]
pub fn text(gateways: &[NodeInfo]) -> String {
    let line = |gateway: &NodeInfo| {
        let NodeInfo { name, resp, grpc, http, .. } = gateway;
        let load = gateway.pulse.unwrap_or_default();
        let requests = load.reads_per_second + load.writes_per_second;
        format!("\n  {name:<22}{resp:<22}{grpc:<22}{http:<22}{requests:>10}")
    };
    let lines: String = gateways.iter().map(line).collect();
    if lines.is_empty() {
        return lines;
    }
    let title = format!(
        "  {:<22}{:<22}{:<22}{:<22}{:>10}",
        "gateway", "redis", "grpc", "http", "requests/s"
    );
    format!("\n\n{title}{lines}")
}

/// The same for programs.
#[must_use]
pub fn document(gateways: &[NodeInfo]) -> Value {
    let gateway = |gateway: &NodeInfo| {
        let load = gateway.pulse.unwrap_or_default();
        json!({
            "id": gateway.id,
            "name": gateway.name,
            "resp": gateway.resp,
            "grpc": gateway.grpc,
            "http": gateway.http,
            "serving": load.serving,
            "reads_per_second": load.reads_per_second,
            "writes_per_second": load.writes_per_second,
        })
    };
    gateways.iter().map(gateway).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_separately_and_only_when_present() {
        assert_eq!(text(&[]), "");
        let gateway = NodeInfo {
            id: 600_000,
            name: "gateway".to_owned(),
            resp: "10.0.0.9:6379".to_owned(),
            grpc: "10.0.0.9:50051".to_owned(),
            http: "10.0.0.9:8001".to_owned(),
            up: true,
            state: "alive".to_owned(),
            last_seen_s: 0,
            pulse: None,
            start_command: String::new(),
        };
        assert!(
            text(std::slice::from_ref(&gateway))
                .contains("\n  gateway               10.0.0.9:6379")
        );
        assert_eq!(document(&[gateway])[0]["grpc"], "10.0.0.9:50051");
    }
}
