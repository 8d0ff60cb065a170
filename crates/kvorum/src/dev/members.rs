//! The members of a local cluster, kept in its data directory.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::Context;
use kvorum_core::counted;
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

use super::regions::{NODES_PER_REGION, Regions};
use crate::exit::Refused;

const FILE: &str = "members.json";
const DEFAULT_NODES: u32 = 3;

/// The ids and regions of the nodes that `dev` starts.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Members {
    initial: u32,
    added: BTreeSet<u32>,
    removed: BTreeSet<u32>,
    #[serde(default)]
    regions: Regions,
    #[serde(default)]
    showcase_done: bool,
}

impl Members {
    /// The members in a data directory, or those of a new cluster with these flags.
    ///
    /// # Errors
    /// [`Refused`] if the flags contradict each other or an existing cluster.
    pub fn load(
        data_dir: &Path,
        nodes: Option<u32>,
        regions: Option<u32>,
    ) -> anyhow::Result<Members> {
        let Some(members) = Members::read(data_dir)? else {
            return Ok(Members::new(nodes, regions.unwrap_or(0))?);
        };
        let directory = data_dir.display();
        let count = members.regions.count();
        if regions.is_some_and(|wanted| wanted != count) {
            let remedy = match count {
                0 => "without regions; use".to_owned(),
                _ => format!("with {}; use --regions {count},", counted(count, "region")),
            };
            let reason = format!(
                "{directory} holds the data of a cluster {remedy} --ephemeral or another --data-dir"
            );
            return Err(Refused::because(reason).into());
        }
        let nodes = nodes.unwrap_or(if count == 0 { DEFAULT_NODES } else { members.initial });
        let present = members.ids().count();
        if nodes == members.initial || u32::try_from(present) == Ok(nodes) {
            return Ok(members);
        }
        let reason = format!(
            "{directory} holds the data of a cluster of {}; use --nodes {present} (`add` \
             in the console grows it) or another --data-dir",
            counted(present, "node")
        );
        Err(Refused::because(reason).into())
    }

    fn new(nodes: Option<u32>, regions: u32) -> Result<Members, Refused> {
        let initial = nodes.unwrap_or(DEFAULT_NODES.max(regions * NODES_PER_REGION));
        if initial < regions {
            let reason =
                format!("--regions {regions} needs at least {regions} nodes, not {initial}");
            return Err(Refused::because(reason));
        }
        Ok(Members { initial, regions: Regions::spread(regions, initial), ..Members::default() })
    }

    /// The cluster in a data directory; nothing if none of its nodes has ever started.
    fn read(data_dir: &Path) -> anyhow::Result<Option<Members>> {
        let path = data_dir.join(FILE);
        let failed = || format!("cannot read {}", path.display());
        let has_data = |id: &u32| node_dir(data_dir, *id).exists();
        let members: Members = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let initial = (1..).take_while(has_data).last().unwrap_or(0);
                Members { initial, ..Members::default() }
            }
            bytes => serde_json::from_slice(&bytes.with_context(failed)?).with_context(failed)?,
        };
        let started = members.ids().any(|id| has_data(&id));
        Ok(started.then_some(members))
    }

    /// The regions of the present members.
    pub const fn regions(&self) -> &Regions {
        &self.regions
    }

    /// Whether the keyspaces of `--regions` have yet to be created or declined.
    pub const fn showcase_pending(&self) -> bool {
        self.regions.count() > 0 && !self.showcase_done
    }

    /// Records that later runs leave the keyspaces alone.
    pub fn finish_showcase(&mut self, data_dir: &Path) -> anyhow::Result<()> {
        self.showcase_done = true;
        self.save(data_dir)
    }

    /// The number of nodes at bootstrap. They have the lowest ids; later ones join.
    pub const fn initial(&self) -> u32 {
        self.initial
    }

    /// The present members, in order.
    pub fn ids(&self) -> impl Iterator<Item = u32> {
        (1..=self.initial).chain(self.added.iter().copied()).filter(|id| !self.removed.contains(id))
    }

    /// The ids that no member ever had, in order.
    pub fn unused_ids(&self) -> impl Iterator<Item = u32> {
        (self.initial + 1..).filter(|id| !self.added.contains(id))
    }

    /// Records a join, by default in the smallest region.
    pub fn add(&mut self, id: u32, region: Option<&str>, data_dir: &Path) -> anyhow::Result<()> {
        self.regions.insert(id, region);
        self.added.insert(id);
        self.save(data_dir)
    }

    /// Records a removal.
    pub fn remove(&mut self, id: u32, data_dir: &Path) -> anyhow::Result<()> {
        self.removed.insert(id);
        self.regions.remove(id);
        self.save(data_dir)
    }

    /// Writes the members to the data directory.
    pub fn save(&self, data_dir: &Path) -> anyhow::Result<()> {
        let mut file = NamedTempFile::new_in(data_dir)?;
        file.write_all(&serde_json::to_vec(self)?)?;
        file.as_file().sync_all()?;
        file.persist(data_dir.join(FILE))?;
        Ok(File::open(data_dir)?.sync_all()?)
    }
}

/// The data directory of one node.
pub fn node_dir(data_dir: &Path, id: u32) -> PathBuf {
    data_dir.join(format!("node{id}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_data_of_different_cluster_size() {
        let directory = tempfile::tempdir().unwrap();
        let load = |nodes| Members::load(directory.path(), Some(nodes), None);
        assert!(load(5).is_ok());
        for id in 1..=3 {
            fs::create_dir(node_dir(directory.path(), id)).unwrap();
        }
        let refusal = load(5).unwrap_err().to_string();
        assert!(refusal.contains("--nodes 3"), "{refusal}");
        load(3).unwrap().add(5, None, directory.path()).unwrap();
        load(4).unwrap().remove(2, directory.path()).unwrap();
        assert_eq!(load(3).unwrap().ids().collect::<Vec<_>>(), [1, 3, 5]);
        assert_eq!(load(3).unwrap().unused_ids().take(2).collect::<Vec<_>>(), [4, 6]);
        let refusal = Members::load(directory.path(), None, Some(3)).unwrap_err().to_string();
        assert!(refusal.contains("a cluster without regions"), "{refusal}");
    }

    #[test]
    fn regions_set_node_count_and_persist() {
        let directory = tempfile::tempdir().unwrap();
        let load = |nodes, regions| Members::load(directory.path(), nodes, regions);
        let nodes = |regions| load(None, Some(regions)).unwrap().initial();
        assert_eq!([1, 3, 5].map(nodes), [3, 9, 15]);
        let refusal = load(Some(2), Some(3)).unwrap_err().to_string();
        assert_eq!(refusal, "--regions 3 needs at least 3 nodes, not 2");

        load(None, Some(2)).unwrap().add(7, Some("us"), directory.path()).unwrap();
        assert!(load(None, Some(3)).is_ok(), "no node has started yet");
        fs::create_dir(node_dir(directory.path(), 1)).unwrap();
        assert_eq!(load(None, None).unwrap().regions().nodes_in("us"), [2, 4, 6, 7]);
        let refusal = load(None, Some(3)).unwrap_err().to_string();
        assert!(refusal.contains("use --regions 2"), "{refusal}");
    }
}
