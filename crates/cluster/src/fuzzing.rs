//! The properties that this crate's fuzz targets check (`fuzz/README.md`); tests replay the
//! corpora.

use bytes::Bytes;

use crate::bootstrap::{Greeting, Membership};
use crate::gateway::ClusterReport;

pub use crate::membership::fuzzing::gossip;

/// Reads what nodes say to introduce themselves, what they persist of their cluster, and what gateways
/// tell. What can be read is written and read again as the same.
///
/// # Panics
/// If something changes on the way.
pub fn greeting(input: &[u8]) {
    let bytes = Bytes::copy_from_slice(input);
    if let Ok(greeting) = Greeting::decode(bytes.clone()) {
        assert_eq!(Greeting::decode(greeting.encode()), Ok(greeting));
    }
    if let Ok(membership) = Membership::decode(bytes.clone()) {
        assert_eq!(Membership::decode(membership.encode()), Ok(membership));
    }
    if let Ok(cluster_report) = ClusterReport::decode(bytes) {
        assert_eq!(ClusterReport::decode(cluster_report.encode()), Ok(cluster_report));
    }
}

#[cfg(test)]
mod tests;
