//! Client options and their validation.

use std::time::Duration;

use kvorum_core::limits;
use kvorum_tls::ClientTls;

use crate::{Consistency, Credentials, Error};

/// The longest timeout. It is enough for the longest value at 1 MB/s.
pub(crate) const MAX_TIMEOUT: Duration = Duration::from_secs(600);

/// Options of a client.
#[derive(Clone, Debug)]
pub struct Options {
    /// gRPC addresses, `host:port`, `http://host:port` or `https://host:port`; one is enough, several
    /// survive the loss of one, and with all nodes each request goes straight to its leader.
    pub endpoints: Vec<String>,
    /// Which servers are trusted, and who the client is: for `https://`, and for addresses that do
    /// not say how they are reached.
    pub tls: Option<ClientTls>,
    /// The keyspace; `default` unless set.
    pub keyspace: String,
    /// What answers must promise; the keyspace's default unless set. A level that only says how to
    /// read ([`Consistency::is_of_reads`]) says nothing of writes.
    pub consistency: Option<Consistency>,
    /// How long a request may take, retries included: up to ten minutes, 2 s unless set.
    pub timeout: Duration,
    /// How many requests in ten may be repeated over the long run; zero turns repeating off, and
    /// with it the request ids that writes to strong keyspaces have for it. A limit, because repeating
    /// everything is the wrong answer to an overloaded cluster.
    pub retries_per_ten: u32,
    /// What the client shows to clusters that want to know who asks; nothing unless set.
    pub credentials: Credentials,
}

impl Options {
    /// The default options with these endpoints.
    pub fn new<E: Into<String>>(endpoints: impl IntoIterator<Item = E>) -> Options {
        Options {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            tls: None,
            keyspace: "default".to_owned(),
            consistency: None,
            timeout: limits::DEFAULT_DEADLINE,
            retries_per_ten: 2,
            credentials: Credentials::None,
        }
    }

    /// Checks what can be checked without a connection.
    ///
    /// # Errors
    /// [`Error::Invalid`] that names what is wrong.
    pub fn validate(&self) -> Result<(), Error> {
        if self.endpoints.is_empty() {
            return Err(Error::invalid("a client needs at least one endpoint"));
        }
        if self.timeout.is_zero() || self.timeout > MAX_TIMEOUT {
            let limit = MAX_TIMEOUT.as_secs();
            return Err(Error::invalid(format!("the timeout must be between 1 ms and {limit} s")));
        }
        Ok(())
    }
}
