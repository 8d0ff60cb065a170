//! The gRPC front end: `kvorum.v1`, the services of the reference systems, health, reflection.
//!
//! Every service translates: a message into a [`Call`](crate::data::Call), a reply into a
//! message, an error into a status by the one table in [`status`].

pub mod admission;
mod backup;
pub mod caller;
mod compat;
mod dispatcher;
mod health;
pub mod keyspace;
mod kv;
mod large_message;
mod login_timeout;
mod measure;
mod refusal;
mod rendezvous;
pub mod status;
pub mod topology;
mod unary;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::BoxStream;
use kvorum_auth::Authenticator;
use kvorum_node::{Connection, Tracer};
use kvorum_proto::GrpcOnly;
use kvorum_proto::kv::key_value_server::KeyValueServer;
use kvorum_proto::kv::kv_store_server::KvStoreServer;
use kvorum_proto::kv::replicator_server::ReplicatorServer;
use kvorum_proto::kvorum::v1::backup_server::BackupServer;
use kvorum_proto::kvorum::v1::kv_server::KvServer;
use tokio_stream::StreamExt;
use tonic::body::Body;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::{Response, Status};
use tower::ServiceExt;

use crate::backend::Pending;
use crate::data::Data;
use crate::traces::Follower;
use crate::watch::Watches;

pub use dispatcher::Dispatcher;
pub use kvorum_proto::is_grpc;
pub use login_timeout::{ConnectionInfo, TimedConnection};

/// Room in a message beside the longest value.
const MESSAGE_OVERHEAD: usize = 64 << 10;
/// The longest message at least, whatever the longest value: batches.
pub const MIN_MESSAGE: usize = 4 << 20;
/// How many calls a connection may have at once.
pub const MAX_STREAMS: u32 = 256;
/// How many calls a client may cancel before the node has seen them. While a node pauses, all may expire
/// several times over.
pub const MAX_RESET_STREAMS: usize = 4 * MAX_STREAMS as usize;
/// After how long a silent connection is asked whether it is still there.
pub const KEEPALIVE: Duration = Duration::from_secs(30);
/// How many bytes of headers a call may have.
const MAX_HEADER_BYTES: u32 = 16 << 10;

/// What every service on the port looks like.
pub const DESCRIPTORS: [&[u8]; 4] = [
    kvorum_proto::DESCRIPTORS,
    tonic_health::pb::FILE_DESCRIPTOR_SET,
    tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
    tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
];

/// The result of an RPC.
pub type RpcResult<T> = Result<Response<T>, Status>;

