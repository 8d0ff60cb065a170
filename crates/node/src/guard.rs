//! Transport authentication of inbound and outbound connections.
//!
//! With certificates, every port uses TLS and nodes are identified by the names in them. With only
//! a cluster secret, nodes authenticate by [`kvorum_cluster::challenge`] and clients do not. With
//! neither, every connection is accepted.

mod plaintext;

use std::fmt;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use kvorum_cluster::challenge::{Challenge, GREETING, NUMBER_BYTES, PROOF_BYTES, Secrets};
use kvorum_tls::{ListenerKind, NodeTls, Role, Subject, TlsAcceptor, TlsStream, UserCertificate};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::transport::server::TcpConnectInfo;

use crate::options::Options;
use crate::socket::Socket;

/// The first byte of every TLS connection: a handshake record (RFC 8446, section 5.1).
const TLS_HANDSHAKE: u8 = 22;

/// The transport authentication method of a node.
#[derive(Clone, Debug)]
pub enum Guard {
    /// Nothing does.
    Nothing,
    /// Nodes know a secret.
    Secret(Arc<Secrets>),
    /// TLS certificates.
    Tls(Arc<NodeTls>),
}

/// The credential that the remote end has presented.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proof {
    /// Nothing.
    Nothing,
    /// That it knows the secret of the cluster.
    Secret,
    /// That it holds the certificate of a node.
    Certificate(Subject),
    /// That it holds the certificate of a user.
    User(UserCertificate),
}

/// The other end of a connection.
#[derive(Clone, Debug)]
pub struct Remote {
    info: TcpConnectInfo,
    /// The credential that it has presented.
    pub proof: Proof,
}

impl Remote {
    /// Somebody who has proved nothing yet.
    pub(crate) const fn new(info: TcpConnectInfo) -> Remote {
        Remote { info, proof: Proof::Nothing }
    }

    /// The same, who has proved this now.
    pub(crate) fn proving(self, proof: Proof) -> Remote {
        Remote { proof, ..self }
    }

    /// Where it is.
    #[must_use]
    pub fn address(&self) -> Option<SocketAddr> {
        self.info.remote_addr()
    }

    /// Whether it has proved something, or is a process of this machine.
    pub(crate) fn is_trusted(&self) -> bool {
        let is_here = || self.address().is_some_and(|address| address.ip().is_loopback());
        self.proof != Proof::Nothing || is_here()
    }

    /// Notes with a request where it comes from ([`TcpConnectInfo`]) and whose certificate was shown
    /// ([`UserCertificate`]).
    pub fn mark(&self, request: &mut http::Extensions) {
        request.insert(self.info.clone());
        if let Some(certificate) = self.user() {
            request.insert(certificate);
        }
    }

    /// The certificate of a user, if it has shown one.
    #[must_use]
    pub fn user(&self) -> Option<UserCertificate> {
        match &self.proof {
            Proof::User(certificate) => Some(certificate.clone()),
            Proof::Certificate(_) | Proof::Secret | Proof::Nothing => None,
        }
    }
}

impl Guard {
    /// The authentication method for these options.
    #[must_use]
    pub fn of(options: &Options) -> Guard {
        let secrets = || options.secrets().map(|secrets| Guard::Secret(Arc::new(secrets)));
        let tls = options.tls.as_ref().map(|tls| Guard::Tls(Arc::clone(tls)));
        tls.or_else(secrets).unwrap_or(Guard::Nothing)
    }

    /// Until when the certificate of this node is valid, in seconds since 1970.
    pub(crate) fn certificate_until_s(&self) -> Option<u64> {
        let Guard::Tls(tls) = self else { return None };
        tls.until().duration_since(UNIX_EPOCH).ok().map(|since| since.as_secs())
    }

    /// Whether a new connection has to do anything before it is served.
    pub(crate) const fn greets(&self, listener_kind: ListenerKind) -> bool {
        match self {
            Guard::Nothing => false,
            Guard::Secret(_) => !matches!(listener_kind, ListenerKind::Redis),
            Guard::Tls(_) => true,
        }
    }

    /// Takes a new connection as far as it must come before it is served.
    ///
    /// # Errors
    /// Why it is not served, in words for the log.
    pub(crate) async fn greet(
        &self,
        listener_kind: ListenerKind,
        stream: TcpStream,
    ) -> io::Result<(Socket, Proof)> {
        match self {
            Guard::Nothing => Ok((Socket::Plain(stream), Proof::Nothing)),
            Guard::Secret(secrets) => greet_by_secret(secrets, listener_kind, stream).await,
            Guard::Tls(tls) => greet_by_tls(tls, listener_kind, stream).await,
        }
    }

