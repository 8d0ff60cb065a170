//! `kvorum.peer.v1.Diagnostics` on the gRPC port: client and service. The calling node has authorized
//! its user, as for forwarded requests.

use std::sync::Arc;

use kvorum_core::KeyspaceId;
use kvorum_core::{Grant, Identity, Permissions, Verbs};
use kvorum_proto::kvorum::peer::v1 as wire;
use tonic::service::interceptor::{InterceptedService, Interceptor};
use tonic::transport::Endpoint;
use tonic::{Request, Response, Status};
use tracing::Level;
use wire::diagnostics_client::DiagnosticsClient;
use wire::diagnostics_server::{Diagnostics, DiagnosticsServer};

use super::channel::{self, describe, uri};
use crate::guard::{Proof, Remote};
use crate::handle::Node;
use crate::status::NodeStatus;

/// Room for a whole log tail in which every character is escaped.
const MAX_REPORT: usize = 16 << 20;

/// What a report is about.
#[derive(Clone, Debug)]
pub enum ReportKind {
    /// Hot keys and slow requests, as this user may see them.
    Activity(Identity),
    /// The tail of the log.
    Log(LogFilter),
    /// The requests to a keyspace that have spanned slots.
    CrossSlot(KeyspaceId),
}

/// A filter on log lines.
#[derive(Clone, Debug)]
pub struct LogFilter {
    /// Those behind this number.
    pub after: u64,
    /// Of this level or a more serious one.
    pub level: Level,
    /// Those that contain this, whatever the case; all if it is empty.
    pub text: String,
    /// At most so many, the newest.
    pub limit: usize,
}

impl Node {
    /// Fetches the report of a node or gateway, in JSON. The caller sets the timeout.
    ///
    /// # Errors
    /// Why the peer is unreachable, refuses, or has not authenticated.
    pub async fn fetch_report(
        &self,
        peer: &NodeStatus,
        kind: ReportKind,
    ) -> Result<String, String> {
        let address = uri(&peer.advertised.host, peer.advertised.grpc_port);
        let endpoint = Endpoint::from_shared(address).map_err(|error| describe(&error))?;
        let (channel, proof) = channel::open(&endpoint, self.guard(), self.gate(peer.id)).await?;
        self.guard().check_node(&proof, &peer.name)?;
        let mut client = DiagnosticsClient::new(channel).max_decoding_message_size(MAX_REPORT);
        let response = match kind {
            ReportKind::Activity(identity) => {
                client.get_activity(activity_request(&identity)).await
            }
            ReportKind::Log(filter) => client.get_log(log_request(filter)).await,
            ReportKind::CrossSlot(keyspace) => {
                client
                    .get_cross_slot_usage(wire::CrossSlotUsageRequest { keyspace_id: keyspace.0 })
                    .await
            }
        };
        let report = response.map_err(|status| status.message().to_owned())?.into_inner();
        if report.node != peer.id.get() {
            return Err(format!("node {} responds at its address", report.node));
        }
        Ok(report.json)
    }
}

/// The service, which sends the JSON of `render`. It rejects other callers than members before it reads
/// their message. `needs_proof` tells whether users must log in.
pub fn diagnostics_service<F: Fn(&ReportKind) -> String + Send + Sync + 'static>(
    node: &Node,
    needs_proof: impl Fn() -> bool + Send + Sync + 'static,
    render: F,
) -> InterceptedService<DiagnosticsServer<DiagnosticsService<F>>, MembersOnly> {
    let service = DiagnosticsService { node: node.clone(), render };
    let needs_proof = Arc::new(needs_proof);
    DiagnosticsServer::with_interceptor(service, MembersOnly { node: node.clone(), needs_proof })
}

#[derive(Clone)]
pub struct MembersOnly {
    node: Node,
    /// Users must log in, so a caller without credentials cannot pass for a node.
    needs_proof: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl std::fmt::Debug for MembersOnly {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MembersOnly").finish_non_exhaustive()
    }
}

impl Interceptor for MembersOnly {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let remote = request.extensions().get::<Remote>();
        let proof = remote.map_or(&Proof::Nothing, |remote| &remote.proof);
        let status = self.node.status();
        let mut members = status.nodes.iter().chain(&status.gateways);
        let is_member =
            members.any(|member| self.node.guard().check_node(proof, &member.name).is_ok());
        if !is_member || ((self.needs_proof)() && *proof == Proof::Nothing) {
            return Err(Status::permission_denied(format!(
                "the requesting peer is not authenticated as a node, which needs TLS or a cluster_secret: {proof}"
            )));
        }
        Ok(request)
    }
}

#[derive(Debug)]
pub struct DiagnosticsService<F> {
    node: Node,
    render: F,
}

impl<F: Fn(&ReportKind) -> String> DiagnosticsService<F> {
    fn report(&self, kind: &ReportKind) -> Response<wire::Report> {
        Response::new(wire::Report { node: self.node.status().id.get(), json: (self.render)(kind) })
    }
}

#[tonic::async_trait]
impl<F: Fn(&ReportKind) -> String + Send + Sync + 'static> Diagnostics for DiagnosticsService<F> {
    async fn get_activity(
        &self,
        request: Request<wire::ActivityRequest>,
    ) -> Result<Response<wire::Report>, Status> {
        let wire::ActivityRequest { user, grants } = request.into_inner();
        let grants = grants.into_iter().map(|grant| Grant {
            keyspaces: grant.keyspaces.into(),
            prefix: grant.prefix,
            verbs: u8::try_from(grant.verbs).map_or(Verbs::NONE, Verbs::from_bits),
        });
        let identity = match user {
            Some(user) => Identity::new(user, Permissions::new(grants.collect())),
            None => Identity::ANONYMOUS,
        };
        Ok(self.report(&ReportKind::Activity(identity)))
    }

    async fn get_cross_slot_usage(
        &self,
        request: Request<wire::CrossSlotUsageRequest>,
    ) -> Result<Response<wire::Report>, Status> {
        Ok(self.report(&ReportKind::CrossSlot(KeyspaceId(request.into_inner().keyspace_id))))
    }

    async fn get_log(
        &self,
        request: Request<wire::LogRequest>,
    ) -> Result<Response<wire::Report>, Status> {
        let request = request.into_inner();
        let level = request
            .level
            .as_deref()
            .map_or(Ok(Level::TRACE), str::parse)
            .map_err(|_| Status::invalid_argument("unknown log level"))?;
        let filter = LogFilter {
            after: request.after,
            level,
            text: request.text,
            limit: request.limit as usize,
        };
        Ok(self.report(&ReportKind::Log(filter)))
    }
}

fn activity_request(identity: &Identity) -> wire::ActivityRequest {
    let grants = identity.permissions().into_iter().flat_map(Permissions::grants);
    let grants = grants.map(|grant| wire::Grant {
        keyspaces: grant.keyspaces.to_string(),
        prefix: grant.prefix.clone(),
        verbs: grant.verbs.bits().into(),
    });
    wire::ActivityRequest { user: identity.user().map(str::to_owned), grants: grants.collect() }
}

fn log_request(filter: LogFilter) -> wire::LogRequest {
    wire::LogRequest {
        after: filter.after,
        level: Some(filter.level.to_string()),
        text: filter.text,
        limit: u32::try_from(filter.limit).unwrap_or(u32::MAX),
    }
}
