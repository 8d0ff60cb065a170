//! The store from outside: what is put can be read, now and after a restart.

mod basics;
mod commits;
mod corruption;
mod crashes;
mod encryption;
mod mutations;
mod promises;
#[path = "../../../engines/src/redb.rs"]
mod redb;
mod rig;
mod space;
mod sums;
mod table;
mod versions;
mod world;
mod write_once;
