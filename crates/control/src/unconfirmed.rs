//! Changes of keyspaces that are committed without a seal, and that replicas may have missed.
//!
//! Such a change records its replicas in the metadata. The record is removed once the change has
//! passed its [second barrier](crate::Barrier::after_commit), or the reconciler has seen
//! enough of them report it.
//!
//! **Invariant:** while a record has replicas left, no command uses the name or the database
//! number under which they may still serve the keyspace.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_core::format::UNCONFIRMED;
use kvorum_core::{Error, KeyspaceId, Mono, NodeId, Outcome};

use crate::command::Command;
use crate::draft::Draft;
use crate::metadata::{Metadata, NodeState};
use crate::view::ClusterView;

/// The name of a record in [`Metadata::settings`], before `VERSION.KEYSPACE`. Its value is
/// `FORMAT NAME DATABASE NODE,NODE TOLERATED`, with `-` for no database number.
const PREFIX: &str = "unconfirmed.";
/// How long the reconciler waits for the leases of a minority to expire. They are far shorter.
const LEASES_EXPIRED_AFTER: Duration = Duration::from_secs(5);

/// The record of an unconfirmed change.
#[derive(Debug)]
pub(crate) struct Unconfirmed {
    /// The metadata version that made the change.
    pub(crate) version: u64,
    pub(crate) keyspace: KeyspaceId,
    /// The name of the keyspace before the change; `None` if the record is unreadable.
    pub(crate) name: Option<String>,
    /// The database number that it lost.
    pub(crate) database: Option<u16>,
    pub(crate) replicas: Vec<NodeId>,
    /// So many of them can serve nothing by themselves, whichever they are.
    pub(crate) tolerated: usize,
}

impl Unconfirmed {
    pub(crate) fn store(&self, metadata: &mut Metadata) {
        let database = self.database.map_or("-".to_owned(), |number| number.to_string());
        let replicas: Vec<_> = self.replicas.iter().map(NodeId::to_string).collect();
        let name = self.name.as_deref().unwrap_or_default();
        let format = UNCONFIRMED.current;
        let value = format!("{format} {name} {database} {} {}", replicas.join(","), self.tolerated);
        metadata.settings.insert(setting(self.version, self.keyspace), value);
    }

    /// The record in a setting, if that is one.
    fn load(metadata: &Metadata, setting: &str, value: &str) -> Option<Unconfirmed> {
        let (version, keyspace) = setting.strip_prefix(PREFIX)?.split_once('.')?;
        let version = version.parse().ok()?;
        let keyspace = KeyspaceId(keyspace.parse().ok()?);
        // A record of another release may concern any name and any member.
        Unconfirmed::parse(version, keyspace, value).or_else(|| {
            let replicas = metadata.members().map(|(node, _)| node).collect();
            Some(Unconfirmed {
                version,
                keyspace,
                name: None,
                database: None,
                replicas,
                tolerated: 0,
            })
        })
    }

    fn parse(version: u64, keyspace: KeyspaceId, value: &str) -> Option<Unconfirmed> {
        let mut fields = value.split(' ');
        UNCONFIRMED.check(fields.next()?.parse().ok()?).ok()?;
        let node = |text: &str| NodeId::new(text.parse().ok()?);
        Some(Unconfirmed {
            version,
            keyspace,
            name: Some(fields.next()?.to_owned()),
            database: match fields.next()? {
                "-" => None,
                number => Some(number.parse().ok()?),
            },
            replicas: fields.next()?.split(',').map(node).collect::<Option<_>>()?,
            tolerated: fields.next()?.parse().ok()?,
        })
    }

    /// The keyspace, as messages name it.
    fn subject(&self) -> String {
        match &self.name {
            Some(name) => format!("keyspace {name}"),
            None => format!("the keyspace with id {}", self.keyspace.0),
        }
    }

    /// Whether a command uses the name or the database number.
    fn conflicts_with(&self, command: &Command) -> bool {
        let uses = |name: &str, database: Option<u16>| {
            self.name.as_ref().is_none_or(|own| own == name)
                || (database.is_some() && database == self.database)
        };
        match command {
            Command::CreateKeyspace(name, spec) | Command::AlterKeyspace(name, spec) => {
                uses(name, spec.database.flatten())
            }
            // Its keyspace is named `db5`, or `db5-2` if that is taken.
            Command::CreateDatabase(number) => {
                self.database == Some(*number)
                    || self
                        .name
                        .as_ref()
                        .is_none_or(|own| own.split('-').next() == Some(&format!("db{number}")))
            }
            Command::SwapDatabases(one, other, _) => [*one, *other]
                .into_iter()
                .any(|number| self.conflicts_with(&Command::CreateDatabase(number))),
            Command::DropKeyspace(name) | Command::Stage(name, _) => uses(name, None),
            Command::Publish(restore) => {
                restore.keyspaces.iter().any(|one| uses(&one.name, one.database))
            }
            _ => false,
        }
    }

