//! Plans and validates the nodes of a local cluster before they start.

use std::ffi::OsString;
use std::fs;
use std::io::IsTerminal;
use std::net::{TcpListener, UdpSocket};
use std::path::PathBuf;

use anyhow::Context;
use kvorum_server::config::GATEWAY;
use tempfile::TempDir;

use super::holder::holder_of;
use super::members::{Members, node_dir};
use super::ports::{self, Busy, NodePorts, loopback};
use super::probe::Http;
use super::process::NodePlan;
use super::regions::Regions;
use super::secure::Secure;
use super::{Options, client, showcase};
use crate::discovery::{Claim, LocalCluster, LocalNode, PortReservation};
use crate::exit::Refused;
use crate::secrets::node_name;
use crate::settings::SettingFlags;
use crate::tls;

/// The directory of the logs inside the data directory.
const LOGS: &str = "logs";

/// A cluster that is about to run.
#[derive(Debug)]
pub struct Plan {
    /// Its nodes, by id.
    pub nodes: Vec<NodePlan>,
    /// How other commands find it.
    pub cluster: LocalCluster,
    /// Where the nodes' logs are.
    pub log_dir: PathBuf,
    /// Its data directory is ours.
    pub claim: Claim,
    /// Whether somebody may do things to the nodes while they run.
    pub console: bool,
    options: Options,
    members: Members,
    secure: Option<Secure>,
    // Kept until the cluster has stopped; dropped (and the directory deleted) after the claim.
    reservations: Vec<PortReservation>,
    _temporary: Option<TempDir>,
}

impl Plan {
    /// Decides ports and directories.
    ///
    /// # Errors
    /// [`Refused`] in one sentence: busy ports, a data directory in use or of another cluster.
    pub fn new(options: &Options) -> anyhow::Result<Plan> {
        let temporary = options.ephemeral.then(temporary_dir).transpose()?;
        let data_dir = temporary.as_ref().map_or(options.data_dir.as_path(), TempDir::path);
        let claim = Claim::take(data_dir).map_err(|error| Refused::because(error.to_string()))?;
        let data_dir = claim.data_dir().to_owned();
        let members = Members::load(&data_dir, options.nodes, options.regions)?;
        if members.regions().count() > 0 {
            refuse_region_flag(&options.server_flags)?;
        }
        let gateway = members.unused_ids().next().filter(|_| options.gateway);
        let ids: Vec<u32> = members.ids().chain(gateway).collect();
        let last = ids.iter().copied().max().unwrap_or(1);
        port_flags(&options.server_flags, last)?;
        // After the claim: a cluster that runs there already is named as such, not by its ports.
        let (offset, reservation) = choose_offset(options, last)?;
        claim.make_newest().context("cannot record the cluster's location")?;
        members.save(&data_dir).context("cannot record the cluster's members")?;
        if members.ids().all(|id| !node_dir(&data_dir, id).exists()) {
            crate::bootstrap::permit(&node_dir(&data_dir, 1))?;
        }
        let log_dir = data_dir.join(LOGS);
        fs::create_dir_all(&log_dir)
            .with_context(|| format!("cannot create {}", log_dir.display()))?;
        kvorum_node::make_private(&log_dir);
        let last_member = members.ids().last().unwrap_or(1);
        let secure =
            options.secure.then(|| Secure::prepare(&data_dir, last_member, options.gateway));
        let secure = secure.transpose()?;
        let cluster = LocalCluster {
            supervisor: std::process::id(),
            data_dir,
            base_port_offset: offset,
            nodes: Vec::new(),
            tls: secure.as_ref().map(|secure| secure.tls.clone()),
        };
        let mut plan = Plan {
            nodes: Vec::new(),
            cluster,
            log_dir,
            claim,
            console: options.console || std::io::stdin().is_terminal(),
            options: options.clone(),
            members,
            secure,
            reservations: vec![reservation],
            _temporary: temporary,
        };
        for id in ids {
            plan.push(id, gateway == Some(id))?;
        }
        Ok(plan)
    }

