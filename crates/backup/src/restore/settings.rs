//! Chooses the `CONFIG SET` values that a restore applies.

use std::collections::BTreeMap;

use kvorum_client::Client;
use kvorum_client::backup::Catalog;
use kvorum_core::format::REDIS_EXTRAS_LEVEL;

use crate::{Error, RestoreOptions, feature_level};

/// The settings of a backup that differ from the cluster's.
#[derive(Default)]
pub(super) struct Settings {
    pub(super) changes: Vec<(String, String)>,
    /// One for each that is skipped.
    pub(super) notes: Vec<String>,
}

impl Settings {
    pub(super) async fn plan(
        client: &Client,
        saved: &BTreeMap<String, String>,
        cluster: &Catalog,
        options: &RestoreOptions,
    ) -> Result<Settings, Error> {
        let mut plan = Settings::default();
        if saved.is_empty() || options.keyspace.is_some() {
            return Ok(plan);
        }
        // A node of an older release would ignore them silently.
        let is_too_old = feature_level::too_low(client, REDIS_EXTRAS_LEVEL).await?.is_some();
        for (name, value) in saved {
            match cluster.settings.get(name) {
                _ if is_too_old => plan.notes.push(format!(
                    "{name} is not restored below feature level {REDIS_EXTRAS_LEVEL}; set it to {value:?} with CONFIG SET"
                )),
                Some(current) if current == value => {}
                Some(current) if !options.replace => plan.notes.push(format!("{name} stays {current:?}; the backup has {value:?}")),
                _ => plan.changes.push((name.clone(), value.clone())),
            }
        }
        Ok(plan)
    }
}
