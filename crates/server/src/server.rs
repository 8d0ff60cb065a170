//! Startup and shutdown of a node and its front ends.

mod preflight;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kvorum_auth::Authenticator;
use kvorum_config::{Config, ConfigError, DEFAULT_KEYSPACE, TokenSecret};
use kvorum_core::{Error, Identity, KeyspaceId};
use kvorum_node::{
    Incoming, ListenerKind, Node, Options, Protocol, Refusal, Remedy, Serving, StartError,
    diagnostics_service, introduction_service,
};
use kvorum_resp::CommandRunner;
use tokio::net::TcpListener;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::service::Routes;

use crate::certificate;
use crate::file_limit::{self, TooFewFiles};
use crate::grpc;
use crate::users;
use kvorum_api::data::Data;
use kvorum_api::grpc::{Grpc, GrpcError};
use kvorum_api::http::{self, Http};
use kvorum_api::json::Json;
use kvorum_api::listen::{self, ListenError};
use kvorum_api::telemetry::{self, Metrics, TelemetryError};
use kvorum_api::watch::Watches;

use preflight::Loaded;

/// How long requests that are in flight may take when the server stops.
const LAST_REQUESTS: Duration = Duration::from_secs(5);
/// How often the node is asked whether it serves, until it does.
const ASK: Duration = Duration::from_millis(20);

/// A startup or runtime failure.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// Starting again will not help.
    #[error("{0}")]
    Refused(Refusal),
    /// Something failed that may work next time.
    #[error("{0}")]
    Failed(String),
}

impl ServerError {
    /// The exit code of the process: 78 (`EX_CONFIG` of sysexits.h) if starting again will not
    /// help, else 1.
    #[must_use]
    pub const fn exit_code(&self) -> u8 {
        match self {
            ServerError::Refused(_) => 78,
            ServerError::Failed(_) => 1,
        }
    }
}

/// The listening addresses of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Endpoints {
    /// The Redis protocol.
    pub resp: SocketAddr,
    /// gRPC.
    pub grpc: SocketAddr,
    /// HTTP.
    pub http: SocketAddr,
    /// Whether all of them speak TLS.
    pub tls: bool,
}

impl Endpoints {
    const fn of(config: &Config, tls: bool) -> Endpoints {
        Endpoints {
            resp: config.resp_address(),
            grpc: config.grpc_address(),
            http: config.http_address(),
            tls,
        }
    }
}

/// A running server. The runtime it was started on serves gRPC and HTTP; the node has a thread
/// of its own.
#[derive(Debug)]
pub struct Server {
    node: Node,
    data: Data,
    authenticator: Authenticator,
    watches: Watches,
    endpoints: Endpoints,
    stop: watch::Sender<bool>,
    tasks: JoinSet<Result<(), ServerError>>,
    signals: Signals,
}

/// Shutdown signals. Their handlers are installed before the node is seen to serve; until then
/// there is nothing to clean up, and a signal ends the process at once.
#[derive(Debug)]
struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    fn receive() -> Result<Signals, ServerError> {
        let failed = |error| ServerError::Failed(format!("signals cannot be received: {error}"));
        let terminate = signal(SignalKind::terminate()).map_err(failed)?;
        let interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
        Ok(Signals { terminate, interrupt })
    }
}

/// Runs a server until the process is told to stop (SIGTERM or SIGINT) or something fails.
/// `announce` is called when the node serves.
///
/// # Errors
/// [`ServerError`] in one sentence.
pub async fn run(config: Config, announce: fn(Endpoints)) -> Result<(), ServerError> {
    let mut server = Server::start(&config).await?;
    let data = server.data.clone();
    let endpoints = server.endpoints;
    let authenticator = server.authenticator.clone();
    let ended = {
        let ended = server.ended();
        tokio::pin!(ended);
        tokio::select! {
            ended = &mut ended => ended,
            served = ready(&data, &authenticator) => match served {
                Ok(()) => {
                    announce(endpoints);
                    ended.await
                }
                Err(refused) => Err(refused),
            },
        }
    };
    server.stop().await;
    ended
}