    fn risk(&self) -> String {
        let nodes: Vec<_> = self.replicas.iter().map(|node| format!("node {node}")).collect();
        format!(
            "{} did not confirm the last change of {}, and may go on serving it as before",
            nodes.join(" and "),
            self.subject()
        )
    }
}

/// Refuses a command that conflicts with an unconfirmed change, unless it accepts data loss. Returns
/// whether it has given up the wait for one.
pub(crate) fn check(
    draft: &mut Draft,
    view: &ClusterView,
    command: &Command,
    accepts_data_loss: bool,
) -> Outcome<bool> {
    let mut is_waived = false;
    for change in changes(&draft.metadata, view) {
        if change.replicas.is_empty() || !change.conflicts_with(command) {
            continue;
        }
        let risk = change.risk();
        if accepts_data_loss {
            draft.note(format!("{risk}; writes that are acknowledged there will be lost"));
            remove(draft, change.version, change.keyspace);
            is_waived = true;
            continue;
        }
        // Only the last step of a restore says whether it accepts data loss.
        if matches!(command, Command::Stage(..)) {
            draft.note(format!("{risk}; the restore cannot finish while that lasts"));
            continue;
        }
        let reason = format!("{risk}; reconnect those nodes, or stop and remove them");
        // A repeated command must not suggest that its first attempt had no effect.
        let layout = &draft.metadata.layout;
        let is_repeat = match command {
            Command::DropKeyspace(name) => layout.keyspace_named(name).is_none(),
            Command::Publish(restore) => {
                restore.keyspaces.iter().any(|one| one.is_published(layout))
            }
            _ => false,
        };
        return Err(if is_repeat {
            Error::Unconfirmed(reason)
        } else {
            Error::NotServing(reason.into())
        });
    }
    Ok(is_waived)
}

/// Warns if the removal of a node ends the wait for its confirmation.
pub(crate) fn note_removal(draft: &mut Draft, view: &ClusterView, node: NodeId) {
    for change in changes(&draft.metadata, view) {
        if change.replicas.contains(&node) {
            draft.note(format!(
                "node {node} did not confirm the last change of {}: make sure that it is \
                 stopped, because it may still serve that keyspace as before",
                change.subject()
            ));
        }
    }
}

/// Since when the metadata leader has seen a quorum confirm each change.
#[derive(Debug, Default)]
pub(crate) struct Confirmations {
    since: BTreeMap<(u64, KeyspaceId), Mono>,
}

impl Confirmations {
    /// Removes the records whose remaining replicas can serve nothing any more.
    pub(crate) fn remove_confirmed(&mut self, draft: &mut Draft, view: &ClusterView, now: Mono) {
        let earlier = std::mem::take(&mut self.since);
        for change in changes(&draft.metadata, view) {
            if change.replicas.len() > change.tolerated {
                continue;
            }
            let key = (change.version, change.keyspace);
            let since = *self.since.entry(key).or_insert(*earlier.get(&key).unwrap_or(&now));
            if change.replicas.is_empty() || now.since(since) >= LEASES_EXPIRED_AFTER {
                remove(draft, change.version, change.keyspace);
            }
        }
    }
}

pub(crate) fn remove(draft: &mut Draft, version: u64, keyspace: KeyspaceId) {
    draft.metadata.settings.remove(&setting(version, keyspace));
}

/// The records, each with the replicas that are still members and have not reported its version.
fn changes(metadata: &Metadata, view: &ClusterView) -> Vec<Unconfirmed> {
    let pending = |(setting, value): (&String, &String)| {
        let mut change = Unconfirmed::load(metadata, setting, value)?;
        change.replicas.retain(|node| {
            view.reports.get(node).is_none_or(|report| report.version < change.version)
        });
        // A removed node may still run, and form a quorum with those that are left.
        let removed =
            change.replicas.extract_if(.., |node| metadata.state(*node) == NodeState::Removed);
        change.tolerated = change.tolerated.saturating_sub(removed.count());
        Some(change)
    };
    metadata.settings.iter().filter_map(pending).collect()
}

fn setting(version: u64, keyspace: KeyspaceId) -> String {
    format!("{PREFIX}{version}.{}", keyspace.0)
}
