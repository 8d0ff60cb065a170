//! The members of a local cluster, kept in its data directory once they have changed.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

use crate::exit::Refused;

const FILE: &str = "members.json";

/// The ids of the nodes that `dev` starts.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Members {
    initial: u32,
    added: BTreeSet<u32>,
    removed: BTreeSet<u32>,
}

impl Members {
    /// The members in a data directory, or those of a new cluster of `nodes` nodes.
    ///
    /// # Errors
    /// [`Refused`] if `nodes` is neither the initial nor the present size of an existing cluster.
    pub fn load(data_dir: &Path, nodes: u32) -> anyhow::Result<Members> {
        let path = data_dir.join(FILE);
        let failed = || format!("cannot read {}", path.display());
        let members: Members = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let present = (1..).take_while(|id| node_dir(data_dir, *id).exists()).last();
                Members { initial: present.unwrap_or(nodes), ..Members::default() }
            }
            bytes => serde_json::from_slice(&bytes.with_context(failed)?).with_context(failed)?,
        };
        let present = members.ids().count();
        if nodes == members.initial || u32::try_from(present) == Ok(nodes) {
            return Ok(members);
        }
        let reason = format!(
            "{} holds the data of a cluster of {present} nodes; use --nodes {present} (`add` in the \
             console grows it) or another --data-dir",
            data_dir.display()
        );
        Err(Refused::because(reason).into())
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

    /// Records a join.
    pub fn add(&mut self, id: u32, data_dir: &Path) -> anyhow::Result<()> {
        self.added.insert(id);
        self.save(data_dir)
    }

    /// Records a removal.
    pub fn remove(&mut self, id: u32, data_dir: &Path) -> anyhow::Result<()> {
        self.removed.insert(id);
        self.save(data_dir)
    }

    fn save(&self, data_dir: &Path) -> anyhow::Result<()> {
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
    fn the_data_of_a_cluster_of_another_size_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let load = |nodes| Members::load(directory.path(), nodes);
        assert!(load(5).is_ok());
        for id in 1..=3 {
            fs::create_dir(node_dir(directory.path(), id)).unwrap();
        }
        let refusal = load(5).unwrap_err().to_string();
        assert!(refusal.contains("--nodes 3"), "{refusal}");
        load(3).unwrap().add(5, directory.path()).unwrap();
        load(4).unwrap().remove(2, directory.path()).unwrap();
        assert_eq!(load(3).unwrap().ids().collect::<Vec<_>>(), [1, 3, 5]);
        assert_eq!(load(3).unwrap().unused_ids().take(2).collect::<Vec<_>>(), [4, 6]);
    }
}
