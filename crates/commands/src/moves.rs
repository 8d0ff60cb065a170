//! `MOVE` between two Raft groups, as a two-phase commit that the destination decides.
//!
//! ```text
//! source                                destination
//! 1. lock: logs an intent
//! 2. read: serializes the key
//!                                       3. decide: logs the key and a receipt
//! 4. unlock: drops the intent and key
//!                                       5. close: lets the receipt expire
//! ```
//!
//! Every step after the first may be repeated by anyone. The client's node [drives](Move) them, and the
//! leader of either keyspace takes over a move that has [stalled](stalled_moves).
//!
//! **Invariant:** no request sees a key in its source while that has an intent. So the move takes effect
//! at step 3, and nobody sees the key in both keyspaces or in neither.
//!
//! **Invariant:** no step is logged with an earlier time than the one before. So a backup that ends at
//! one time holds a prefix of the steps.

mod driver;
mod locks;
mod steps;
#[cfg(test)]
mod tests;

pub use self::driver::{Move, MoveFailure, Side};
pub(crate) use self::locks::{LOCKED, is_locked, may_have_intents};
pub use self::locks::{MoveRules, hand_down_intents, stalled_moves};
pub(crate) use self::steps::{CLOSE, DECIDE, LOCK, READ, UNLOCK};