impl Server {
    /// Starts logging, metrics, the node and its front ends. Ports are bound before the data is
    /// touched.
    ///
    /// # Errors
    /// [`ServerError`] in one sentence.
    pub async fn start(config: &Config) -> Result<Server, ServerError> {
        telemetry::start_logging(config);
        log_sources(config);
        let metrics = Metrics::of_process()?;
        let (budget, limit) = file_limit::connection_limits(config.max_connections())?;
        let config = &mut config.clone();
        let _port_locks = config.choose_ports();
        let bound = Bound::take(config).await.map_err(|error| busy(error, config))?;
        let Loaded { tls, authenticator, traces } = Loaded::read(config)?;
        authenticator.suspend(users::LOADING);
        let endpoints = Endpoints::of(config, tls.is_some());
        let tracer = traces.as_ref().map(|traces| traces.tracer().clone());
        let per_address = config.users().per_address(limit);
        let options = Options {
            max_connections: limit,
            connection_budget: budget.clone(),
            max_connections_per_address: per_address,
            tls: tls.clone(),
            tracer: tracer.clone(),
            observer: Some(users::observer(authenticator.clone())),
            ..config.node_options()
        };
        let mut redis = CommandRunner::new(config.resp_address().port(), authenticator.clone());
        let node = Node::start(options, redis_listeners(config, &mut redis)).await?;
        audit_joins(&node, authenticator.clone());
        redis.describe_to_scripts(&node);
        let signals = Signals::receive()?;
        let data = Data::new(Arc::new(node.clone()), config.compat_keyspace())
            .limited_by(&authenticator)
            .with_redis(redis);
        let peer_services = peer_services(&node, data.clone(), &authenticator);
        let watches = Watches::new(data.clone(), authenticator.clone());
        let services = grpc::services(peer_services, &data, &authenticator)?;
        let grpc = Grpc::new(&data, &authenticator, services, watches.clone())?;
        let grpc = grpc.traced(tracer.as_ref())?;
        let http = Http::new(
            data.clone(),
            authenticator.clone(),
            metrics.clone(),
            watches.clone(),
            crate::http::routes,
        );
        let http = opened(http, config).traced(tracer.as_ref());
        let served = data.clone();
        let (stop, stopping) = watch::channel(false);
        let mut tasks = JoinSet::new();
        let stopped = Box::pin(told(stopping.clone()));
        let incoming = |name, listener, refusal, listener_kind| {
            let incoming = Incoming::new(name, listener, limit, refusal).within(&budget);
            let incoming = incoming.per_address(per_address);
            incoming.guarded(node.guard(), listener_kind)
        };
        let http_listener = incoming("http", bound.http, http::FULL, ListenerKind::Http)
            .closing_silently_for(http::EVENT_STREAM);
        let grpc_listener = incoming("grpc", bound.grpc, b"", ListenerKind::Grpc);
        let services = grpc.services();
        tasks.spawn(async move { Ok(grpc.serve(Box::pin(grpc_listener), served, stopped).await?) });
        let stopped = Box::pin(told(stopping.clone()));
        tasks.spawn(async move {
            listen::serve_http(http_listener, http, services, stopped).await;
            Ok(())
        });
        if let Some((listener, secret)) = bound.json {
            let json = Json::new(data.clone(), authenticator.clone(), secret);
            let listener = incoming("json", listener, b"", ListenerKind::Redis);
            let stopped = Box::pin(told(stopping.clone()));
            tasks.spawn(async move {
                json.serve(listener, stopped).await;
                Ok(())
            });
        }
        if let Some(traces) = traces {
            let data = data.clone();
            let stopping = stopping.clone();
            tasks.spawn(async move {
                traces.export(data, || told(stopping.clone())).await;
                Ok(())
            });
        }
        tasks.spawn(replicate_users(node.clone(), authenticator.clone(), stopping.clone()));
        tasks.spawn(until_told(stopping.clone(), authenticator.clone().follow()));
        tasks.spawn(until_told(stopping.clone(), metrics.upkeep()));
        if let Some(tls) = tls {
            tasks.spawn(until_told(stopping, async move { certificate::follow(&tls).await }));
        }
        Ok(Server { node, data, authenticator, watches, endpoints, stop, tasks, signals })
    }