    /// The regions of the nodes. A gateway is in the first one.
    pub fn regions(&self) -> Regions {
        let mut regions = self.members.regions().clone();
        for gateway in self.nodes.iter().filter(|node| node.gateway) {
            regions.insert(gateway.id, regions.names().next());
        }
        regions
    }

    /// Creates the keyspaces of `--regions` in a new cluster, and returns whether they exist.
    ///
    /// # Errors
    /// Those of the cluster; the next run tries again.
    pub async fn create_showcase(&mut self) -> anyhow::Result<bool> {
        if self.members.regions().count() == 0 {
            return Ok(false);
        }
        let client = client::connect(&self.cluster)?;
        if self.members.showcase_pending() {
            if !self.options.no_showcase {
                showcase::create(&client, self.members.regions(), self.options.showcase).await?;
            }
            self.members.finish_showcase(&self.cluster.data_dir)?;
        }
        Ok(showcase::exists(&client).await)
    }

    /// Plans one more node, which joins the cluster in `region`, by default the smallest.
    ///
    /// # Errors
    /// If its ports are busy or its files cannot be written.
    pub fn add(&mut self, region: Option<&str>) -> anyhow::Result<NodePlan> {
        let last = self.nodes.iter().map(|node| node.id).max().unwrap_or_default();
        let id = self.members.unused_ids().find(|id| *id > last).context("no node id is left")?;
        port_flags(&self.options.server_flags, id)?;
        let shift = NodePorts::of(id, self.cluster.base_port_offset)?.resp - NodePorts::BASE.resp;
        match try_offset(1, shift)? {
            Attempt::Free(reservation) => self.reservations.push(reservation),
            Attempt::Busy(mut busy) => {
                busy.iter_mut().for_each(|port| port.node = id);
                anyhow::bail!(busy_ports_text(&busy));
            }
            Attempt::Reserved => anyhow::bail!(busy_ports_text(&[])),
        }
        if let Some(secure) = &self.secure {
            secure.certify(node_name(id))?;
        }
        self.members.add(id, region, &self.cluster.data_dir)?;
        self.push(id, false)
    }

