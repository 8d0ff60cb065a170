//! The dump of a backup: each keyspace's records, read at a limited rate and written as chunks.

use std::num::NonZeroU64;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvorum_client::backup::{Backup, DumpRequest};
use kvorum_core::{Slot, WriteBatch};

use crate::block::Block;
use crate::file::{Codec, FULL_BODY};
use crate::manifest::Keyspace;
use crate::names::Name;
use crate::traffic::Traffic;
use crate::{Error, Location, Summary};

/// With [`Rate::Paced`], the dump of a busy cluster idles this many times as long as it works.
const IDLE_FACTOR: u32 = 9;
/// A slower call waited for the network or a failover, which costs the cluster nothing.
const MAX_IDLE: Duration = Duration::from_millis(250);

/// How fast a dump reads. The change feed is never limited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Rate {
    /// As fast as it can while the cluster is idle; otherwise it works a tenth of the time.
    #[default]
    Paced,
    /// At most this many uncompressed bytes per second.
    Limited(NonZeroU64),
    /// As fast as it can.
    Unlimited,
}

impl Rate {
    /// The pause after a page.
    fn pause(self, bytes: usize, took: Duration, is_busy: bool) -> Duration {
        match self {
            Rate::Paced if is_busy => (took * IDLE_FACTOR).min(MAX_IDLE),
            Rate::Limited(rate) => {
                Duration::from_secs_f64(bytes as f64 / rate.get() as f64).saturating_sub(took)
            }
            Rate::Paced | Rate::Unlimited => Duration::ZERO,
        }
    }
}

/// Dumps the keyspaces of one backup.
pub(crate) struct Dump<'a> {
    pub(crate) service: &'a Backup,
    pub(crate) location: &'a Location,
    pub(crate) codec: &'a Codec,
    pub(crate) rate: Rate,
    pub(crate) traffic: &'a Traffic,
    /// Takes the number of keys so far, and whether it pauses for other clients.
    pub(crate) progress: &'a dyn Fn(u64, bool),
}

impl Dump<'_> {
    /// Writes the chunks of a keyspace, and records them in `keyspace` and `summary`.
    pub(crate) async fn run(
        &self,
        keyspace: &mut Keyspace,
        summary: &mut Summary,
    ) -> Result<(), Error> {
        let mut cursor = Bytes::new();
        let mut body = Vec::new();
        loop {
            let began = Instant::now();
            let page = self.service.dump(DumpRequest { keyspace_id: keyspace.id, cursor }).await?;
            let bytes = page.records.len();
            let is_last = page.cursor.is_empty();
            let batch = WriteBatch::decode(page.records)
                .map_err(|error| Error::malformed("the cluster's dump", error))?;
            let block = Block { keyspace: keyspace.id, slots: Slot::ALL, time_ms: 0, batch };
            if bytes > 0 {
                block.encode(&mut body);
            }
            keyspace.newest = keyspace.newest.max(block.newest());
            summary.keys += block.keys();
            self.traffic.count_page(block.batch.ops().count(), bytes);
            let is_busy = self.traffic.is_busy();
            (self.progress)(summary.keys, is_busy && self.rate == Rate::Paced);
            drop(block);
            let resume = Instant::now() + self.rate.pause(bytes, began.elapsed(), is_busy);
            if body.len() >= FULL_BODY || (is_last && !body.is_empty()) {
                let file = self.codec.seal(Name::Chunk(summary.chunks), &(), &body)?;
                // The write may stall, and a large record may have grown the buffer.
                body.clear();
                body.shrink_to(2 * FULL_BODY);
                self.location.write(&file).await?;
                keyspace.chunks.insert(summary.chunks, file.digest());
                summary.chunks += 1;
                summary.bytes += file.bytes.len() as u64;
            }
            // A timer would round even no pause up to its next tick.
            if resume > Instant::now() {
                tokio::time::sleep_until(resume.into()).await;
            }
            if is_last {
                return Ok(());
            }
            cursor = page.cursor;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_enforces_rate_or_duty_cycle() {
        let ms = Duration::from_millis;
        let limited = Rate::Limited(NonZeroU64::new(1000).unwrap());
        assert_eq!(
            [ms(100), ms(900)].map(|took| limited.pause(500, took, false)),
            [ms(400), ms(0)]
        );
        assert_eq!(
            [ms(2), ms(5000)].map(|took| Rate::Paced.pause(500, took, true)),
            [ms(18), MAX_IDLE]
        );
        assert_eq!(Rate::Paced.pause(500, ms(2), false), ms(0));
    }
}