    /// Where the server can be reached.
    #[must_use]
    pub const fn endpoints(&self) -> Endpoints {
        self.endpoints
    }

    /// Waits until the node serves.
    ///
    /// # Errors
    /// [`ServerError::Refused`] if the cluster it serves lacks a keyspace that is configured.
    pub async fn ready(&self) -> Result<(), ServerError> {
        ready(&self.data, &self.authenticator).await
    }

    /// Waits until the process is told to stop, or a part of the server ends on its own.
    ///
    /// # Errors
    /// [`ServerError::Failed`] if a part failed.
    pub async fn ended(&mut self) -> Result<(), ServerError> {
        tokio::select! {
            _ = self.signals.terminate.recv() => tracing::info!("stopping on SIGTERM"),
            _ = self.signals.interrupt.recv() => tracing::info!("stopping on SIGINT"),
            ended = self.node.ended() => ended?,
            Some(task) = self.tasks.join_next() => match task {
                Ok(ended) => ended?,
                Err(error) => return Err(ServerError::Failed(format!("a task failed: {error}"))),
            },
        }
        Ok(())
    }

    /// Stops: what this node leads is handed over, no new requests are taken, the last ones are
    /// answered, the log is synced.
    pub async fn stop(mut self) {
        self.watches.close();
        self.node.leave().await;
        self.stop.send_replace(true);
        let last = async {
            while let Some(task) = self.tasks.join_next().await {
                if let Ok(Err(error)) = task {
                    tracing::warn!(%error, "while stopping");
                }
            }
        };
        if tokio::time::timeout(LAST_REQUESTS, last).await.is_err() {
            tracing::warn!("some requests were cut off");
            self.tasks.abort_all();
        }
        self.node.stop().await;
        tracing::info!("stopped");
    }
}

/// The ports that are bound before the data is touched.
struct Bound {
    grpc: TcpListener,
    http: TcpListener,
    json: Option<(TcpListener, TokenSecret)>,
}

impl Bound {
    async fn take(config: &Config) -> Result<Bound, ListenError> {
        let grpc = listen::bind(config.grpc_address(), "grpc_port").await?;
        let http = listen::bind(config.http_address(), "http_port").await?;
        let json = match config.users().json() {
            Some((port, secret)) => {
                let address = SocketAddr::new(config.http_address().ip(), port);
                Some((listen::bind(address, "legacy_json_port").await?, secret))
            }
            None => None,
        };
        // The node binds these itself, on its own thread and with its data open; a busy one is
        // found here, before.
        drop(listen::bind(config.resp_address(), "resp_port").await?);
        if let Some(address) = config.resp_cluster_address() {
            drop(listen::bind(address, "resp_cluster_port").await?);
        }
        if let Some(address) = config.resp_sentinel_address() {
            drop(listen::bind(address, "resp_sentinel_port").await?);
        }
        drop(listen::bind(config.peer_address(), "peer_port").await?);
        drop(listen::bind_udp(config.gossip_address(), "gossip_port").await?);
        Ok(Bound { grpc, http, json })
    }
}

/// The Redis port and, if they are set, the ports for cluster and Sentinel clients.
fn redis_listeners(
    config: &Config,
    redis: &mut CommandRunner,
) -> Vec<(SocketAddr, Box<dyn Protocol>)> {
    let mut listeners = vec![(config.resp_address(), redis.protocol())];
    if let Some(address) = config.resp_cluster_address() {
        let cluster = redis.cluster_protocol(address.port());
        listeners.push((address, Box::new(cluster)));
    }
    if let Some(address) = config.resp_sentinel_address() {
        listeners.push((address, Box::new(redis.sentinel_protocol(address.port()))));
    }
    listeners
}

/// The services that other nodes call on the gRPC port.
fn peer_services(node: &Node, data: Data, authenticator: &Authenticator) -> Routes {
    let authenticator = authenticator.clone();
    let needs_proof = move || authenticator.is_required();
    let diagnostics = diagnostics_service(node, needs_proof, move |kind| {
        crate::http::local_report(&data, kind).to_string()
    });
    Routes::new(introduction_service(node)).add_service(diagnostics)
}

