//! Watches: the changes of a key or prefix, resumed across failures.

use std::time::{Duration, Instant};

use bytes::Bytes;
use kvorum_proto::kvorum::v1::{self, event::Kind};
use tonic::{Response, Status, Streaming};

use crate::client::{Attempt, Client, random};
use crate::endpoints::Choice;
use crate::error::Effect;
use crate::retry::pause;
use crate::types::{expiry, value_type, version};
use crate::{Error, ValueType, Version};

/// The keys to watch, and where to begin: by default, with the next change.
#[derive(Clone, Debug)]
pub struct Watch {
    request: v1::WatchRequest,
    is_of_key: bool,
}

/// An open watch. It reconnects by itself, to any endpoint, without a gap or a duplicate.
#[derive(Debug)]
pub struct Watcher {
    client: Client,
    /// Has the cursor of the last response.
    request: v1::WatchRequest,
    stream: Option<Stream>,
    /// Events of an initial state were returned, but no cursor yet.
    is_incomplete: bool,
    /// Failures since a stream last worked.
    failures: u32,
}

#[derive(Debug)]
struct Stream {
    first: Option<v1::WatchResponse>,
    rest: Streaming<v1::WatchResponse>,
    /// Holds a share of the connection.
    endpoint: Choice,
}

/// One response of a watch. It never has only a part of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changes {
    /// In commit order per partition. Empty if the response only advances the cursor.
    pub events: Vec<Event>,
    /// For [`Watch::cursor`]; `None` until the initial state is complete.
    pub cursor: Option<String>,
}

/// One change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The key; empty for a flush.
    pub key: Bytes,
    /// The version of a put or delete. An expiry or flush may repeat that of a neighbour.
    pub version: Version,
    /// What happened.
    pub kind: EventKind,
}

/// The kind of an [`Event`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// The key was written.
    Put {
        /// `None` for a collection, and with [`Watch::header_only`].
        value: Option<Bytes>,
        /// The type of the key.
        value_type: ValueType,
        /// When it expires, in milliseconds since 1970.
        expires_at_ms: Option<u64>,
        /// The integer that was stored with the value.
        tag: u32,
    },
    /// The key was deleted.
    Delete,
    /// The key was removed because it had expired.
    Expire,
    /// `FLUSHDB` deleted all keys of these hash slots.
    Flush {
        /// The first slot.
        first_slot: u32,
        /// The last slot, inclusive.
        last_slot: u32,
    },
}

impl Watch {
    /// One key.
    pub fn key(key: impl Into<Bytes>) -> Watch {
        Watch {
            request: v1::WatchRequest { key: key.into(), ..Default::default() },
            is_of_key: true,
        }
    }

    /// All keys that begin with a prefix.
    pub fn prefix(prefix: impl Into<Bytes>) -> Watch {
        let request = v1::WatchRequest { prefix: prefix.into(), ..Default::default() };
        Watch { request, is_of_key: false }
    }

    /// Begins with a put for each current key. The state is complete at the first cursor.
    #[must_use]
    pub const fn initial_state(mut self) -> Watch {
        self.request.initial_state = true;
        self
    }

    /// Begins after a version.
    #[must_use]
    pub fn after_version(mut self, version: Version) -> Watch {
        self.request.after_version = version.to_string();
        self
    }

    /// Resumes an earlier watch of the same keys. Overrides the other ways to begin.
    #[must_use]
    pub fn cursor(mut self, cursor: impl Into<String>) -> Watch {
        self.request.cursor = cursor.into();
        self
    }

    /// Omits the values.
    #[must_use]
    pub const fn header_only(mut self) -> Watch {
        self.request.header_only = true;
        self
    }
}

impl Client {
    /// Opens a watch in a strong keyspace. It sees every write that begins after this returns.
    ///
    /// # Errors
    /// [`Error`]; one with the code `COMPACTED` if the history no longer reaches back to its start.
    pub async fn watch(&self, Watch { mut request, is_of_key }: Watch) -> Result<Watcher, Error> {
        if is_of_key && request.key.is_empty() {
            return Err(Error::invalid("the key to watch is empty"));
        }
        request.keyspace.clone_from(&self.options().keyspace);
        let client = self.clone();
        let mut watcher =
            Watcher { client, request, stream: None, is_incomplete: false, failures: 0 };
        let deadline = Instant::now() + self.options().timeout;
        let mut remaining = self.options().timeout;
        while let Err(error) = watcher.connect(remaining).await {
            let wait = watcher.backoff();
            remaining = deadline.saturating_duration_since(Instant::now() + wait);
            let may_retry = self.options().retries_per_ten > 0 && !remaining.is_zero();
            if !(may_retry && error.is_worth_repeating(false)) {
                return Err(error);
            }
            tokio::time::sleep(wait).await;
        }
        Ok(watcher)
    }
}

