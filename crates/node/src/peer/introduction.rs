//! The Hello RPC on the gRPC port: client and service.
//!
//! A node is configured with gRPC addresses only. Hello returns the peer's identity, its stream
//! port and its watermark for the caller.

use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvorum_proto::kvorum::peer::v1 as wire;
use kvorum_proto::wrong_port_hint;
use prost::Message;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::transport::Endpoint;
use tonic::{Code, Request, Response, Status};
use wire::introduction_client::IntroductionClient;
use wire::introduction_server::{Introduction, IntroductionServer};

use super::channel::{self, CallError, describe, uri};
use super::handshake::{decode_levels, encode_levels};
use crate::announcement::Announcement;
use crate::cuts::Gate;
use crate::guard::{Guard, Proof, Remote};
use crate::handle::Node;
use crate::options::{Advertised, PeerAddress};

/// How long an introduction may take.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The size limit of a Hello in bytes: unauthenticated clients can send any number of them.
const LONGEST: usize = 64 << 10;
/// The size limit of a response, which may carry the metadata.
const LONGEST_RESPONSE: usize = 32 << 20;
/// The longest name of a node, and of its host.
const LONGEST_NAME: usize = 63;
const LONGEST_HOST: usize = 255;
/// The longest command that starts a node.
const LONGEST_COMMAND: usize = 4096;
/// How often the log says that an introduction was refused.
const WARNING_PERIOD: Duration = Duration::from_secs(1);

/// The service that other nodes introduce themselves to, to be mounted on the gRPC port.
#[must_use]
pub fn introduction_service(node: &Node) -> IntroductionServer<IntroductionService> {
    let service = IntroductionService { node: node.clone(), silent_until: Mutex::default() };
    IntroductionServer::new(service).accept_compressed(Gzip).max_decoding_message_size(LONGEST)
}

/// Serves the Hello RPC of a node.
#[derive(Debug)]
pub struct IntroductionService {
    node: Node,
    /// The log is silent about refusals until then.
    silent_until: Mutex<Option<Instant>>,
}

impl IntroductionService {
    /// Logs a refused Hello, rate-limited.
    fn warn(&self, remote: Option<&Remote>, reason: &str) {
        let now = Instant::now();
        let mut silent_until = self.silent_until.lock().unwrap_or_else(PoisonError::into_inner);
        if silent_until.is_none_or(|until| until <= now) {
            *silent_until = Some(now + WARNING_PERIOD);
            let from = remote.and_then(Remote::address);
            let from = from.map_or_else(String::new, |address| format!(" from {address}"));
            tracing::warn!("[GOSSIP] an introduction{from} was refused: {reason}");
        }
    }
}

#[tonic::async_trait]
impl Introduction for IntroductionService {
    async fn hello(
        &self,
        request: Request<wire::Announcement>,
    ) -> Result<Response<wire::Announcement>, Status> {
        let remote = request.extensions().get::<Remote>().cloned();
        let said = Announcement::try_from(request.into_inner());
        let said = said.map_err(Status::invalid_argument)?;
        let proof = remote.as_ref().map_or(&Proof::Nothing, |remote| &remote.proof);
        if let Err(reason) = self.node.guard().check_node(proof, &said.name) {
            self.warn(remote.as_ref(), &reason);
            return Err(Status::permission_denied(reason));
        }
        let said = said.without_command_unless(remote.as_ref().is_some_and(Remote::is_trusted));
        let from = remote.as_ref().and_then(Remote::address).map(|address| address.ip());
        let answer = self.node.greet(said, from).await.map_err(Status::unavailable)?;
        Ok(Response::new(answer.into()))
    }
}

/// Introduces this node to a peer.
///
/// # Errors
/// [`CallError`].
pub(crate) async fn introduce(
    to: &PeerAddress,
    ours: Announcement,
    guard: &Guard,
    gate: Option<Gate>,
) -> Result<Announcement, CallError> {
    match tokio::time::timeout(TIMEOUT, attempt(to, ours, guard, gate)).await {
        Ok(answer) => answer,
        Err(_) => Err(format!("{}:{} did not answer in time", to.host, to.port).into()),
    }
}

