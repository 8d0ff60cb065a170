//! Cluster diagnosis: a description and a remedy per problem. Shared by `kvorum status` and the
//! admin UI, so that they agree.

use kvorum_core::counted;

/// The observed state of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeObservation {
    /// Its id.
    pub id: u32,
    /// Its gRPC address; empty while nobody knows it.
    pub grpc: String,
    /// The command that starts it again, typed on its machine; empty if nobody has told.
    pub start_command: String,
    /// What the others think of it: `alive`, `suspect` or `down`; empty if they do not tell.
    pub state: String,
    /// Whether it is connected to whoever looks.
    pub connected: bool,
    /// Whether it has no cluster secret in common with the node that was asked.
    pub other_secret: bool,
    /// Whether it answers.
    pub answers: bool,
    /// Whether that is only known from gossip, which lags a second or two behind a stop.
    pub by_gossip: bool,
    /// Whether the node that was asked has only just started, and may not have met it yet.
    pub awaited: bool,
    /// Whether it is drained or evicted and has no replica left, so that it may be down.
    pub vacant: bool,
    /// Why it does not serve, if it does not.
    pub idle: Option<String>,
    /// Whether the reason is a peer with another version of the peer protocol.
    pub protocol_mismatch: bool,
    /// How many partitions it still copies from other nodes.
    pub rebuilding: u64,
    /// Whether that rebuild needs a node that is unreachable.
    pub stalled: bool,
    /// Whether it lost a replica that the survivors are too few to rebuild.
    pub unrecoverable: bool,
    /// Whether its disk is full.
    pub disk_full: bool,
    /// Whether its disk is too slow for a leader.
    pub disk_slow: bool,
    /// The limit set for its disk space in bytes, if that is what makes it full; zero otherwise.
    pub disk_limit_bytes: u64,
    /// The limit of its index in bytes, if that is reached.
    pub index_limit_bytes: Option<u64>,
    /// How far the clocks of a majority are ahead of its own, in milliseconds, if it knows.
    pub clock_ahead_ms: Option<i32>,
}

/// A problem and its remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The node it is about.
    pub node: u32,
    /// What is wrong, without a full stop.
    pub sentence: String,
    /// What to do about it, without a full stop.
    pub advice: &'static str,
    /// The command that does it, or that tells more; empty if there is nothing to do.
    pub command: String,
}

/// A clock that is further from the others' does harm, in milliseconds.
const MOST_CLOCK_MS: u32 = 250;

/// One sentence per problem, by node.
#[must_use]
pub fn problems(nodes: &[NodeObservation]) -> Vec<Problem> {
    let needed = nodes.iter().filter(|node| node.answers || !node.vacant);
    needed.filter_map(|node| problem(node, nodes)).collect()
}

/// How well a cluster is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// Every node answers, and nothing is wrong.
    Good,
    /// It serves, but something needs attention.
    Warning,
    /// A node with replicas is missing, or a partition is unavailable.
    Bad,
}

impl Health {
    /// Its name in documents.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Health::Good => "good",
            Health::Warning => "warning",
            Health::Bad => "bad",
        }
    }
}

/// The health of a cluster, and a sentence for it. `unavailable` counts partitions.
#[must_use]
pub fn verdict(nodes: &[NodeObservation], unavailable: u32) -> (Health, String) {
    let problems = problems(nodes).len();
    let silent = || nodes.iter().filter(|node| !node.answers);
    if nodes.is_empty() {
        return (Health::Warning, "no node has joined the cluster yet".to_owned());
    }
    if problems > 0 {
        let is_bad = unavailable > 0 || silent().any(|node| !node.vacant && !node.awaited);
        return (if is_bad { Health::Bad } else { Health::Warning }, counted(problems, "problem"));
    }
    let vacant = Vec::from_iter(silent().map(|node| format!("node {}", node.id))).join(" and ");
    let up = format!("all nodes{} are up", if vacant.is_empty() { "" } else { " with replicas" });
    if unavailable > 0 {
        let partitions = counted(unavailable, "partition");
        (Health::Bad, format!("{up}, but {partitions} cannot serve"))
    } else if vacant.is_empty() {
        (Health::Good, up)
    } else {
        (Health::Warning, format!("{up}, but there is no answer from {vacant}"))
    }
}