impl Watcher {
    /// Waits for the next response, for as long as the cluster is unavailable. The first has no
    /// events. Cancelling the future loses nothing.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the watch cannot continue: `COMPACTED`, `NOKEYSPACE`, `NOAUTH`, `NOPERM`.
    /// [`Error::Unavailable`] only if the stream breaks within the initial state: discard the events
    /// so far, and the next call starts that state again.
    pub async fn next(&mut self) -> Result<Changes, Error> {
        loop {
            match self.receive().await {
                Ok(response) => return self.accept(response),
                Err(error) => {
                    self.stream = None;
                    let was_incomplete = std::mem::take(&mut self.is_incomplete);
                    if was_incomplete || matches!(error, Error::Invalid { .. }) {
                        return Err(error);
                    }
                }
            }
            tokio::time::sleep(self.backoff()).await;
        }
    }

    /// The cursor of the last response that [`Watcher::next`] returned, or that it was opened with.
    #[must_use]
    pub fn cursor(&self) -> Option<&str> {
        Some(self.request.cursor.as_str()).filter(|cursor| !cursor.is_empty())
    }

    async fn receive(&mut self) -> Result<v1::WatchResponse, Error> {
        loop {
            let Some(stream) = &mut self.stream else {
                self.connect(self.client.options().timeout).await?;
                continue;
            };
            if let Some(first) = stream.first.take() {
                return Ok(first);
            }
            let response = message(&mut stream.rest).await.map_err(|status| {
                Error::from_status(&status, Effect::Reads).at(&stream.endpoint.address)
            })?;
            self.failures = 0;
            return Ok(response);
        }
    }

    fn accept(&mut self, response: v1::WatchResponse) -> Result<Changes, Error> {
        let events = response.events.into_iter().map(event).collect::<Result<Vec<_>, _>>();
        // A later call must not continue behind a response that was not returned.
        let events = events.inspect_err(|_| self.stream = None)?;
        let cursor = Some(response.cursor).filter(|cursor| !cursor.is_empty());
        self.is_incomplete = cursor.is_none() && (self.is_incomplete || !events.is_empty());
        if let Some(cursor) = &cursor {
            self.request.cursor.clone_from(cursor);
        }
        Ok(Changes { events, cursor })
    }

    async fn connect(&mut self, timeout: Duration) -> Result<(), Error> {
        let endpoint = self.client.endpoints().choose_for_watch(Instant::now());
        let endpoint = endpoint.ok_or_else(|| Error::timeout(Effect::Reads))?;
        let call = |attempt: Attempt| {
            let request = self.request.clone();
            async move {
                let mut rest = attempt.kv().watch(request).await?.into_inner();
                Ok(Response::new((message(&mut rest).await?, rest)))
            }
        };
        let (first, rest) =
            self.client.attempt(Effect::Reads, &endpoint, timeout, None, &call).await?;
        self.stream = Some(Stream { first: Some(first), rest, endpoint });
        Ok(())
    }

    fn backoff(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        pause(self.failures - 1, random())
    }
}

async fn message(stream: &mut Streaming<v1::WatchResponse>) -> Result<v1::WatchResponse, Status> {
    stream.message().await?.ok_or_else(|| Status::unavailable("the watch was closed"))
}

fn event(event: v1::Event) -> Result<Event, Error> {
    let kind = match event.kind() {
        Kind::Put => EventKind::Put {
            value: event.value,
            value_type: value_type(&event.r#type),
            expires_at_ms: expiry(event.expires_at_ms),
            tag: event.tag,
        },
        Kind::Delete => EventKind::Delete,
        Kind::Expire => EventKind::Expire,
        Kind::Flush => {
            EventKind::Flush { first_slot: event.first_slot, last_slot: event.last_slot }
        }
        Kind::Unspecified => {
            return Err(Error::invalid(format!(
                "unknown event kind {} in the response",
                event.kind
            )));
        }
    };
    Ok(Event { key: event.key, version: version(&event.version)?, kind })
}
