//! Keeps a second import of the same source out. Checkpoints would order the commands of two, but not the keys
//! of their snapshots.
//!
//! An import is subscribed to a channel while it runs. Unlike a lease, that ends at once with its process.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::sleep;

use super::RETRY_PAUSE;
use super::claims::MARKER;
use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::link::{Server, command};
use crate::session::Session;
use crate::source::Source;

/// How often it looks for others. The end of a killed one takes a moment to spread.
const ATTEMPTS: usize = 5;
const INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Presence {
    subscriber: Session,
    channel: String,
}

impl Presence {
    pub(super) async fn announce(source: &Source, cluster: &Cluster) -> Result<Presence> {
        let channel = format!("{MARKER}:{}", source.name());
        let mut presence = Presence { subscriber: cluster.session()?, channel };
        presence.subscribe().await?;
        let mut session = cluster.session()?;
        for _ in 0..ATTEMPTS {
            let [counts] = session
                .call([command(&[b"PUBSUB", b"NUMSUB", presence.channel.as_bytes()])])
                .await?;
            let [_, count] = counts.tuple()?;
            if count.parse::<u64>()? <= 1 {
                return Ok(presence);
            }
            sleep(RETRY_PAUSE).await;
        }
        Err(Error::Failed(format!("another import follows {} already", source.name())))
    }

    /// Subscribes again whenever the node of the connection has failed.
    pub(super) async fn keep(&mut self) -> Infallible {
        loop {
            sleep(INTERVAL).await;
            // The import meets the same error.
            let _ = self.subscribe().await;
        }
    }

    async fn subscribe(&mut self) -> Result<()> {
        let [reply] =
            self.subscriber.call([command(&[b"SUBSCRIBE", self.channel.as_bytes()])]).await?;
        reply.ok().map(drop)
    }
}