/// The front end could not be built or served.
#[derive(Debug, thiserror::Error)]
pub enum GrpcError {
    /// The descriptors that were compiled in are broken.
    #[error("the descriptors of the gRPC services are broken: {0}")]
    Descriptors(String),
    /// The listener failed.
    #[error("the gRPC listener failed: {0}")]
    Transport(#[from] tonic::transport::Error),
}

/// The front end, ready to be served.
#[derive(Debug)]
pub struct Grpc {
    router: Dispatcher,
    health: health::Reporter,
    /// Whether connections end on which nobody logs in.
    login_required: bool,
}

/// The gRPC services, for another listener to serve.
#[derive(Clone, Debug)]
pub struct Services {
    /// Answers calls that carry a [`ConnectionInfo`].
    pub router: Dispatcher,
    /// The argument of [`TimedConnection::new`].
    pub login_required: bool,
}

impl Grpc {
    /// Builds the front end over `data`; `introduction` holds the services by which nodes find
    /// each other, which answer on the same port.
    ///
    /// # Errors
    /// [`GrpcError::Descriptors`] only if the build is broken.
    pub fn new(
        data: &Data,
        authenticator: &Authenticator,
        more_services: Routes,
        watches: Watches,
    ) -> Result<Grpc, GrpcError> {
        let gate = caller::Gate::new(data.clone(), authenticator.clone());
        let longest = (data.max_value() + MESSAGE_OVERHEAD).max(MIN_MESSAGE);
        let (health, health_service) = health::Reporter::new();
        let service = Arc::new(kv::KvService::new(gate.clone(), watches));
        let kv = KvServer::from_arc(Arc::clone(&service));
        let backup = BackupServer::new(backup::BackupService::new(gate.clone()))
            .max_decoding_message_size(backup::MAX_MESSAGE);
        // Both read whole parts of the data, and share the time that the node has for that.
        let scan_budget = compat::ScanBudget::new();
        let key_value = compat::KeyValueService::new(gate.clone(), scan_budget.clone());
        let key_value = KeyValueServer::new(key_value);
        let kv_store = KvStoreServer::new(compat::KvStoreService::new(gate.clone()));
        let replicator = compat::ReplicatorService::new(gate, scan_budget);
        let replicator = ReplicatorServer::new(replicator);
        // The size limits apply after decompression too. Responses are not compressed: most clients
        // offer gzip unasked, and every read would pay for it.
        let large_kv = kv
            .clone()
            .max_decoding_message_size(longest.max(data.longest_value() + MESSAGE_OVERHEAD));
        let kv = kv.max_decoding_message_size(longest).accept_compressed(Gzip);
        let routes = more_services
            .add_service(backup.accept_compressed(Gzip))
            .add_service(key_value.max_decoding_message_size(longest).accept_compressed(Gzip))
            .add_service(kv_store.max_decoding_message_size(longest).accept_compressed(Gzip))
            .add_service(replicator.max_decoding_message_size(longest).accept_compressed(Gzip))
            .add_service(health_service.accept_compressed(Gzip));
        let others = routes.prepare().into_axum_router();
        let methods = measure::Methods::new()?;
        let router = Dispatcher::new(
            service,
            [kv, large_kv],
            others,
            data.clone(),
            authenticator.clone(),
            methods,
        );
        Ok(Grpc { router, health, login_required: authenticator.is_required() })
    }

    /// The same front end, whose calls are traced if somebody wants that.
    ///
    /// # Errors
    /// [`GrpcError::Descriptors`] only if the build is broken.
    pub fn traced(self, tracer: Option<&Tracer>) -> Result<Grpc, GrpcError> {
        let Some(tracer) = tracer else { return Ok(self) };
        let follower = Follower::new(tracer, measure::Methods::new()?);
        Ok(Grpc { router: self.router.followed_by(follower), ..self })
    }

    /// The services, for the HTTP port.
    pub fn services(&self) -> Services {
        Services { router: self.router.clone(), login_required: self.login_required }
    }

    /// Serves until `stop` resolves, then finishes the calls that are in flight.
    ///
    /// # Errors
    /// [`GrpcError::Transport`] if the listener fails.
    pub fn serve(
        self,
        incoming: Connections,
        data: Data,
        stop: Pending<'static, ()>,
    ) -> Pending<'static, Result<(), GrpcError>> {
        Box::pin(self.serve_until(incoming, data, stop))
    }

    async fn serve_until(
        self,
        incoming: Connections,
        data: Data,
        stop: Pending<'static, ()>,
    ) -> Result<(), GrpcError> {
        self.health.report(&data).await;
        let visit = move |connection| TimedConnection::new(connection, self.login_required);
        let incoming = incoming.map(move |accepted| accepted.map(visit));
        // Load balancers pass this port through unread, so its clients write the header themselves.
        let service = ServiceExt::map_request(self.router, |mut request: http::Request<Body>| {
            request.headers_mut().remove("x-forwarded-for");
            request
        });
        let service =
            service.map_response(|response: axum::response::Response| response.map(Body::new));
        let serving = Server::builder()
            .max_concurrent_streams(MAX_STREAMS)
            .http2_max_pending_accept_reset_streams(Some(MAX_RESET_STREAMS))
            .http2_max_header_list_size(MAX_HEADER_BYTES)
            .http2_keepalive_interval(Some(KEEPALIVE))
            .serve_with_incoming_shutdown(GrpcOnly(service), incoming, stop);
        tokio::select! {
            result = serving => Ok(result?),
            never = self.health.follow(&data) => match never {},
        }
    }
}

/// The connections that a listener accepts.
pub type Connections = BoxStream<'static, io::Result<Connection>>;
