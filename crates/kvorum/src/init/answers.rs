//! Answers to the setup prompts, and the settings derived from them.

use std::convert::Infallible;
use std::fmt;
use std::io::{BufRead, Write};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use kvorum_core::counted;
use kvorum_server::config::quoted;

use super::Options;
use super::questions::Questions;
use super::settings::{self, Settings};
use crate::cert::{CA_CERT, Kind};
use crate::dev::ports::NodePorts;
use crate::invite;
use crate::secrets::{SecretsSpec, TOKEN, node_name};

/// What all nodes on this machine have in common.
const LOCAL: &str = "localhost";
/// A cluster may have more nodes than that; their list is easier written by a program.
const MOST_NODES: u32 = 100;
const MOST_REPLICAS: u32 = 7;

/// The hosts of the nodes, or `localhost` alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hosts(Vec<String>);

impl FromStr for Hosts {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Hosts, Infallible> {
        Ok(Hosts(
            text.trim_end_matches([',', ' '])
                .split(',')
                .map(|host| host.trim().to_owned())
                .collect(),
        ))
    }
}

impl fmt::Display for Hosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

/// Yes or no.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct YesNo(pub bool);

impl FromStr for YesNo {
    type Err = String;

    fn from_str(text: &str) -> Result<YesNo, String> {
        match text.to_ascii_lowercase().as_str() {
            "y" | "yes" => Ok(YesNo(true)),
            "n" | "no" => Ok(YesNo(false)),
            _ => Err("expected yes or no".to_owned()),
        }
    }
}

impl fmt::Display for YesNo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0 { "yes" } else { "no" })
    }
}

/// All answers for one node.
#[derive(Clone, Debug)]
pub struct Answers {
    nodes: u32,
    /// Those of all nodes, unless they run on this machine.
    hosts: Option<Vec<String>>,
    /// The number of this node.
    pub node: u32,
    replication_factor: u32,
    /// Where this node keeps its data.
    pub data_dir: String,
    /// Whether it is to be protected.
    pub secure: bool,
}

impl Answers {
    /// What the flags say, and somebody who is asked for the rest.
    ///
    /// # Errors
    /// Those of [`Questions::answer`].
    pub fn of<I: BufRead, O: Write>(
        options: &Options,
        questions: &mut Questions<I, O>,
    ) -> anyhow::Result<Answers> {
        let named = options.hosts.as_ref().filter(|hosts| hosts.0 != [LOCAL]);
        let proposed = named.and_then(|hosts| u32::try_from(hosts.0.len()).ok()).unwrap_or(3);
        let nodes = questions.answer(
            "How many nodes will the cluster have?",
            options.nodes,
            proposed,
            |nodes| up_to(MOST_NODES, *nodes),
        )?;
        let hosts = questions.answer(
            "On which hosts do they run, in the order of their numbers? localhost for this machine.",
            options.hosts.clone(),
            Hosts(vec![LOCAL.to_owned()]),
            |hosts| one_for_each(hosts, nodes),
        )?;
        let hosts = (hosts.0 != [LOCAL]).then_some(hosts.0);
        // There is nothing to ask about a node alone.
        let alone = (nodes == 1).then_some(1);
        let this = options.node.or(alone);
        let node =
            questions.answer("Which of them is this one?", this, 1, |node| up_to(nodes, *node))?;
        let replication_factor = questions.answer(
            "How many replicas per key? Three tolerate the loss of one node.",
            options.replication_factor.or(alone),
            nodes.min(3),
            |replicas| up_to(nodes.min(MOST_REPLICAS), *replicas),
        )?;
        let data_dir = questions.answer(
            "Which data directory?",
            options.data_dir.clone(),
            settings::usual_data_dir(node),
            |_| Ok(()),
        )?;
        let YesNo(secure) = questions.answer(
            "Enable authentication, TLS and encryption at rest?",
            options.secure,
            // Others reach it.
            YesNo(hosts.is_some()),
            |_| Ok(()),
        )?;
        Ok(Answers { nodes, hosts, node, replication_factor, data_dir, secure })
    }

    /// The settings that differ from the defaults, by their names.
    ///
    /// # Errors
    /// The ports end before the nodes do, or there is no working directory.
    pub fn settings(&self, secrets: &Path) -> anyhow::Result<Settings> {
        let mut settings = vec![("node_num", self.node.to_string())];
        let peers = (1..=self.nodes).map(|id| Ok(format!("{id}={}", self.address(id)?)));
        let peers = peers.collect::<anyhow::Result<Vec<String>>>()?.join(",");
        if self.nodes > 1 {
            settings.push(("peers", peers));
            settings.push(("replication_factor", self.replication_factor.to_string()));
        }
        settings.extend(settings::placement(self.node, self.host(self.node), &self.data_dir)?);
        if self.secure {
            settings.extend(settings::security(self.node, secrets)?);
        } else if self.hosts.is_some() {
            settings.push(("insecure", "true".to_owned()));
        }
        Ok(settings)
    }

    /// Whether a directory has what protects this node.
    #[must_use]
    pub fn are_secrets_in(&self, dir: &Path) -> bool {
        Kind::node(node_name(self.node)).files(dir).0.exists()
    }

