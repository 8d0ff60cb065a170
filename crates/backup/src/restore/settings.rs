//! Chooses the `CONFIG SET` values that a restore applies.

use std::collections::BTreeMap;

use kvorum_client::backup::Catalog;

use crate::RestoreOptions;

/// The settings of a backup that differ from the cluster's.
#[derive(Default)]
pub(super) struct Settings {
    pub(super) changes: Vec<(String, String)>,
    /// One for each that is skipped.
    pub(super) notes: Vec<String>,
}

impl Settings {
    pub(super) fn plan(
        saved: &BTreeMap<String, String>,
        cluster: &Catalog,
        options: &RestoreOptions,
    ) -> Settings {
        let mut plan = Settings::default();
        if saved.is_empty() || options.keyspace.is_some() {
            return plan;
        }
        for (name, value) in saved {
            match cluster.settings.get(name) {
                Some(current) if current == value => {}
                Some(current) if !options.replace => {
                    plan.notes.push(format!("{name} stays {current:?}; the backup has {value:?}"));
                }
                _ => plan.changes.push((name.clone(), value.clone())),
            }
        }
        plan
    }
}