    /// Leaves out a node that was removed from the cluster, also in later runs.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn remove(&mut self, id: u32) -> anyhow::Result<()> {
        self.nodes.retain(|node| node.id != id);
        self.cluster.nodes.retain(|node| node.id != id);
        self.members.remove(id, &self.cluster.data_dir)
    }

    fn push(&mut self, id: u32, gateway: bool) -> anyhow::Result<NodePlan> {
        let ports = NodePorts::of(id, self.cluster.base_port_offset)?;
        let log = if gateway { "gateway.log".to_owned() } else { format!("node{id}.log") };
        let log = self.log_dir.join(log);
        // The log of the run before is kept beside it; there is none the first time.
        let _ = fs::rename(&log, log.with_extension("log.1"));
        let tls =
            self.cluster.tls.clone().map(|files| tls::open(&files.into(), &[])).transpose()?;
        let node = NodePlan {
            id,
            program: std::env::current_exe().context("cannot locate the kvorum binary")?,
            arguments: self.arguments(id, ports, gateway)?,
            log,
            http: Http { address: loopback(ports.http).to_string(), tls },
            cuttable: self.console,
            gateway,
        };
        self.nodes.push(node.clone());
        self.cluster.nodes.push(local_node(id, ports, gateway));
        Ok(node)
    }

    /// The flags of `kvorum server` for one node. Flags win over the environment, so that what the
    /// user has exported for other systems does not get in here.
    fn arguments(&self, id: u32, ports: NodePorts, gateway: bool) -> anyhow::Result<Vec<OsString>> {
        let grpc =
            |id| NodePorts::of(id, self.cluster.base_port_offset).map(|it| loopback(it.grpc));
        let initial = self.members.initial();
        let peers: Vec<u32> =
            if gateway { self.members.ids().collect() } else { (1..=initial).collect() };
        let peers = peers.into_iter().map(|id| grpc(id).map(|address| format!("{id}={address}")));
        let peers = peers.collect::<Result<Vec<_>, _>>()?;
        let mut settings: Vec<(&str, OsString)> = vec![
            ("--die-with-parent", std::process::id().to_string().into()),
            ("--node-num", id.to_string().into()),
            ("--peers", peers.join(",").into()),
            ("--data-dir", node_dir(&self.cluster.data_dir, id).into()),
            ("--resp-port", ports.resp.to_string().into()),
            ("--grpc-port", ports.grpc.to_string().into()),
            ("--http-port", ports.http.to_string().into()),
            ("--peer-port", ports.peer.to_string().into()),
            ("--gossip-port", ports.http.to_string().into()),
            ("--total-nodes", peers.len().to_string().into()),
        ];
        settings.push(match gateway {
            true => ("--weight", "0".into()),
            false => ("--resp-cluster-port", ports.cluster_resp.to_string().into()),
        });
        let regions = self.members.regions();
        let region = if gateway { regions.names().next() } else { regions.of(id) };
        settings.extend(region.map(|name| ("--region", name.into())));
        if id > initial && !gateway {
            let seeds = (1..=initial)
                .chain(self.members.ids().filter(|seed| *seed > initial && *seed != id));
            let seeds = seeds.map(|seed| grpc(seed).map(|address| address.to_string()));
            settings.push(("--join", seeds.collect::<Result<Vec<_>, _>>()?.join(",").into()));
        }
        // A member whose directory was deleted must rejoin, and not create a cluster of its own.
        settings.push(("--bootstrap", "marker".into()));
        let showcase = format!("--showcase={}", self.options.showcase);
        let mut arguments: Vec<OsString> = vec!["server".into(), showcase.into()];
        arguments.extend(settings.into_iter().flat_map(|(flag, value)| [flag.into(), value]));
        arguments.extend(self.options.server_flags.iter().cloned());
        arguments.extend(port_flags(&self.options.server_flags, id)?.pop().map(OsString::from));
        arguments.extend(self.console.then(|| "--cuts-from-stdin".into()));
        if let Some(secure) = &self.secure {
            let name = if gateway { GATEWAY.to_owned() } else { node_name(id) };
            arguments.extend(secure.flags(&name));
        }
        Ok(arguments)
    }
}

/// Keeps nodes from sharing a port that the user set: returns a `--legacy-json-port` flag for each
/// node, counting up. The nodes themselves report invalid flags and values.
fn port_flags(server_flags: &[OsString], nodes: u32) -> Result<Vec<String>, Refused> {
    const JSON_PORT: &str = "legacy_json_port";
    let given = SettingFlags::parse(server_flags).unwrap_or_default().given();
    let shared = given.flags.iter().find(|(name, _)| name.ends_with("_port") && name != JSON_PORT);
    if let Some((name, _)) = shared.filter(|_| nodes > 1) {
        let why = format!("{nodes} nodes cannot share one {name}; use --base-port-offset");
        return Err(Refused::because(why));
    }
    let first = given.value(JSON_PORT).and_then(|port| port.parse::<u16>().ok());
    let ports = first.into_iter().flat_map(|first| (0..nodes).map(move |n| u32::from(first) + n));
    Ok(ports.map(|port| format!("--legacy-json-port={port}")).collect())
}

fn refuse_region_flag(server_flags: &[OsString]) -> Result<(), Refused> {
    let given = SettingFlags::parse(server_flags).unwrap_or_default().given();
    if given.flags.iter().any(|(name, _)| name == "region") {
        return Err(Refused::because(
            "--region cannot be set in a cluster with --regions".to_owned(),
        ));
    }
    Ok(())
}