async fn attempt(
    to: &PeerAddress,
    ours: Announcement,
    guard: &Guard,
    gate: Option<Gate>,
) -> Result<Announcement, CallError> {
    let endpoint = Endpoint::from_shared(uri(&to.host, to.port));
    let endpoint = endpoint.map_err(|error| describe(&error))?.connect_timeout(TIMEOUT);
    let (channel, proof) = channel::open(&endpoint, guard, gate).await?;
    let mut client = IntroductionClient::new(channel).max_decoding_message_size(LONGEST_RESPONSE);
    let answer = client.hello(wire::Announcement::from(ours)).await;
    let said = answer.map_err(|status| match status.code() {
        Code::PermissionDenied => CallError::Unauthenticated(status.message().to_owned()),
        _ => CallError::Failed(wrong_port_hint(&status).unwrap_or(status.message()).to_owned()),
    })?;
    let said = Announcement::try_from(said.into_inner()).map_err(str::to_owned)?;
    guard.check_node(&proof, &said.name)?;
    Ok(said.without_command_unless(proof != Proof::Nothing || is_this_machine(&to.host)))
}

/// Whether a host is this machine, as far as its name tells.
fn is_this_machine(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

/// Encodes an announcement for storage, in its wire format.
pub(crate) fn encode_announcement(announcement: Announcement) -> Bytes {
    wire::Announcement::from(announcement).encode_to_vec().into()
}

/// Reads [`encode_announcement`].
///
/// # Errors
/// Why the bytes are no announcement, in words for the log.
pub(crate) fn decode_announcement(bytes: Bytes) -> Result<Announcement, String> {
    let said = wire::Announcement::decode(bytes).map_err(|error| error.to_string())?;
    Announcement::try_from(said).map_err(str::to_owned)
}

impl From<Announcement> for wire::Announcement {
    fn from(ours: Announcement) -> wire::Announcement {
        let Announcement { name, advertised, feature_levels, secret_proofs, body } = ours;
        wire::Announcement {
            body,
            name,
            feature_levels: Some(encode_levels(feature_levels)),
            secret_proofs: secret_proofs.map(|proofs| wire::SecretProofs { proofs }),
            host: advertised.host,
            resp_cluster_port: advertised.resp_cluster_port.into(),
            resp_sentinel_port: advertised.resp_sentinel_port.into(),
            resp_port: advertised.resp_port.into(),
            grpc_port: advertised.grpc_port.into(),
            http_port: advertised.http_port.into(),
            peer_port: advertised.peer_port.into(),
            gossip_port: advertised.gossip_port.into(),
            start_command: advertised.start_command,
            region: advertised.region,
            build: advertised.build,
        }
    }
}

impl TryFrom<wire::Announcement> for Announcement {
    type Error = &'static str;

    fn try_from(said: wire::Announcement) -> Result<Announcement, &'static str> {
        let port = |number| u16::try_from(number).map_err(|_| "a port is above 65535");
        let is_text = |text: &str, longest| {
            text.len() <= longest && text.bytes().all(|byte| byte.is_ascii_graphic())
        };
        if said.name.is_empty() || !is_text(&said.name, LONGEST_NAME) {
            return Err("the name of a node has 1 to 63 visible ASCII characters");
        }
        if !is_text(&said.host, LONGEST_HOST) {
            return Err("a host has at most 255 visible ASCII characters");
        }
        if !is_text(&said.region, LONGEST_NAME) {
            return Err("a region has at most 63 visible ASCII characters");
        }
        // People will see it on their terminals, and can do without.
        let start_command = Some(said.start_command);
        let start_command = start_command.filter(|command| {
            command.len() <= LONGEST_COMMAND && !command.chars().any(char::is_control)
        });
        let build = Some(said.build).filter(|build| is_text(build, LONGEST_NAME));
        Ok(Announcement {
            name: said.name,
            advertised: Advertised {
                host: said.host,
                resp_port: port(said.resp_port)?,
                resp_cluster_port: port(said.resp_cluster_port)?,
                resp_sentinel_port: port(said.resp_sentinel_port)?,
                grpc_port: port(said.grpc_port)?,
                http_port: port(said.http_port)?,
                peer_port: port(said.peer_port)?,
                gossip_port: port(said.gossip_port)?,
                start_command: start_command.unwrap_or_default(),
                region: said.region,
                build: build.unwrap_or_default(),
            },
            feature_levels: decode_levels(said.feature_levels),
            secret_proofs: said.secret_proofs.map(|sent| sent.proofs),
            body: said.body,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_build_is_dropped_not_refused() {
        let long = "1".repeat(LONGEST_NAME + 1);
        for (sent, kept) in
            [("1.2.3+abc", "1.2.3+abc"), ("", ""), ("\x1b[2J", ""), (long.as_str(), "")]
        {
            let hello = wire::Announcement {
                name: "node".to_owned(),
                build: sent.to_owned(),
                ..wire::Announcement::default()
            };
            assert_eq!(Announcement::try_from(hello).unwrap().advertised.build, kept);
        }
    }
}
