//! `kvorum init --join`: turns a join file into a node's secrets and settings.

use std::path::Path;

use anyhow::{Context, bail, ensure};
use kvorum_core::text;

use super::settings::{self, Settings};
use crate::cert::{self, CA_CERT, CA_KEY, Kind, Readers};
use crate::exit::WrongUsage;
use crate::join_file::{JoinFile, SHARED_SETTINGS};
use crate::key;
use crate::secrets::{CLUSTER_SECRET, MASTER_KEY, TOKEN_SECRET, node_name};

/// The settings of the node, with its secrets in `dir`.
///
/// # Errors
/// The file has a setting that no join file of this release has.
pub fn settings(join: &JoinFile, dir: &Path, data_dir: &str) -> anyhow::Result<Settings> {
    let mut all = vec![("node_num", join.node.to_string())];
    for (name, value) in &join.settings {
        let mut allowed = SHARED_SETTINGS.into_iter().chain(["peers", "join", "jwt_keys"]);
        let Some(name) = allowed.find(|allowed| allowed == name) else {
            bail!(
                "the join file has the unknown setting {name:?}: install the release that wrote it"
            );
        };
        all.push((name, value.clone()));
    }
    all.extend(settings::placement(join.node, join.host.as_deref(), data_dir)?);
    all.extend(settings::security(join.node, dir)?);
    // The users come from the cluster.
    all.retain(|(name, _)| *name != "users_file");
    all.retain(|(name, _)| *name != "jwt_secret_file" || join.token_secret.is_some());
    Ok(all)
}

/// Writes the secrets into `dir`, and a master key unless there is one: data may depend on it.
///
/// # Errors
/// Without `force`, a file exists with other content; nothing was written then.
pub fn unpack(join: &JoinFile, dir: &Path, force: bool) -> anyhow::Result<()> {
    let ca = dir.join(CA_CERT);
    ensure!(
        !dir.join(CA_KEY).exists() || holds(&ca, &join.ca),
        WrongUsage(format!(
            "{} holds another CA; name a new directory with --secrets",
            dir.display()
        ))
    );
    let (cert, key) = Kind::node(node_name(join.node)).files(dir);
    let mut files = vec![
        (ca, &join.ca, Readers::All),
        (dir.join(CLUSTER_SECRET), &join.cluster_secret, Readers::Owner),
        (key, &join.key, Readers::Owner),
        (cert, &join.cert, Readers::All),
    ];
    if let Some(secret) = &join.token_secret {
        files.push((dir.join(TOKEN_SECRET), secret, Readers::Owner));
    }
    files.retain(|(path, content, _)| !holds(path, content));
    for (path, ..) in &files {
        cert::refuse_existing(path, force)?;
    }
    std::fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    for (path, content, readers) in files {
        cert::write(&path, content, readers)?;
    }
    let master_key = dir.join(MASTER_KEY);
    if !master_key.try_exists()? {
        cert::write(&master_key, &key::new_line()?, Readers::Owner)?;
    }
    Ok(())
}

/// Whether a file has this content, apart from its line endings.
fn holds(path: &Path, content: &str) -> bool {
    let found = std::fs::File::open(path).and_then(text::read_with_bom);
    found.is_ok_and(|found| found.trim().lines().eq(content.trim().lines()))
}