    /// Refuses to make secrets on a second host: nodes with certificates of two CAs never
    /// meet.
    ///
    /// # Errors
    /// What to do instead.
    pub fn may_make_secrets(&self, dir: &Path) -> Result<(), String> {
        let id = self.node;
        if id == 1 || self.hosts.is_none() {
            return Ok(());
        }
        let dir = dir.display();
        Err(format!(
            "{dir} has no certificate for node {id}: run `kvorum init` for node 1 on its host, \
             move the file node-{id}.join from there to this host, and run `kvorum init --join \
             node-{id}.join`"
        ))
    }

    /// Makes the CA, the secrets, and the certificates of the users and of the nodes on this host.
    ///
    /// # Errors
    /// Those of [`SecretsSpec::make`].
    pub fn make_secrets(&self, dir: &Path) -> anyhow::Result<()> {
        let nodes_here = if self.hosts.is_some() { 1 } else { self.nodes };
        let hosts =
            (1..=nodes_here).map(|id| self.host(id).map(str::to_owned).into_iter().collect());
        let wanted = SecretsSpec {
            cluster: "kvorum",
            authority: dir,
            hosts: hosts.collect(),
            gateways: None,
            users: &[("admin", "admin"), ("metrics", "metrics")],
        };
        wanted.make(dir)
    }

    /// The file that is written unless another one is named.
    #[must_use]
    pub fn usual_file(&self) -> PathBuf {
        settings::usual_file(self.node, self.nodes > 1 && self.hosts.is_none())
    }

    /// The number and host of each node on another machine.
    pub fn other_hosts(&self) -> impl Iterator<Item = (u32, &str)> {
        let others = (1..=self.nodes).filter(|id| *id != self.node);
        others.filter_map(|id| Some((id, self.host(id)?)))
    }

    /// The steps that set up the other nodes, given the hosts that have a join file waiting.
    #[must_use]
    pub fn other_nodes(&self, secrets: &Path, invited: &[(&str, PathBuf)]) -> String {
        if self.nodes == 1 {
            return String::new();
        }
        let steps = if !invited.is_empty() {
            invite::steps(invited)
        } else if self.secure && self.hosts.is_some() {
            "\n`kvorum invite HOST --node NUMBER` issues the join file of another node.\n"
                .to_owned()
        } else {
            let others = (1..=self.nodes).filter(|id| *id != self.node);
            let others: String = others.map(|id| self.command(id, secrets) + "\n").collect();
            let there = if self.hosts.is_some() { ", each on its host" } else { "" };
            format!("\nSet up the other nodes{there}:\n{others}")
        };
        format!("{steps}\nThe cluster serves once all {} nodes have started.\n", self.nodes)
    }

    /// The step that lets commands act as the administrator; empty unless the node is secure.
    ///
    /// # Errors
    /// The node's ports exceed 65535.
    pub fn login(&self, secrets: &Path) -> anyhow::Result<String> {
        if !self.secure {
            return Ok(String::new());
        }
        let endpoint = quoted(&self.address(self.node)?);
        let [ca, token] =
            [CA_CERT, TOKEN].map(|name| quoted(&secrets.join(name).to_string_lossy()));
        Ok(format!(
            "\nThen run commands as admin:\n  export KVORUM_ENDPOINT={endpoint} \
             KVORUM_TLS_CA={ca} KVORUM_TOKEN_FILE={token}\n"
        ))
    }

    /// The command that sets up another node with the same answers.
    fn command(&self, id: u32, secrets: &Path) -> String {
        let hosts = self.hosts.as_ref().map_or(LOCAL.to_owned(), |hosts| hosts.join(","));
        let Answers { nodes, replication_factor, secure, .. } = self;
        let secure = match secure {
            true => format!("yes --secrets {}", secrets.display()),
            false => "no".to_owned(),
        };
        format!(
            "  kvorum init --nodes {nodes} --hosts {hosts} --node {id} \
             --replication-factor {replication_factor} --secure {secure} --yes"
        )
    }

    /// The host of a node, unless it is this machine.
    fn host(&self, id: u32) -> Option<&str> {
        let at = usize::try_from(id).ok()?.checked_sub(1)?;
        self.hosts.as_ref()?.get(at).map(String::as_str)
    }

    /// Where the others find a node.
    fn address(&self, id: u32) -> anyhow::Result<String> {
        match self.host(id) {
            Some(host) if host.contains(':') => Ok(format!("[{host}]:{}", NodePorts::BASE.grpc)),
            Some(host) => Ok(format!("{host}:{}", NodePorts::BASE.grpc)),
            None => Ok(format!("127.0.0.1:{}", NodePorts::of(id, 0)?.grpc)),
        }
    }
}

/// Refuses zero, and what is more than `most`.
fn up_to(most: u32, number: u32) -> Result<(), String> {
    if (1..=most).contains(&number) {
        return Ok(());
    }
    Err(format!("{number} is not between 1 and {most}"))
}

/// Refuses a list that does not name one host for each node.
fn one_for_each(hosts: &Hosts, nodes: u32) -> Result<(), String> {
    let named = hosts.0.len();
    if hosts.0 == [LOCAL] || Ok(named) == usize::try_from(nodes) {
        let wrong =
            hosts.0.iter().find(|host| host.is_empty() || host.contains(char::is_whitespace));
        return wrong.map_or(Ok(()), |host| Err(format!("invalid host {host:?}")));
    }
    Err(format!("{} named for {}", counted(named, "host"), counted(nodes, "node")))
}

#[cfg(test)]
mod tests;
