//! Snapshot transfer and snapshot install, for a replica that needs compacted entries.
//!
//! The leader streams the partition one chunk at a time, resending a chunk until it is acknowledged.
//! It keeps applying entries meanwhile. Each chunk carries their effects, which bring the ranges sent
//! before up to date, and then the next range as it is now. So the snapshot's position follows the
//! log, and neither old values nor old entries are retained, however long the transfer takes.
//!
//! Each chunk replaces a key range on the receiver. Until the last one the receiver holds a
//! mixture, so it marks itself incomplete and neither leads nor applies. Its log and vote are
//! untouched, which keeps its earlier acknowledgements valid. The last chunk atomically replaces the
//! state and the log up to the snapshot's position.
//!
//! **Invariant:** a replica with an intact disk becomes incomplete only if it lacks a committed
//! entry, and takes no entries until it is complete. So in any majority the replica with the newest
//! log is complete, and can be elected.
//!
//! If the receiver has data where the next chunk belongs, it first gets a range digest, and the
//! records only on a mismatch. After an interrupted snapshot, any leader thus sends only the ranges
//! that differ.

mod range;
mod receiver;
mod sender;
mod size;

pub(crate) use self::receiver::SnapshotReceiver;
pub(crate) use self::sender::SnapshotSender;
