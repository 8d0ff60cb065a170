//! Whether the cluster serves other clients than the dump, by the request rates that its nodes report.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use kvorum_client::Client;
use tokio::time::{sleep, timeout};

/// The nodes measure their rates this often.
const INTERVAL: Duration = Duration::from_secs(1);
/// Up to this many requests per second, as from monitoring, a cluster is idle.
const IDLE_RATE: f64 = 100.0;
/// A node serves a call of the dump by reads that end at no fewer records or bytes than these.
const READ_RECORDS: usize = 1024;
const READ_BYTES: usize = 256 << 10;

/// The traffic during one dump.
#[derive(Default)]
pub(crate) struct Traffic {
    is_busy: Cell<bool>,
    /// An upper estimate of the dump's reads since the last sample.
    own_reads: Cell<usize>,
    /// Their rates in the last intervals, since the nodes' reports arrive late.
    own_rates: Cell<[f64; 3]>,
}

impl Traffic {
    pub(crate) fn is_busy(&self) -> bool {
        self.is_busy.get()
    }

    /// Counts a page of the dump, which the nodes report like the reads of any client.
    pub(crate) fn count_page(&self, records: usize, bytes: usize) {
        let reads = 1 + (records / READ_RECORDS).max(bytes / READ_BYTES);
        self.own_reads.set(self.own_reads.get() + reads);
    }

    /// Takes the first sample.
    pub(crate) async fn start(client: &Client) -> Traffic {
        let traffic = Traffic::default();
        traffic.update(request_rate(client).await, INTERVAL);
        traffic
    }

    pub(crate) async fn watch(&self, client: &Client) -> Infallible {
        loop {
            let began = Instant::now();
            sleep(INTERVAL).await;
            let rate = request_rate(client).await;
            self.update(rate, began.elapsed());
        }
    }

    /// A cluster whose rate is unknown counts as busy.
    fn update(&self, rate: Option<u64>, elapsed: Duration) {
        let [_, older, old] = self.own_rates.get();
        let new = self.own_reads.take() as f64 / elapsed.as_secs_f64();
        self.own_rates.set([older, old, new]);
        let own = older.max(old).max(new);
        self.is_busy.set(rate.is_none_or(|rate| rate as f64 > own + IDLE_RATE));
    }
}

/// The requests per second of all nodes and gateways.
async fn request_rate(client: &Client) -> Option<u64> {
    let both = futures::future::try_join(client.nodes(), client.gateways());
    let (nodes, gateways) = timeout(INTERVAL, both).await.ok()?.ok()?;
    let reports =
        nodes.iter().chain(&gateways).filter(|node| node.up).filter_map(|node| node.pulse);
    Some(reports.map(|report| report.reads_per_second + report.writes_per_second).sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_requests_do_not_make_cluster_busy() {
        let traffic = Traffic::default();
        let second = |pages, rate| {
            (0..pages).for_each(|_| traffic.count_page(4096, 600 << 10));
            traffic.update(rate, INTERVAL);
            traffic.is_busy()
        };
        assert!(!second(0, Some(100)));
        assert!(second(0, Some(101)));
        assert!(second(0, None));
        assert!(!second(200, Some(800)));
        assert!(second(200, Some(2000)));
        // A late report of the dump's own reads.
        assert!(!second(20, Some(800)));
        assert_eq!([second(20, Some(800)), second(20, Some(800))], [false, true]);
    }
}