/// The worst of what is wrong with a node.
fn problem(node: &NodeObservation, all: &[NodeObservation]) -> Option<Problem> {
    let NodeObservation { id, grpc, state, .. } = node;
    let look = || format!("kvorum status --endpoint {grpc}");
    let found =
        |sentence: String, advice, command| Some(Problem { node: *id, sentence, advice, command });
    if node.awaited && !(node.answers && node.connected) {
        let sentence = format!("the node that was asked has just started, and awaits node {id}");
        return found(sentence, "wait a few seconds", String::new());
    }
    if !node.answers && grpc.is_empty() {
        let sentence = format!("node {id} has never connected to the node that was asked");
        return found(sentence, "start it with the same list of peers", start(*id, all));
    }
    if !node.answers {
        // For a second or two a node that has died is alive in the others' eyes.
        let told = !state.is_empty() && state != "alive";
        let state = if told { format!(" ({state})") } else { String::new() };
        let sentence = format!("node {id} does not answer at {grpc}{state}");
        let needed = || all.iter().filter(|node| !node.vacant);
        let advice = if 2 * needed().filter(|node| node.answers).count() > needed().count() {
            "start it again on its machine, or check why it is unreachable (in kvorum dev: heal); if \
             it is lost for good, use `kvorum cluster remove` or `replace`"
        } else {
            "start it again on its machine, or check why it is unreachable (in kvorum dev: heal); if \
             a majority is lost for good, see `kvorum cluster recover --dry-run`"
        };
        return found(sentence, advice, node.start_command.clone());
    }
    if let Some(why) = &node.idle {
        let sentence = format!("node {id} does not serve: {why}");
        if node.protocol_mismatch {
            let advice = "stop all nodes and upgrade them together (docs/operating/upgrades.md)";
            return found(sentence, advice, String::new());
        }
        return found(sentence, "see whether the nodes that it waits for are up", look());
    }
    if node.unrecoverable {
        let sentence = format!("node {id} cannot finish its rebuild: too few replicas survive");
        let advice = "this does not heal by itself: keep every data directory, and start the \
                      node on its original one if that is intact (docs/operating/recovery.md, \
                      Lost quorum); \
                      otherwise continue from the survivors";
        let command = format!("kvorum cluster recover --accept-data-loss --endpoint {grpc}");
        return found(sentence, advice, command);
    }
    if !node.connected && node.by_gossip {
        let sentence = format!("node {id} is not connected to the node that was asked");
        let advice = "it may have just stopped; if this lasts, let the nodes reach each other's \
                      peer ports";
        return found(sentence, advice, look());
    }
    if !node.connected {
        let sentence =
            format!("node {id} answers, but is not connected to the node that was asked");
        return found(sentence, "let the nodes reach each other's peer ports", look());
    }
    if let Some(problem) = wrong_secret(node, all) {
        return Some(problem);
    }
    if state == "suspect" || state == "down" {
        let sentence =
            format!("node {id} answers, but is {state} according to the node that was asked");
        return found(sentence, "let UDP through to its gossip port", look());
    }
    let full = node.disk_full || node.index_limit_bytes.is_some();
    if node.rebuilding == 0 || full {
        return sickness(node);
    }
    if node.stalled {
        let sentence = format!("node {id} cannot rebuild: it reaches too few intact replicas");
        return found(sentence, "start or reconnect the nodes that it does not reach", look());
    }
    let sentence =
        format!("node {id} is still rebuilding {}", counted(node.rebuilding, "partition"));
    found(sentence, "wait until it is ready before you stop another node", String::new())
}

/// The node that was asked may itself have the wrong secret, so the minority is taken to be wrong.
fn wrong_secret(node: &NodeObservation, all: &[NodeObservation]) -> Option<Problem> {
    let connected = all.iter().filter(|other| other.connected && other.answers);
    let (same, others): (Vec<_>, Vec<_>) =
        connected.partition(|other| other.other_secret == node.other_secret);
    let is_minority = same.len() < others.len() || same.len() == others.len() && node.other_secret;
    let other = others.first().filter(|_| is_minority)?;
    Some(Problem {
        node: node.id,
        sentence: format!(
            "the cluster_secret of node {} differs from that of node {}",
            node.id, other.id
        ),
        advice: "restart it with the secret of the other nodes; during a rotation, set the old one \
                 as former_cluster_secret",
        command: String::new(),
    })
}

