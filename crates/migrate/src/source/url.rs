//! The address, login and database of a Redis server.

use std::fmt;
use std::sync::Mutex;
use std::time::Duration;

use kvorum_client::ClientTls;
use redis::{Cmd, ConnectionAddr, IntoConnectionInfo};

use super::connection::Connection;
use super::topology::required;
use crate::error::{Error, Result};
use crate::link::{Link, Server, Transport, command, dial};

/// Long enough for a server that forks or runs a slow command.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A Redis or Valkey server, a Sentinel, or any node of a Redis Cluster.
pub struct Source {
    pub(super) host: String,
    pub(super) port: u16,
    pub(crate) database: Option<u32>,
    /// The master that a Sentinel is asked for.
    pub(super) service: Option<String>,
    /// The masters of a cluster as last seen, which are asked when the node of the URL is down.
    pub(super) known_nodes: Mutex<Vec<String>>,
    user: Option<String>,
    password: Option<String>,
    tls: Option<ClientTls>,
}

impl Source {
    /// Parses `redis://[[user]:password@]host[:port][/database]`. `password` overrides that of the URL.
    /// `tls` is required by `rediss://`, which otherwise trusts the system's CAs.
    ///
    /// # Errors
    /// [`Error::Usage`], which quotes nothing of the URL.
    pub fn new(
        url: &str,
        password: Option<String>,
        tls: Option<ClientTls>,
    ) -> Result<Source, Error> {
        let invalid = || {
            let form = "redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]";
            Error::Usage(format!("invalid URL: expected {form}, with the password percent-encoded"))
        };
        // With these in an unencoded password, a part of it would pass for the host or port.
        let parsed = redis::parse_redis_url(url);
        let parsed = parsed.filter(|url| url.query().is_none() && url.fragment().is_none());
        let parsed = parsed.ok_or_else(invalid)?;
        let has_database = !parsed.path().trim_matches('/').is_empty();
        let info = parsed.into_connection_info().map_err(|_| invalid())?;
        let (host, port, tls) = match (info.addr().clone(), tls) {
            (ConnectionAddr::Tcp(host, port), None) => (host, port, None),
            (ConnectionAddr::Tcp(..), Some(_)) => {
                return Err(Error::Usage("the source's TLS options need rediss://".to_owned()));
            }
            (ConnectionAddr::TcpTls { host, port, .. }, tls) => {
                let tls = tls.map_or_else(|| ClientTls::to_others(None, &[]), Ok);
                (host, port, Some(tls.map_err(|error| Error::Usage(error.to_string()))?))
            }
            _ => return Err(invalid()),
        };
        let settings = info.redis_settings();
        let database = u32::try_from(settings.db()).map_err(|_| invalid())?;
        Ok(Source {
            host,
            port,
            database: has_database.then_some(database),
            service: None,
            known_nodes: Mutex::default(),
            user: settings.username().map(str::to_owned),
            password: password.or_else(|| settings.password().map(str::to_owned)),
            tls,
        })
    }

    /// Names the master that a Sentinel is asked for, if it monitors several.
    #[must_use]
    pub fn with_service(self, service: Option<String>) -> Source {
        Source { service, ..self }
    }

    /// What tells it from other sources.
    pub(crate) fn name(&self) -> String {
        let service = self.service.iter().map(|service| format!("/{service}"));
        let database = self.database.map(|database| format!("/{database}"));
        [address(&self.host, self.port)].into_iter().chain(service).chain(database).collect()
    }

    /// Opens a byte stream to this server, or to another node of its cluster.
    pub(crate) async fn dial(&self, node: &str) -> Result<Box<dyn Transport>> {
        match (dial(node, self.tls.as_ref()).await, &self.tls) {
            // A cluster may announce IP addresses, and have one certificate for the name in the URL.
            (Err(error), Some(tls)) if node != address(&self.host, self.port) => {
                dial(node, Some(&tls.clone().expecting(&self.host))).await.map_err(|_| error)
            }
            (transport, _) => transport,
        }
    }

    /// The command that logs in, if any. Its reply may quote the password.
    pub(crate) fn login(&self) -> Option<Cmd> {
        let mut auth = command(&[b"AUTH"]);
        auth.arg(&self.user).arg(self.password.as_deref().unwrap_or_default());
        (self.user.is_some() || self.password.is_some()).then_some(auth)
    }

    pub(super) async fn connect_anonymously(&self, node: &str) -> Result<Connection> {
        Link::open(node, self.dial(node).await?, TIMEOUT).await.map(Connection)
    }

    /// Connects and logs in to a node.
    pub(crate) async fn connect(&self, node: &str) -> Result<Connection> {
        let mut connection = self.connect_anonymously(node).await?;
        match (self.user.as_deref(), self.password.as_deref()) {
            (None, None) => {}
            (user, password) => connection.0.log_in(user, password.unwrap_or_default()).await?,
        }
        Ok(connection)
    }

    pub(crate) async fn connect_to_database(
        &self,
        node: &str,
        database: u32,
    ) -> Result<Connection> {
        let mut connection = self.connect(node).await?;
        if database != 0 {
            let [reply] =
                connection.call([command(&[b"SELECT", database.to_string().as_bytes()])]).await?;
            required(&format!("SELECT {database}"), reply)?;
        }
        Ok(connection)
    }
}

/// The login is not shown.
impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&address(&self.host, self.port))
    }
}

pub(super) fn address(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn database_is_set_only_by_explicit_number() {
        let parse = |url| Source::new(url, None, None).unwrap();
        assert_eq!(parse("redis://h/").database, None);
        assert_eq!(parse("redis://h/0").database, Some(0));
        let source = parse("redis://ann:p%40ss@[::1]:7/12");
        assert_eq!((source.password.as_deref(), source.database), (Some("p@ss"), Some(12)));
        assert_eq!(format!("{source:?}"), "[::1]:7");
    }

    #[test]
    fn an_invalid_url_is_not_quoted() {
        let urls =
            ["redis://u:4711#x@h", "redis://u:4711?x@h", "redis://u:4711/x@h", "http://:4711@h"];
        for url in urls.into_iter().chain(["redis://:4711@h/-1", "redis://:4711@", "unix:///4711"])
        {
            let error = Source::new(url, None, None).unwrap_err().to_string();
            assert!(error.starts_with("invalid URL") && !error.contains("4711"), "{error}");
        }
    }
}