fn temporary_dir() -> anyhow::Result<TempDir> {
    tempfile::Builder::new()
        .prefix("kvorum-dev-")
        .tempdir()
        .context("cannot create a temporary directory")
}

/// The offset whose ports are free, and the right to use them.
fn choose_offset(options: &Options, nodes: u32) -> anyhow::Result<(u16, PortReservation)> {
    let first = options.base_port_offset;
    let attempt = try_offset(nodes, first)?;
    let busy = match attempt {
        Attempt::Free(reservation) => return Ok((first, reservation)),
        Attempt::Busy(busy) => busy,
        Attempt::Reserved => Vec::new(),
    };
    if options.auto_ports {
        for offset in ports::candidate_offsets(nodes, first).skip(1) {
            if let Attempt::Free(reservation) = try_offset(nodes, offset)? {
                return Ok((offset, reservation));
            }
        }
    }
    Err(Refused::because(busy_ports_text(&busy)).into())
}

enum Attempt {
    Free(PortReservation),
    Busy(Vec<Busy>),
    /// By another `kvorum dev`, whose nodes have not bound them yet.
    Reserved,
}

fn try_offset(nodes: u32, offset: u16) -> anyhow::Result<Attempt> {
    let busy =
        ports::busy(nodes, offset, is_free).map_err(|error| Refused::because(error.to_string()))?;
    if !busy.is_empty() {
        return Ok(Attempt::Busy(busy));
    }
    let reservation = PortReservation::take(nodes, offset).context("cannot reserve ports")?;
    Ok(reservation.map_or(Attempt::Reserved, Attempt::Free))
}

fn is_free(port: u16) -> bool {
    TcpListener::bind(loopback(port)).is_ok() && UdpSocket::bind(loopback(port)).is_ok()
}

fn busy_ports_text(busy: &[Busy]) -> String {
    let name = |busy: &Busy| match holder_of(busy.port) {
        Some(holder) => format!("{busy} is held by {holder}"),
        None => format!("{busy} is in use"),
    };
    let mut texts: Vec<String> = busy.iter().take(3).map(name).collect();
    if busy.len() > texts.len() {
        texts.push(format!("{} more are busy", busy.len() - texts.len()));
    }
    if texts.is_empty() {
        texts.push("another kvorum dev is about to use these ports".to_owned());
    }
    format!("{}; use --auto-ports, or --base-port-offset to move all ports", texts.join(", "))
}

fn local_node(id: u32, ports: NodePorts, gateway: bool) -> LocalNode {
    LocalNode {
        id,
        pid: None,
        resp: loopback(ports.resp).to_string(),
        resp_cluster: (!gateway).then(|| loopback(ports.cluster_resp).to_string()),
        grpc: loopback(ports.grpc).to_string(),
        http: loopback(ports.http).to_string(),
        gateway,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_port_error_names_holder_and_remedy() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let text = busy_ports_text(&[Busy { node: 2, purpose: "resp", port }]);
        let expected = format!("port {port} (resp of node 2) is held by ");
        assert!(text.starts_with(&expected), "{text}");
        assert!(text.contains(&format!("(process {})", std::process::id())), "{text}");
        assert!(text.contains("--base-port-offset"), "{text}");
    }

    #[test]
    fn only_a_few_busy_ports_are_named() {
        let busy: Vec<Busy> = (1..=5).map(|node| Busy { node, purpose: "grpc", port: 1 }).collect();
        assert!(busy_ports_text(&busy).contains("2 more are busy"));
    }

    #[test]
    fn rejects_port_flag_shared_by_nodes() {
        let flags = ["--resp-port=7000".into()];
        assert!(port_flags(&flags, 3).unwrap_err().to_string().contains("--base-port-offset"));
        assert!(port_flags(&flags, 1).is_ok());
    }
}
