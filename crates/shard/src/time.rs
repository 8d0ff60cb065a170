//! Cluster time, which decides expiry, versions and the GC horizon in place of the system clock.

mod clock;
mod message;

pub(crate) use clock::ClusterClock;
pub use clock::TimeBase;
pub(crate) use message::ClockMessage;
#[cfg(test)]
pub(crate) use message::Reading;