fn audit_joins(node: &Node, authenticator: Authenticator) {
    node.audit_joins(move |from, detail| {
        authenticator.administered(&Identity::ANONYMOUS, from, &detail);
    });
}

/// A port cannot be had, perhaps because this very node runs already.
fn busy(error: ListenError, config: &Config) -> ServerError {
    let running = Refusal::in_use(&config.data_dir(), &error.to_string());
    ServerError::Refused(running.unwrap_or_else(|| error.refusal(config)))
}

/// A refusal that only a person can mend.
fn refused(why: String) -> ServerError {
    ServerError::Refused(why.into())
}

async fn ready(data: &Data, authenticator: &Authenticator) -> Result<(), ServerError> {
    let mut ticks = tokio::time::interval(ASK);
    while matches!(data.status().serving, Serving::No(_)) {
        ticks.tick().await;
    }
    authenticator.resumed().await;
    let name = data.compat_keyspace();
    match data.keyspace(name) {
        Err(Error::NoKeyspace(_)) if has_dropped_keyspace(data) => {
            tracing::warn!(
                "compat_keyspace {name:?} does not exist: the compatibility APIs fail until it is created"
            );
            Ok(())
        }
        Err(Error::NoKeyspace(_)) => {
            let why =
                format!("compat_keyspace is {name:?}, which is not a keyspace of this cluster");
            let other =
                Remedy::set("use an existing keyspace", "compat_keyspace", &DEFAULT_KEYSPACE);
            Err(ServerError::Refused(Refusal::from(why).with(other)))
        }
        _ => Ok(()),
    }
}

/// Whether a missing keyspace may have been dropped, rather than misspelt. Ids are never reused.
fn has_dropped_keyspace(data: &Data) -> bool {
    data.local_state().is_ok_and(|cluster| {
        let mut ids = (KeyspaceId::DEFAULT.0..cluster.metadata.next_keyspace).map(KeyspaceId);
        ids.any(|id| cluster.metadata.layout.keyspace(id).is_none())
    })
}

async fn replicate_users(
    node: Node,
    authenticator: Authenticator,
    stopping: watch::Receiver<bool>,
) -> Result<(), ServerError> {
    tokio::select! {
        why = users::replicate(node, authenticator) => Err(refused(why)),
        () = told(stopping) => Ok(()),
    }
}

/// Runs what never ends until the server is told to stop.
async fn until_told(
    stopping: watch::Receiver<bool>,
    endless: impl Future<Output = Infallible>,
) -> Result<(), ServerError> {
    tokio::select! {
        never = endless => match never {},
        () = told(stopping) => Ok(()),
    }
}

/// What browsers may do: by which names they may call it, and from which other origin.
fn opened(http: Http, config: &Config) -> Http {
    http.called(config.allowed_hosts()).open_to(config.users().cors_origin())
}

/// Resolves when the server is told to stop, or is gone.
async fn told(mut stopping: watch::Receiver<bool>) {
    // An error means that the sender is gone, and the server with it.
    drop(stopping.wait_for(|stop| *stop).await);
}

fn log_sources(config: &Config) {
    for (setting, variable, value) in config.from_environment() {
        tracing::info!(setting, variable, value, "set by the environment");
    }
    for name in config.unknown_variables() {
        tracing::warn!(name, "ignoring unknown environment variable");
    }
}

impl From<StartError> for ServerError {
    fn from(error: StartError) -> ServerError {
        match error {
            StartError::Refused(refusal) => ServerError::Refused(refusal),
            StartError::Failed(text) => ServerError::Failed(text),
        }
    }
}

impl From<ConfigError> for ServerError {
    fn from(error: ConfigError) -> ServerError {
        ServerError::Refused(error.into())
    }
}

impl From<TooFewFiles> for ServerError {
    fn from(error: TooFewFiles) -> ServerError {
        ServerError::Refused(error.into())
    }
}

impl From<GrpcError> for ServerError {
    fn from(error: GrpcError) -> ServerError {
        ServerError::Failed(error.to_string())
    }
}

impl From<TelemetryError> for ServerError {
    fn from(error: TelemetryError) -> ServerError {
        ServerError::Failed(error.to_string())
    }
}

#[cfg(test)]
mod tests;