    /// Connects to another node, at `host:port`.
    ///
    /// # Errors
    /// Those of the connection; the other end did not prove what it had to.
    pub(crate) async fn dial(&self, address: &str) -> io::Result<(Socket, Proof)> {
        if let Guard::Tls(tls) = self {
            let (stream, holder) = tls.dial(address).await?;
            let socket = Socket::Tls(Box::new(TlsStream::Client(stream)));
            return Ok((socket, Proof::Certificate(holder)));
        }
        let mut stream = kvorum_tls::connect_tcp(address).await?;
        let Guard::Secret(secrets) = self else {
            return Ok((Socket::Plain(stream), Proof::Nothing));
        };
        prove_secret(secrets, &mut stream).await?;
        Ok((Socket::Plain(stream), Proof::Secret))
    }

    /// Decides whether the other end may act as the node of this name.
    ///
    /// # Errors
    /// Why not, in words for both sides' logs.
    pub(crate) fn check_node(&self, proof: &Proof, name: &str) -> Result<(), String> {
        match (self, proof) {
            (Guard::Nothing, _) | (Guard::Secret(_), Proof::Secret) => Ok(()),
            (Guard::Tls(_), Proof::Certificate(Subject { role: Role::Node, name: own, .. }))
                if **own == *name =>
            {
                Ok(())
            }
            (_, proof) => Err(format!("{name} is not authenticated as a node: {proof}")),
        }
    }
}

/// In words, for an explanation.
impl fmt::Display for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Proof::Nothing => f.write_str("it has shown neither certificate nor cluster_secret"),
            Proof::Secret => f.write_str("it has shown that it knows the cluster_secret"),
            Proof::Certificate(holder) => write!(f, "its certificate is for {holder}"),
            Proof::User(certificate) => {
                write!(f, "its certificate is for user {}", certificate.user)
            }
        }
    }
}

fn refused(why: &str) -> io::Error {
    io::Error::new(ErrorKind::PermissionDenied, why.to_owned())
}

/// The error for a plaintext client, in the protocol of the port.
const fn plain_answer(listener_kind: ListenerKind) -> &'static [u8] {
    match listener_kind {
        ListenerKind::Redis => b"-ERR this port speaks TLS only; with redis-cli use --tls\r\n",
        ListenerKind::Http => {
            b"HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\nconnection: close\r\n\
              content-length: 39\r\n\r\nthis port speaks TLS only: use https://"
        }
        ListenerKind::Grpc | ListenerKind::Peers => b"",
    }
}

async fn greet_by_tls(
    tls: &NodeTls,
    listener_kind: ListenerKind,
    mut stream: TcpStream,
) -> io::Result<(Socket, Proof)> {
    let mut first = [0; 3];
    if stream.peek(&mut first).await? > 0 && !first.starts_with(&[TLS_HANDSHAKE]) {
        if matches!(listener_kind, ListenerKind::Grpc | ListenerKind::Http) && first == *b"PRI" {
            plaintext::refuse_http2(stream).await;
            return Err(refused("it does not speak TLS"));
        }
        // What is left unread when a socket is closed can cost the client the answer.
        let mut request = [0; 4096];
        let _ = stream.read(&mut request).await?;
        stream.write_all(plain_answer(listener_kind)).await?;
        stream.shutdown().await?;
        return Err(refused("it does not speak TLS"));
    }
    let stream = TlsAcceptor::from(tls.server(listener_kind)).accept(stream).await?;
    let shown = stream.get_ref().1.peer_certificates();
    let node = || tls.holder(shown).map_or(Proof::Nothing, Proof::Certificate);
    let proof = tls.user(shown).map_or_else(node, Proof::User);
    let is_node = matches!(&proof, Proof::Certificate(Subject { role: Role::Node, .. }));
    if listener_kind == ListenerKind::Peers && !is_node {
        return Err(refused(&format!("only nodes may connect to this port: {proof}")));
    }
    Ok((Socket::Tls(Box::new(TlsStream::Server(stream))), proof))
}

/// Lets a node prove that it knows the secret. Where there are clients as well, they say
/// something else first.
async fn greet_by_secret(
    secrets: &Secrets,
    listener_kind: ListenerKind,
    mut stream: TcpStream,
) -> io::Result<(Socket, Proof)> {
    let [begins, ..] = GREETING;
    let mut first = [0];
    if listener_kind != ListenerKind::Peers
        && stream.peek(&mut first).await? > 0
        && first != [begins]
    {
        return Ok((Socket::Plain(stream), Proof::Nothing));
    }
    let mut greeting = [0; GREETING.len()];
    stream.read_exact(&mut greeting).await?;
    if greeting != GREETING {
        return Err(refused("it has not shown that it knows the cluster_secret"));
    }
    let mut dialling = [0; NUMBER_BYTES];
    stream.read_exact(&mut dialling).await?;
    let challenge = Challenge { dialling, answering: number()? };
    stream.write_all(&challenge.answering).await?;
    let mut proofs = [[0; PROOF_BYTES]; 2];
    for proof in &mut proofs {
        stream.read_exact(proof).await?;
    }
    let answer = challenge.answer(secrets, &proofs);
    let answer = answer.ok_or_else(|| refused("it does not know the cluster_secret"))?;
    stream.write_all(&answer).await?;
    Ok((Socket::Plain(stream), Proof::Secret))
}

