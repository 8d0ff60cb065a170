//! Recovery from attributable corruption, during which the replica keeps its vote (Alagappan et
//! al., "Protocol-Aware Recovery for Consensus-Based Storage", FAST 2018).

mod entries;
mod suffix;
mod tail;
mod values;

pub(crate) use self::entries::EntryRepair;
pub(crate) use self::suffix::offer_suffix;
pub(crate) use self::tail::TailGuard;
pub(crate) use self::values::{Blocked, ValueFetcher, answer_fetch};
