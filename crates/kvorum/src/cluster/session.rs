//! A connection that stays with one node and fails over to the members that it has learned of.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use kvorum_client::{Change, Client, ClusterStatus, Error, Options, Plan};

const RETRY_FOR: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The connection of one command.
pub struct Session {
    client: Client,
    /// The other addresses, in failover order.
    others: VecDeque<String>,
}

impl Session {
    /// Starts with the first endpoint. Must be called within a runtime.
    pub fn new(mut options: Options) -> Result<Session, Error> {
        options.validate()?;
        options.retries_per_ten = 0;
        let others = options.endpoints.split_off(1).into();
        Ok(Session { client: Client::new(options)?, others })
    }

    /// Plans a change on the first node that can.
    pub async fn plan(&mut self, change: &Change) -> Result<Plan, Error> {
        for _ in 0..self.others.len() {
            match retrying(|| self.client.plan(change)).await {
                Err(Error::Unavailable { .. }) => self.fail_over(),
                outcome => return outcome,
            }
        }
        retrying(|| self.client.plan(change)).await
    }

    /// Commits a change on the node that planned it: a recovery depends on which nodes that one reaches.
    pub async fn apply(&mut self, change: &Change) -> Result<Plan, Error> {
        // The change may remove this node.
        if let Ok(status) = self.client.cluster_status(false).await {
            self.learn(&status);
        }
        retrying(|| self.client.apply(change)).await
    }

    /// The status according to the committed metadata. After an error the next call asks another node.
    pub async fn status(&mut self) -> Result<ClusterStatus, Error> {
        let status = self.client.cluster_status(true).await;
        match &status {
            Ok(status) => self.learn(status),
            Err(_) => self.fail_over(),
        }
        status
    }

    /// The status according to the first node that answers, which needs no quorum.
    pub async fn local_status(&mut self) -> Result<ClusterStatus, Error> {
        for _ in 0..self.others.len() {
            match retrying(|| self.client.cluster_status(false)).await {
                Err(Error::Unavailable { .. }) => self.fail_over(),
                outcome => return outcome,
            }
        }
        retrying(|| self.client.cluster_status(false)).await
    }

    fn learn(&mut self, status: &ClusterStatus) {
        for node in status.nodes.iter().filter(|node| node.up && !node.address.is_empty()) {
            if node.id != status.node && !self.others.contains(&node.address) {
                self.others.push_back(node.address.clone());
            }
        }
    }

    fn fail_over(&mut self) {
        let Some(next) = self.others.pop_front() else { return };
        let mut options = self.client.options().clone();
        let previous = std::mem::replace(&mut options.endpoints, vec![next]);
        if let Ok(client) = Client::new(options) {
            self.client = client;
            self.others.extend(previous);
        }
    }
}

/// Retries while the node is starting, or the reports of the nodes disagree just after a failure.
async fn retrying<T, F: Future<Output = Result<T, Error>>>(
    call: impl Fn() -> F,
) -> Result<T, Error> {
    let started = Instant::now();
    loop {
        match call().await {
            Err(Error::Unavailable { code, .. })
                if code == "NOTSERVING" && started.elapsed() < RETRY_FOR =>
            {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            outcome => return outcome,
        }
    }
}
