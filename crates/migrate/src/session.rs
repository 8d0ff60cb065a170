//! A RESP connection to a keyspace, which moves to another node when its own fails.

use std::time::Duration;

use kvorum_client::{ClientTls, Credentials, KeyspaceInfo};
use redis::Cmd;

use crate::error::{Error, Result};
use crate::link::{Link, Reply, Server, command, dial};
use crate::retry::retry;

/// Longer than the deadlines of a node, so that its own answer arrives.
const MIN_TIMEOUT: Duration = Duration::from_secs(15);

/// How to reach the Redis ports of a cluster.
#[derive(Clone, Debug)]
pub(crate) struct Ports {
    pub addresses: Vec<String>,
    pub tls: Option<ClientTls>,
    pub credentials: Credentials,
    pub timeout: Duration,
}

impl Ports {
    /// Connects to the next node that answers.
    pub(crate) async fn connect(&mut self, keyspace: Option<&KeyspaceInfo>) -> Result<Link> {
        let mut failure = "no node has a Redis port".to_owned();
        for _ in 0..self.addresses.len() {
            let Some(address) = self.addresses.first() else { break };
            let result = self.connect_to(address, keyspace).await;
            // Also after a success: the next call means that this node has failed.
            self.addresses.rotate_left(1);
            match result {
                Err(error) if error.is_transient() => failure = error.to_string(),
                result => return result,
            }
        }
        let advice = "collections need a node's Redis port, which --resp-endpoint can name";
        Err(Error::Unreachable(format!("{failure}; {advice}")))
    }

    async fn connect_to(&self, address: &str, keyspace: Option<&KeyspaceInfo>) -> Result<Link> {
        let mut link = Link::open(
            address,
            dial(address, self.tls.as_ref()).await?,
            self.timeout.max(MIN_TIMEOUT),
        )
        .await?;
        // Seen from here, an advertised address may be another server, even the source. Redis reports
        // an unknown command before it asks for a login.
        let [probe] = link.call([command(&[b"KV.CONSISTENCY"])]).await?;
        let needs_login = match probe.error() {
            None => false,
            Some(Error::Reply { code, .. }) if code == "NOAUTH" => true,
            Some(error) if error.is_transient() => return Err(error),
            Some(_) => return Err(Error::Unreachable(format!("{address} is not a kvorum node"))),
        };
        let unnumbered = keyspace.filter(|keyspace| keyspace.database.is_none());
        let suffix = unnumbered.map(|keyspace| format!("@{}", keyspace.name)).unwrap_or_default();
        match &self.credentials {
            Credentials::Password { user, password } => {
                link.log_in(Some(&format!("{user}{suffix}")), password).await?;
            }
            Credentials::Token(token) if needs_login || unnumbered.is_some() => {
                link.log_in(Some(&format!("default{suffix}")), token).await?;
            }
            _ if needs_login => {
                return Err(Error::Usage(format!(
                    "{address} needs a login; use --user or a token"
                )));
            }
            _ if unnumbered.is_some() => {
                let [user] = link.call([command(&[b"ACL", b"WHOAMI"])]).await?;
                if user.bytes().is_ok_and(|user| user != "default") {
                    let why = "a certificate cannot select a keyspace without a database number";
                    return Err(Error::Usage(format!("{why}; use --user or a token")));
                }
                link.log_in(Some(&format!("default{suffix}")), "").await?;
            }
            _ => {}
        }
        if let Some(number) = keyspace.and_then(|keyspace| keyspace.database) {
            let [reply] = link.call([command(&[b"SELECT", number.to_string().as_bytes()])]).await?;
            reply.ok().map_err(|error| Error::Unreachable(format!("{address}: {error}")))?;
        }
        Ok(link)
    }
}

/// It connects at the first request, so that strings need no Redis port.
pub(crate) struct Session {
    ports: Ports,
    keyspace: KeyspaceInfo,
    link: Option<Link>,
    has_connected: bool,
}

impl Session {
    pub(crate) const fn new(ports: Ports, keyspace: KeyspaceInfo) -> Session {
        Session { ports, keyspace, link: None, has_connected: false }
    }

    /// Runs an exchange on one connection, and after a transient error again on another.
    pub(crate) async fn run<T>(
        &mut self,
        mut exchange: impl AsyncFnMut(&mut Link) -> Result<T>,
    ) -> Result<T> {
        if !self.has_connected {
            // A wrong address is reported at once.
            self.link = Some(self.ports.connect(Some(&self.keyspace)).await?);
            self.has_connected = true;
        }
        retry(async || {
            let mut link = match self.link.take() {
                Some(link) => link,
                None => self.ports.connect(Some(&self.keyspace)).await?,
            };
            let mut result = exchange(&mut link).await;
            if result.as_ref().is_err_and(Error::is_generic) {
                result = exchange(&mut link).await;
            }
            self.link = (!result.as_ref().is_err_and(Error::is_transient)).then_some(link);
            result
        })
        .await
    }

    /// Sends a command if there is a connection, and ignores the outcome.
    pub(crate) async fn try_send(&mut self, command: Cmd) {
        if let Some(link) = &mut self.link
            && link.call([command]).await.is_err()
        {
            self.link = None;
        }
    }
}

/// For idempotent pipelines only.
impl Server for Session {
    async fn pipeline(&mut self, commands: &[Cmd]) -> Result<Vec<Reply>> {
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        self.run(async |link| {
            let mut replies = link.pipeline(commands).await?;
            if replies.iter().filter_map(Reply::error).any(|error| error.is_generic()) {
                replies = link.pipeline(commands).await?;
            }
            let transient = replies.iter().filter_map(Reply::error).find(Error::is_transient);
            transient.map_or(Ok(replies), Err)
        })
        .await
    }
}
