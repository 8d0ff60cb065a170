//! The flags that describe a load.

use clap::Args;

use crate::keys::Distribution;
use crate::watchers::Mode;
use crate::workload::Workload;

/// The largest value that a server can be configured to take.
const LARGEST_VALUE: u32 = kvorum_client::HARD_MAX_VALUE as u32;

/// What the clients send, and how many they are.
#[derive(Args, Clone, Debug)]
pub struct Load {
    /// Workload: writes, reads, a mix, or a YCSB core workload.
    #[arg(long, short, value_enum, default_value = "mixed", value_name = "NAME")]
    pub workload: Workload,
    /// Percentage of reads, with --workload mixed.
    #[arg(long, default_value_t = 50, value_name = "PERCENT", value_parser = clap::value_parser!(u64).range(0..=100))]
    pub read_share: u64,
    /// Number of clients, each with its own connection.
    #[arg(long, default_value_t = 50, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub clients: u32,
    /// Operations in flight per client.
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub pipeline: u32,
    /// Operations per second of all clients together [default: as many as possible]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub rate: Option<u32>,
    /// Number of watches, to measure the time from sending a write to its event (gRPC and etcd).
    #[arg(long, default_value_t = 0, value_name = "N", value_parser = clap::value_parser!(u32).range(0..=1_000_000))]
    pub watchers: u32,
    /// What each of them watches.
    #[arg(long, value_enum, default_value = "key", value_name = "WHAT", requires = "watchers")]
    pub watch: Mode,

    /// Value size in bytes.
    #[arg(long, default_value_t = 100, value_name = "BYTES", value_parser = clap::value_parser!(u32).range(0..=i64::from(LARGEST_VALUE)))]
    pub value_size: u32,
    /// Number of keys.
    #[arg(long, default_value_t = 100_000, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub keys: u64,
    /// Key distribution [default: the workload's]
    #[arg(long, value_enum, value_name = "NAME")]
    pub distribution: Option<Distribution>,
    /// Skip preloading the keys that the workload reads.
    #[arg(long)]
    pub no_load: bool,
    /// Threads of the load generator.
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub threads: u16,
    /// Random seed for the sequence of operations.
    #[arg(long, default_value_t = 1, value_name = "N")]
    pub seed: u64,
    /// Run this many operations instead, without a warm-up.
    #[arg(long, value_name = "N")]
    pub operations: Option<u32>,
}

impl Load {
    /// Whether each value begins with the time at which it was sent.
    #[must_use]
    pub fn stamps_values(&self) -> bool {
        self.watchers > 0 && self.watch != Mode::Idle
    }
}
