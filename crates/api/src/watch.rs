//! Watches of strong keyspaces, shared by gRPC and HTTP.
//!
//! A `hub` follows the feed of a watched keyspace once per process and queues changes for its
//! subscribers. A [`Watcher`] that is behind the hub, or whose queue overflowed, reads the feed itself.
//!
//! **Invariant:** a watcher's cursor moves only over changes that it has returned or may not see.
//!
//! **Invariant:** the hub never waits for a watcher.

mod access;
mod cursor;
mod expiring;
mod hub;
mod index;
mod slots;
mod source;
mod subscribers;
mod watcher;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::Bytes;
use kvorum_auth::{Authenticator, Credentials};
use kvorum_config::DEFAULT_KEYSPACE;
use kvorum_core::{Error, Executed, Identity, Outcome, Queue, Version, Want, limits};
use tokio::sync::Semaphore;

use crate::data::Data;

use access::Access;
use cursor::Origin;
use hub::Hub;
use source::{Readers, Source};

pub use index::Target;
pub use watcher::{Changes, Start, Watcher};

const MAX_WATCHES: usize = 65_536;
/// A small node serves one watch for so many bytes of `request_memory`.
const BYTES_PER_WATCH: usize = 16 << 10;
const TOO_MANY: Error = Error::Overloaded {
    what: Queue::Other(
        "the node's table of watches (65536, or fewer with less than 1 GiB of request_memory)",
    ),
    executed: Executed::No,
};

/// The watches of a process. Clones share them.
#[derive(Clone, Debug)]
pub struct Watches {
    data: Data,
    authenticator: Authenticator,
    hubs: Arc<Mutex<HashMap<Origin, Weak<Hub>>>>,
    permits: Arc<Semaphore>,
    readers: Readers,
}

/// A watch as a client specifies it. The fields are those of `kvorum.v1.WatchRequest`.
#[derive(Clone, Debug)]
pub struct WatchRequest {
    pub keyspace: String,
    pub key: Option<Bytes>,
    pub prefix: Bytes,
    pub cursor: String,
    pub after_version: Option<Version>,
    pub initial_state: bool,
    pub want: Want,
}

impl Watches {
    pub fn new(data: Data, authenticator: Authenticator) -> Watches {
        let most =
            data.request_memory().bytes().map_or(MAX_WATCHES, |bytes| bytes / BYTES_PER_WATCH);
        let permits = Arc::new(Semaphore::new(most.min(MAX_WATCHES)));
        Watches { data, authenticator, hubs: Arc::default(), permits, readers: Readers::new() }
    }

    /// Starts a watch. `credentials` are checked again while it runs.
    ///
    /// # Errors
    /// [`Error::Invalid`], [`Error::NoKeyspace`], [`Error::NotStrong`], [`Error::Forbidden`],
    /// [`Error::Compacted`], [`Error::Overloaded`], and those of a read.
    pub async fn open(
        &self,
        identity: Identity,
        credentials: Credentials,
        request: WatchRequest,
    ) -> Outcome<Watcher> {
        let target = request.target()?;
        let start = request.start()?;
        let name = if request.keyspace.is_empty() { DEFAULT_KEYSPACE } else { &request.keyspace };
        self.data.require_strong(name, "a watch")?;
        let authenticator = self.authenticator.clone();
        let access = Access::new(authenticator, identity, credentials, request.want);
        access.admit(name, &target, self.data.mono())?;
        let permit = Arc::clone(&self.permits).try_acquire_owned().map_err(|_| TOO_MANY)?;
        let source = Source::open(self.data.clone(), name, self.readers.clone()).await?;
        let subscription = self.hub(&source).subscribe(target.clone(), permit);
        Watcher::start(source, access, target, subscription, start).await
    }

    /// Ends all watches after a last cursor, so that their clients resume on another node.
    pub fn close(&self) {
        self.readers.close();
    }

    /// Whether the server is stopping.
    pub fn is_closed(&self) -> bool {
        self.readers.is_closed()
    }

    fn hub(&self, source: &Source) -> Arc<Hub> {
        let mut hubs = self.hubs.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(hub) = hubs.get(&source.origin()).and_then(Weak::upgrade) {
            return hub;
        }
        let hub = Arc::new(Hub::start(source.clone(), self.authenticator.clone()));
        hubs.retain(|_, hub| hub.strong_count() > 0);
        hubs.insert(source.origin(), Arc::downgrade(&hub));
        hub
    }
}

impl WatchRequest {
    fn target(&self) -> Outcome<Target> {
        let length = self.prefix.len();
        let limit = limits::MAX_KEY;
        match &self.key {
            Some(_) if length > 0 => {
                Err(Error::invalid("a watch takes a key or a prefix, not both"))
            }
            Some(key) => limits::check_key(key).map(|()| Target::Key(key.clone())),
            None if length > limit => {
                Err(Error::invalid(format!("the prefix has {length} bytes; the limit is {limit}")))
            }
            None => Ok(Target::Prefix(self.prefix.clone())),
        }
    }

    fn start(&self) -> Outcome<Start> {
        match (self.after_version, self.initial_state) {
            _ if !self.cursor.is_empty() => self.cursor.parse().map(Start::Cursor),
            (Some(_), true) => {
                Err(Error::invalid("a watch takes after_version or initial_state, not both"))
            }
            (Some(version), false) => Ok(Start::After(version)),
            (None, true) => Ok(Start::InitialState),
            (None, false) => Ok(Start::Now),
        }
    }
}
