//! What the first split of a keyspace would change, from the requests that all processes have served.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use kvorum_core::{CrossSlotLog, Identity, KeyspaceId, Mode, Verbs};
use kvorum_node::{NodeStatus, ReportKind};
use serde::{Deserialize, Serialize};

use super::Data;
use crate::escape;

const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// The clients that are named for each command.
const MAX_CLIENTS: usize = 8;
/// A sharded keyspace runs these slot by slot, and refuses all other commands that span slots.
const PER_SLOT: [&str; 6] = ["del", "exists", "mget", "mset", "touch", "unlink"];

/// The requests of one kind that spanned slots.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct CrossSlotUsage {
    count: u64,
    keys: [Vec<u8>; 2],
    clients: BTreeSet<String>,
}

impl Data {
    /// The report of this process, by command.
    #[must_use]
    pub fn cross_slot_usage(&self, keyspace: KeyspaceId) -> BTreeMap<String, CrossSlotUsage> {
        let tallies = self.backend.cross_slot().map(|log| log.of(keyspace)).unwrap_or_default();
        let usage = tallies.into_iter().map(|(command, tally)| {
            let clients = tally.clients.into_iter().collect();
            (
                command,
                CrossSlotUsage { count: tally.count, keys: tally.keys.map(Into::into), clients },
            )
        });
        usage.collect()
    }

    /// The notes for the plan of a split; none unless the keyspace is strong and unsharded.
    pub(super) async fn split_notes(&self, identity: &Identity, name: &str) -> Vec<String> {
        let Ok((layout, id)) = self.keyspace(name) else { return Vec::new() };
        if layout.is_sharded(id) || layout.keyspace(id).is_none_or(|one| one.mode != Mode::Strong) {
            return Vec::new();
        }
        let status = self.status();
        let others: Vec<_> =
            status.nodes.iter().chain(&status.gateways).filter(|one| one.id != status.id).collect();
        let reports = join_all(others.iter().map(|peer| self.usage_of(peer, id))).await;
        let mut all = self.cross_slot_usage(id);
        let mut silent = Vec::new();
        for (peer, report) in others.iter().zip(reports) {
            let Some(report) = report else {
                silent
                    .push(format!("{} did not report, so its requests are not counted", peer.name));
                continue;
            };
            for (command, usage) in report {
                let sum = all.entry(command).or_default();
                sum.count += usage.count;
                sum.keys = usage.keys;
                sum.clients.extend(usage.clients);
            }
        }
        name_senders(&mut all);
        let total: u64 = all.values().map(|usage| usage.count).sum();
        let mut notes =
            vec![format!("cross-slot requests served since the nodes started: {total}")];
        let may_see = |key: &[u8]| identity.may(name, key, Verbs::SCAN);
        notes.extend(all.iter().map(|(command, usage)| describe(command, usage, may_see)));
        notes.extend(silent);
        notes
    }

    async fn usage_of(
        &self,
        peer: &NodeStatus,
        keyspace: KeyspaceId,
    ) -> Option<BTreeMap<String, CrossSlotUsage>> {
        let report = tokio::time::timeout(
            REPORT_TIMEOUT,
            self.fetch_report(peer, ReportKind::CrossSlot(keyspace)),
        );
        serde_json::from_str(&report.await.ok()?.ok()?).ok()
    }
}

/// Replaces the ids of scripts, which leaders have noted, by the clients that have sent those.
fn name_senders(all: &mut BTreeMap<String, CrossSlotUsage>) {
    let senders: BTreeMap<_, _> =
        all.extract_if(.., |row, _| row.starts_with(CrossSlotLog::SENDERS)).collect();
    let senders_of = |sent: &str| {
        senders.get(&[CrossSlotLog::SENDERS, sent].concat()).map(|usage| usage.clients.clone())
    };
    for row in [CrossSlotLog::UNDECLARED, CrossSlotLog::ALL_KEYS, CrossSlotLog::SORT] {
        let Some(usage) = all.get_mut(row) else { continue };
        let of_scripts = usage
            .clients
            .iter()
            .flat_map(|id| senders_of(id).unwrap_or_else(|| [format!("script {id}")].into()));
        usage.clients = of_scripts.chain(senders_of(row).into_iter().flatten()).collect();
    }
}

fn describe(command: &str, usage: &CrossSlotUsage, may_see: impl Fn(&[u8]) -> bool) -> String {
    let effect = match command {
        CrossSlotLog::PIPELINE => "will lose their order",
        _ if PER_SLOT.contains(&command) => "will lose its atomicity",
        _ => "will be refused",
    };
    let name =
        if command.contains(' ') { command.to_owned() } else { command.to_ascii_uppercase() };
    let mut text = format!("{name} {effect}: {} so far", usage.count);
    if let [one, other] = &usage.keys
        && may_see(one)
        && may_see(other)
    {
        text += &format!(", such as on \"{}\"", escape::text(one));
        if one != other {
            text += &format!(" and \"{}\"", escape::text(other));
        }
    }
    let clients: Vec<_> = usage
        .clients
        .iter()
        .take(MAX_CLIENTS)
        .map(|client| escape::text(client.as_bytes()))
        .collect();
    if !clients.is_empty() {
        text += &format!(", from {}", clients.join(", "));
    }
    text
}