/// What keeps a node that is there from doing its part.
fn sickness(node: &NodeObservation) -> Option<Problem> {
    let id = node.id;
    let found = |sentence, advice, command: &str| {
        Some(Problem { node: id, sentence, advice, command: command.to_owned() })
    };
    if node.disk_full {
        let sentence = format!("the disk of node {id} is full: it takes no writes");
        if node.disk_limit_bytes == 0 {
            return found(sentence, "free disk space, or delete keys", "df -h");
        }
        let advice = "delete keys, or stop it and start it with a higher limit";
        return found(sentence, advice, &with_twice(node, "max_disk", node.disk_limit_bytes));
    }
    if let Some(limit) = node.index_limit_bytes {
        let sentence = format!("the index of node {id} is full: it takes no new keys");
        let advice = "delete keys, or stop it and start it with more memory for them";
        return found(sentence, advice, &with_twice(node, "index_limit", limit));
    }
    let ahead = node.clock_ahead_ms.filter(|ms| ms.unsigned_abs() > MOST_CLOCK_MS);
    if let Some(ahead) = ahead {
        let direction = if ahead > 0 { "behind" } else { "ahead of" };
        let sentence =
            format!("the clock of node {id} is {} ms {direction} the others", ahead.unsigned_abs());
        return found(sentence, "set it, and keep it right with NTP", "chronyc makestep");
    }
    if node.disk_slow {
        let sentence = format!("the disk of node {id} is too slow for a leader: others lead");
        return found(sentence, "check for other load on the disk", "iostat -x 1");
    }
    None
}

/// The command that starts a node again with twice the limit that it had, or the setting alone where
/// somebody else starts it. Of a flag that is there twice the last one counts.
fn with_twice(
    NodeObservation { start_command, .. }: &NodeObservation,
    setting: &str,
    limit: u64,
) -> String {
    let mebibytes = limit.saturating_mul(2) >> 20;
    match start_command.split(' ').any(|word| word == "server") {
        true => format!("{start_command} --{} {mebibytes}MiB", setting.replace('_', "-")),
        false => format!("{setting} = {mebibytes}MiB"),
    }
}

