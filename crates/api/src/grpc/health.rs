//! `grpc.health.v1`, driven by the node's serving state.

use std::convert::Infallible;
use std::time::Duration;

use kvorum_node::Serving;
use tonic_health::ServingStatus;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::server::HealthReporter;

use crate::data::Data;

/// How often the node is asked.
const EVERY: Duration = Duration::from_millis(500);

/// The longest question in bytes: unauthenticated clients may ask.
const LONGEST: usize = 1 << 10;

/// The services whose health can be asked for; the empty name stands for all.
const SERVICES: [&str; 6] =
    ["", "kvorum.v1.Kv", "kvorum.v1.Admin", "kvorum.v1.Cluster", "kv.KeyValue", "kv.KVStore"];

/// Reports the node's health.
#[derive(Debug)]
pub struct Reporter(HealthReporter);

impl Reporter {
    /// A reporter and the service it feeds.
    pub fn new() -> (Reporter, HealthServer<impl Health>) {
        let (reporter, service) = tonic_health::server::health_reporter();
        (Reporter(reporter), service.max_decoding_message_size(LONGEST))
    }

    /// Reports what the node says of itself now; before the first call no service is known.
    pub async fn report(&self, data: &Data) {
        let now = status(&data.status().serving);
        for service in SERVICES {
            self.0.set_service_status(service, now).await;
        }
    }

    /// Follows the node forever.
    pub async fn follow(&self, data: &Data) -> Infallible {
        let mut ticks = tokio::time::interval(EVERY);
        let mut last = None;
        loop {
            ticks.tick().await;
            // Every report wakes the watching clients, so only changes are reported.
            let now = status(&data.status().serving);
            if last.replace(now) != Some(now) {
                self.report(data).await;
            }
        }
    }
}

const fn status(serving: &Serving) -> ServingStatus {
    match serving {
        Serving::Yes => ServingStatus::Serving,
        Serving::No(_) | Serving::Rebuilding(_) => ServingStatus::NotServing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rebuilding_node_is_not_serving() {
        assert_eq!(status(&Serving::Rebuilding(1)), ServingStatus::NotServing);
        assert_eq!(status(&Serving::Yes), ServingStatus::Serving);
    }
}
