//! The check that keeps a backup or restore from raising the feature level unasked.

use std::time::{Duration, Instant};

use kvorum_client::Client;
use kvorum_core::format::FEED_LEVEL;
use tokio::time::sleep;

use crate::Error;

/// A new cluster serves a moment before it takes the highest level by itself.
const NEW_CLUSTER_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Call it before the backup service, whose methods raise the level to that of the change feed.
///
/// The nodes cannot check this: released commands rely on the rise. A level never falls, so the
/// outcome holds for all later calls.
pub(crate) async fn check(client: &Client, may_raise: bool) -> Result<(), Error> {
    if may_raise {
        return Ok(());
    }
    let Some(level) = too_low(client, FEED_LEVEL).await? else { return Ok(()) };
    Err(Error::Invalid(format!("{}. Nothing was changed", advice(level))))
}

/// For the plan of a restore: a note if the level would have to rise.
pub(crate) async fn note(client: &Client) -> Result<Option<String>, Error> {
    let level = too_low(client, FEED_LEVEL).await?;
    Ok(level.map(|level| format!("the feature level would have to rise: {}", advice(level))))
}

/// The cluster's level, if it is below `needed`.
pub(crate) async fn too_low(client: &Client, needed: u16) -> Result<Option<u32>, Error> {
    let deadline = Instant::now() + NEW_CLUSTER_TIMEOUT;
    loop {
        let level = client.cluster_status(false).await?.feature_level;
        if level >= needed.into() {
            return Ok(None);
        }
        if Instant::now() >= deadline {
            return Ok(Some(level));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn advice(level: u32) -> String {
    format!(
        "backups and restores need feature level {FEED_LEVEL}, and the cluster is at {level}. \
         Raising it cannot be undone, and locks out releases that lack it. Pass \
         --raise-feature-level to raise it to {FEED_LEVEL}, or finish the upgrade with \
         `kvorum cluster upgrade`"
    )
}
