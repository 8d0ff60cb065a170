//! Request deduplication: a retried write gets its original reply and is not executed again.
//!
//! [`sessions`] covers retries by nodes (request ids) and [`clients`] retries by clients (idempotency
//! keys). Only the leader holds these tables in memory. It persists them as effects of its entries,
//! which followers apply like any others, and a new leader loads them from its store.

mod clients;
mod inherited;
mod records;
mod reply;
mod sessions;

pub(crate) use self::clients::{Clients, client_reply_bytes, fingerprint};
pub(crate) use self::inherited::{Inherited, has_expired};
pub(crate) use self::records::{DedupScan, dedup_removal, is_dedup_record, kind, put_record};
pub(crate) use self::reply::{CachedReply, CommandPosition, KINDS};
pub(crate) use self::sessions::Sessions;