/// The command that starts a node for the first time.
fn start(id: u32, all: &[NodeObservation]) -> String {
    let known = all.iter().filter(|node| !node.grpc.is_empty());
    let peers: Vec<String> = known.map(|node| format!("{}={}", node.id, node.grpc)).collect();
    format!("kvorum server --node-num {id} --peers {}", peers.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn well(id: u32) -> NodeObservation {
        NodeObservation {
            id,
            grpc: format!("10.0.0.{id}:50051"),
            start_command: format!("cd /srv && kvorum server --node-num {id}"),
            state: "alive".to_owned(),
            connected: true,
            answers: true,
            clock_ahead_ms: Some(-3),
            ..NodeObservation::default()
        }
    }

    fn sentence(node: NodeObservation) -> String {
        let found = problems(&[well(1), node]);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].command.is_empty() || found[0].command.contains(' '));
        found[0].sentence.clone()
    }

    #[test]
    fn a_node_has_one_problem_the_worst() {
        assert_eq!(problems(&[well(1), well(2)]), []);
        let full = NodeObservation { disk_full: true, clock_ahead_ms: Some(900), ..well(2) };
        assert_eq!(sentence(full.clone()), "the disk of node 2 is full: it takes no writes");
        let gone = NodeObservation { answers: false, state: "down".to_owned(), ..full };
        assert_eq!(sentence(gone.clone()), "node 2 does not answer at 10.0.0.2:50051 (down)");
        let command = problems(&[well(1), gone]).remove(0).command;
        assert_eq!(command, "cd /srv && kvorum server --node-num 2");
        let unmet = NodeObservation { id: 2, ..NodeObservation::default() };
        let command = problems(&[well(1), unmet]).remove(0).command;
        assert_eq!(command, "kvorum server --node-num 2 --peers 1=10.0.0.1:50051");
    }

    #[test]
    fn lost_node_advice_depends_on_replicas_and_quorum() {
        let down = |id| NodeObservation { answers: false, ..well(id) };
        assert_eq!(problems(&[well(1), NodeObservation { vacant: true, ..down(2) }]), []);
        assert!(problems(&[well(1), well(2), down(3)])[0].advice.contains("cluster remove"));
        assert!(problems(&[well(1), down(2), down(3)])[0].advice.contains("cluster recover"));
        let wiped = NodeObservation { unrecoverable: true, ..well(2) };
        assert!(problems(&[wiped])[0].command.starts_with("kvorum cluster recover"));
    }

    #[test]
    fn verdict_is_good_only_if_every_node_and_partition_is() {
        let down = NodeObservation { answers: false, ..well(2) };
        let vacant = NodeObservation { vacant: true, ..down.clone() };
        let awaited = NodeObservation { awaited: true, ..down.clone() };
        assert_eq!(problems(std::slice::from_ref(&awaited))[0].advice, "wait a few seconds");
        for (node, unavailable, health, sentence) in [
            (well(2), 0, Health::Good, "all nodes are up"),
            (well(2), 3, Health::Bad, "all nodes are up, but 3 partitions cannot serve"),
            (down, 0, Health::Bad, "1 problem"),
            (awaited, 0, Health::Warning, "1 problem"),
            (
                vacant,
                0,
                Health::Warning,
                "all nodes with replicas are up, but there is no answer from node 2",
            ),
        ] {
            assert_eq!(verdict(&[well(1), node], unavailable), (health, sentence.to_owned()));
        }
        assert_eq!(verdict(&[], 0).0, Health::Warning);
    }

    #[test]
    fn secret_mismatch_blames_minority() {
        let other = |id| NodeObservation { other_secret: true, ..well(id) };
        let blamed = |nodes: &[NodeObservation]| -> Vec<u32> {
            problems(nodes).iter().map(|problem| problem.node).collect()
        };
        assert_eq!(blamed(&[well(1), well(2), other(3)]), [3]);
        assert_eq!(blamed(&[other(1), other(2), well(3)]), [3]);
        assert_eq!(sentence(other(2)), "the cluster_secret of node 2 differs from that of node 1");
    }

    #[test]
    fn peers_of_another_release_call_for_an_upgrade() {
        let why = "the other node speaks version 1 of the protocol, this one version 3";
        let idle = Some(why.to_owned());
        let found = problems(&[NodeObservation { idle, protocol_mismatch: true, ..well(2) }]);
        assert!(found[0].advice.starts_with("stop all nodes and upgrade"), "{found:?}");
    }

    #[test]
    fn advises_waiting_only_if_rebuild_can_finish() {
        let rebuilding = || NodeObservation { rebuilding: 7, ..well(2) };
        assert!(problems(&[rebuilding()])[0].advice.starts_with("wait"));
        for (node, cause) in [
            (
                NodeObservation { unrecoverable: true, stalled: true, ..rebuilding() },
                "replicas survive",
            ),
            (NodeObservation { stalled: true, ..rebuilding() }, "reaches too few"),
            (NodeObservation { connected: false, ..rebuilding() }, "not connected"),
            (NodeObservation { disk_full: true, ..rebuilding() }, "the disk"),
            (NodeObservation { index_limit_bytes: Some(1), ..rebuilding() }, "the index"),
        ] {
            let found = problems(&[node]).remove(0);
            assert!(found.sentence.contains(cause) && !found.advice.contains("wait"), "{found:?}");
        }
    }

    #[test]
    fn a_limit_that_is_reached_is_doubled() {
        let command = |node| problems(&[node]).remove(0).command;
        let full = NodeObservation { disk_full: true, ..well(2) };
        assert_eq!(command(full.clone()), "df -h");
        let limited = NodeObservation { disk_limit_bytes: 1 << 30, ..full };
        let start = "cd /srv && kvorum server --node-num 2";
        assert_eq!(command(limited.clone()), format!("{start} --max-disk 2048MiB"));
        for (start, advised) in [
            ("systemctl start server.service", "max_disk = 2048MiB"),
            ("", "max_disk = 2048MiB"),
            ("kvorum server", "kvorum server --max-disk 2048MiB"),
        ] {
            let node = NodeObservation { start_command: start.to_owned(), ..limited.clone() };
            assert_eq!(command(node), advised);
        }
        let crowded = NodeObservation { index_limit_bytes: Some(64 << 20), ..well(2) };
        assert_eq!(command(crowded), format!("{start} --index-limit 128MiB"));
    }

    #[test]
    fn reports_why_node_is_unhealthy() {
        for (node, expected) in [
            (
                NodeObservation { answers: false, grpc: String::new(), ..well(2) },
                "node 2 has never connected to the node that was asked",
            ),
            (
                NodeObservation { idle: Some("waiting for node 3".to_owned()), ..well(2) },
                "node 2 does not serve: waiting for node 3",
            ),
            (
                NodeObservation { rebuilding: 7, ..well(2) },
                "node 2 is still rebuilding 7 partitions",
            ),
            (
                NodeObservation { connected: false, ..well(2) },
                "node 2 answers, but is not connected to the node that was asked",
            ),
            (
                NodeObservation { state: "suspect".to_owned(), ..well(2) },
                "node 2 answers, but is suspect according to the node that was asked",
            ),
            (
                NodeObservation { clock_ahead_ms: Some(900), ..well(2) },
                "the clock of node 2 is 900 ms behind the others",
            ),
            (
                NodeObservation { index_limit_bytes: Some(1 << 30), ..well(2) },
                "the index of node 2 is full: it takes no new keys",
            ),
            (
                NodeObservation { disk_slow: true, ..well(2) },
                "the disk of node 2 is too slow for a leader: others lead",
            ),
        ] {
            assert_eq!(sentence(node), expected);
        }
    }
}
