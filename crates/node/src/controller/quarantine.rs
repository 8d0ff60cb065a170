//! Executes operator requests to list and discard quarantined records.

use kvorum_core::{Lsn, Outcome};
use kvorum_replication::leaderless::quarantine::{self, Discarded};
use kvorum_storage::Fatal;
use tokio::sync::oneshot;

use super::readiness::Readiness;
use crate::callers::Driver;
use crate::quarantine::{Quarantine, QuarantinePage};

/// Holds the replies to discards until they are durable.
#[derive(Default)]
pub(super) struct QuarantineAdmin {
    discards: Vec<(Lsn, Discarded, oneshot::Sender<Outcome<Discarded>>)>,
}

impl QuarantineAdmin {
    /// Executes a request. A reply whose receiver is gone is dropped.
    ///
    /// # Errors
    /// [`Fatal`] if the index could not be read.
    pub(super) fn handle(
        &mut self,
        driver: &mut Driver,
        readiness: &Readiness,
        request: Quarantine,
    ) -> Result<(), Fatal> {
        match request {
            Quarantine::Read { from, limit, answer } => {
                let (records, next) = quarantine::entries(driver.store_mut(), from, limit);
                driver.store_mut().check_reads()?;
                let _ = answer.send(Ok(QuarantinePage { records, next }));
            }
            Quarantine::Discard { versions, answer } => {
                let Some(discarded) = driver.discard(&versions) else {
                    let _ = answer.send(Err(readiness.not_serving()));
                    return Ok(());
                };
                driver.store_mut().check_reads()?;
                match discarded {
                    Ok(discarded) => {
                        let after = discarded.after.unwrap_or_default();
                        self.discards.push((after, discarded, answer));
                        self.reply_durable(driver.durable());
                    }
                    Err(error) => {
                        let _ = answer.send(Err(error));
                    }
                }
            }
        }
        Ok(())
    }

    /// Replies to the discards that are durable.
    pub(super) fn reply_durable(&mut self, durable: Lsn) {
        for (_, discarded, answer) in self.discards.extract_if(.., |(after, ..)| *after <= durable)
        {
            let _ = answer.send(Ok(discarded));
        }
    }
}
