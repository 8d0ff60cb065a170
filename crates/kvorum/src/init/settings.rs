//! The settings that `kvorum init` derives from a node's number and host.

use std::path::{Path, PathBuf, absolute};

use anyhow::Context;

use crate::dev::ports::NodePorts;
use crate::secrets::{self, node_name};

/// Values by the names of their settings.
pub type Settings = Vec<(&'static str, String)>;

/// The data directory and listeners of a node. Without a host, all nodes share this machine.
///
/// # Errors
/// The node's ports exceed 65535, or there is no working directory.
pub fn placement(node: u32, host: Option<&str>, data_dir: &str) -> anyhow::Result<Settings> {
    let mut settings = vec![("data_dir", whole(Path::new(data_dir))?)];
    let ports = NodePorts::of(if host.is_some() { 1 } else { node }, 0)?;
    match host {
        Some(host) => {
            settings.push(("bind", "0.0.0.0".to_owned()));
            settings.push(("advertise_host", host.to_owned()));
        }
        None if node > 1 => {
            settings.push(("resp_port", ports.resp.to_string()));
            settings.push(("grpc_port", ports.grpc.to_string()));
            settings.push(("http_port", ports.http.to_string()));
            settings.push(("peer_port", ports.peer.to_string()));
        }
        None => {}
    }
    settings.push(("resp_cluster_port", ports.cluster_resp.to_string()));
    Ok(settings)
}

/// The files of a secure node in a directory, and `auth`.
///
/// # Errors
/// There is no working directory.
pub fn security(node: u32, dir: &Path) -> anyhow::Result<Settings> {
    let mut settings = Vec::new();
    for (name, file) in secrets::settings(dir, &node_name(node)) {
        settings.push((name, whole(&file)?));
    }
    settings.push(("auth", "required".to_owned()));
    Ok(settings)
}

/// The default data directory of a node.
pub fn usual_data_dir(node: u32) -> String {
    format!("data/node{node}")
}

/// The default configuration file of a node.
pub fn usual_file(node: u32, shares_machine: bool) -> PathBuf {
    if shares_machine { format!("node{node}.toml").into() } else { "kvorum.toml".into() }
}

fn whole(path: &Path) -> anyhow::Result<String> {
    let path = absolute(path).with_context(|| format!("no path: {}", path.display()))?;
    Ok(path.display().to_string())
}
