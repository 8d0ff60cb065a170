//! Black-box tests of the store, including restarts.

mod basics;
mod batches;
mod bit_rot;
mod blocks;
mod cache;
mod checkpointed_tail;
mod cold;
mod commits;
mod compaction;
mod corruption;
mod crashes;
mod encrypted_table;
mod encryption;
mod mutations;
mod parallel;
#[path = "../../../engines/src/redb.rs"]
mod redb;
mod reservations;
mod rig;
mod space;
mod stale_rows;
mod sums;
mod table;
mod versions;
mod world;
mod write_once;