/// Proves to the node at the other end that this one knows the secret, and checks that one's proof.
/// Only a failure after the challenge is [`ErrorKind::PermissionDenied`]: a full listener, or a proxy
/// before a node that is down, closes the connection earlier.
async fn prove_secret(secrets: &Secrets, stream: &mut TcpStream) -> io::Result<()> {
    let dialling = number()?;
    stream.write_all(&[&GREETING[..], &dialling].concat()).await?;
    let mut answering = [0; NUMBER_BYTES];
    stream.read_exact(&mut answering).await.map_err(|error| {
        let why = "it did not ask for the cluster_secret; it may have none, use TLS or be down";
        io::Error::new(error.kind(), format!("{why} ({error})"))
    })?;
    if answering.starts_with(b"-ERR ") {
        return Err(io::Error::other("this is a Redis port; use the node's gRPC port"));
    }
    let challenge = Challenge { dialling, answering };
    stream.write_all(&challenge.prove(secrets).concat()).await?;
    let mut answer = [0; PROOF_BYTES];
    match stream.read_exact(&mut answer).await {
        Ok(_) if challenge.is_answered(secrets, &answer) => Ok(()),
        Ok(_) => Err(refused("it does not know the cluster_secret of this node")),
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
            Err(refused("it does not accept the cluster_secret of this node"))
        }
        Err(error) => Err(error),
    }
}

/// A random number for one connection.
fn number() -> io::Result<[u8; NUMBER_BYTES]> {
    let mut number = [0; NUMBER_BYTES];
    getrandom::fill(&mut number).map_err(io::Error::other)?;
    Ok(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_response_has_correct_content_length() {
        let answer = std::str::from_utf8(plain_answer(ListenerKind::Http)).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        assert!(head.ends_with(&format!("content-length: {}", body.len())), "{head}");
    }

    #[test]
    fn without_certificates_only_the_secret_proves_a_node() {
        let secret = kvorum_cluster::membership::Secret::new("sixteen letters!".into()).unwrap();
        let guard = Guard::Secret(Arc::new(Secrets { current: secret, former: None }));
        assert!(guard.check_node(&Proof::Secret, "node-1").is_ok());
        let refusal = guard.check_node(&Proof::Nothing, "node-1").unwrap_err();
        assert!(refusal.contains("neither certificate nor cluster_secret"), "{refusal}");
        assert!(Guard::Nothing.check_node(&Proof::Nothing, "node-1").is_ok());
    }

    #[tokio::test]
    async fn shared_secret_authenticates_nodes_but_not_clients() {
        let secrets = |text: &'static str| {
            let current = kvorum_cluster::membership::Secret::new(text.into()).unwrap();
            Guard::Secret(Arc::new(Secrets { current, former: None }))
        };
        let ours = secrets("the secret of nodes");
        let theirs = secrets("another one of them");
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let accept = async |listener_kind| {
            ours.greet(listener_kind, listener.accept().await.unwrap().0).await
        };
        for (guard, listener_kind, known) in [
            (&ours, ListenerKind::Peers, true),
            (&ours, ListenerKind::Grpc, true),
            (&theirs, ListenerKind::Peers, false),
            (&theirs, ListenerKind::Grpc, false),
        ] {
            let (dialled, accepted) = tokio::join!(guard.dial(&address), accept(listener_kind));
            assert_eq!(dialled.is_ok_and(|(_, proof)| proof == Proof::Secret), known);
            assert_eq!(accepted.is_ok_and(|(_, proof)| proof == Proof::Secret), known);
        }
        let client = async {
            let mut stream = TcpStream::connect(&address).await.unwrap();
            stream.write_all(b"PRI * HTTP/2.0").await.unwrap();
            stream
        };
        let (mut client, accepted) = tokio::join!(client, accept(ListenerKind::Grpc));
        let (mut socket, proof) = accepted.unwrap();
        assert_eq!(proof, Proof::Nothing);
        let mut heard = [0; 14];
        socket.read_exact(&mut heard).await.unwrap();
        assert_eq!(&heard, b"PRI * HTTP/2.0", "what the client says first is not lost");
        client.shutdown().await.unwrap();
    }
}
