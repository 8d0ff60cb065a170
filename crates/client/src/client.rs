//! The client's request methods and its retry loop.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvorum_core::{Executed, ValueType, limits};
use kvorum_proto::convert;
use kvorum_proto::kvorum::v1;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};
use v1::admin_client::AdminClient;
use v1::backup_client::BackupClient;
use v1::cluster_client::ClusterClient;
use v1::kv_client::KvClient;
use v1::users_client::UsersClient;

use crate::credentials::Authorization;
use crate::endpoints::{Choice, Endpoints};
use crate::error::{Effect, is_transient};
use crate::options::MAX_TIMEOUT;
use crate::repair::{RepairStatus, repair_status};
use crate::request_ids::{RequestId, RequestIds};
use crate::retry::{RetryBudget, pause};
use crate::routing::{Route, Router};
use crate::types::{
    Found, NodeInfo, NodeStatus, PutOptions, Written, delete_written, found, node_info,
    node_status, put_written, value_type,
};
use crate::{Error, Locality, Options, Scan};

/// How much longer than the node the client waits, so that the node's own, more telling answer
/// to a deadline that passed arrives.
const PATIENCE: Duration = Duration::from_millis(250);
/// How an eventual keyspace refuses what only strong ones have, such as request ids.
pub(crate) const NOT_STRONG: &str = "NOTSTRONG";
/// Answers up to this size are taken: a value may have 512 MiB, and a batch many.
const MAX_ANSWER_BYTES: usize = 1 << 30;

/// A client. Clones share its connections.
#[derive(Clone, Debug)]
pub struct Client {
    shared: Arc<Shared>,
    locality: Locality,
    /// How much longer than the node it waits.
    pub(crate) patience: Duration,
}

#[derive(Debug)]
struct Shared {
    options: Options,
    endpoints: Endpoints,
    router: Router,
    budget: RetryBudget,
    request_ids: RequestIds,
    authorization: Authorization,
}

/// One attempt of a request: its connection and timeout.
pub(crate) struct Attempt {
    channel: Channel,
    authorization: Authorization,
    remaining: Duration,
    request_id: Option<MetadataValue<Ascii>>,
}

/// A channel that sends the client's credentials with every call.
type Authorized = InterceptedService<Channel, Authorization>;

impl Attempt {
    pub(crate) fn kv(&self) -> KvClient<Authorized> {
        KvClient::new(self.authorized()).max_decoding_message_size(MAX_ANSWER_BYTES)
    }

    pub(crate) fn admin(&self) -> AdminClient<Authorized> {
        AdminClient::new(self.authorized()).max_decoding_message_size(MAX_ANSWER_BYTES)
    }

    pub(crate) fn cluster(&self) -> ClusterClient<Authorized> {
        ClusterClient::new(self.authorized()).max_decoding_message_size(MAX_ANSWER_BYTES)
    }

    pub(crate) fn backup(&self) -> BackupClient<Authorized> {
        BackupClient::new(self.authorized()).max_decoding_message_size(MAX_ANSWER_BYTES)
    }

    pub(crate) fn users(&self) -> UsersClient<Authorized> {
        UsersClient::new(self.authorized()).max_decoding_message_size(MAX_ANSWER_BYTES)
    }

    fn authorized(&self) -> Authorized {
        InterceptedService::new(self.channel.clone(), self.authorization.clone())
    }

    /// A request with the request id that all its attempts share, if it has one.
    pub(crate) fn request<M>(&self, message: M) -> Request<M> {
        let mut request = Request::new(message);
        if let Some(request_id) = &self.request_id {
            request.metadata_mut().insert("idempotency-key", request_id.clone());
        }
        request
    }

    /// What is left of the deadline, in the unit of the messages. A node takes at most 30 s, and extends
    /// that while the request makes progress.
    pub(crate) fn timeout_ms(&self) -> u32 {
        u32::try_from(self.remaining.min(limits::MAX_DEADLINE).as_millis())
            .unwrap_or(u32::MAX)
            .max(1)
    }
}

impl Client {
    /// A client with the given options. Connections are made when they are needed; must be called
    /// within a tokio runtime.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the options make no sense.
    pub fn new(options: Options) -> Result<Client, Error> {
        options.validate()?;
        let first = usize::try_from(random()).unwrap_or_default();
        let endpoints = Endpoints::new(&options, first)?;
        let budget = RetryBudget::new(options.retries_per_ten);
        let request_ids = RequestIds::default();
        let authorization = Authorization::new(&options.credentials)?;
        let router = Router::new(&options.keyspace, authorization.clone());
        let shared = Shared { options, endpoints, router, budget, request_ids, authorization };
        Ok(Client { shared: Arc::new(shared), locality: Locality::Global, patience: PATIENCE })
    }

    /// A client on the same connections whose consistency level has this locality. For
    /// [`Locality::Region`], all endpoints should be in one region.
    #[must_use]
    pub fn with_locality(&self, locality: Locality) -> Client {
        Client { locality, ..self.clone() }
    }

    /// A client on the same connections that leaves the timeout to the node, for values of any length.
    /// The node extends it while a request makes progress, and keep-alive detects a dead node.
    #[must_use]
    pub fn with_node_deadlines(&self) -> Client {
        Client { patience: MAX_TIMEOUT, ..self.clone() }
    }

    /// The level of its requests; `None` for the keyspace's default.
    pub(crate) fn level(&self) -> Option<kvorum_core::Consistency> {
        self.locality.level(self.shared.options.consistency)
    }

    /// Its connections.
    pub(crate) fn endpoints(&self) -> &Endpoints {
        &self.shared.endpoints
    }

    /// The allocator of request ids.
    pub(crate) fn request_ids(&self) -> &RequestIds {
        &self.shared.request_ids
    }

    /// The options the client was made with.
    #[must_use]
    pub fn options(&self) -> &Options {
        &self.shared.options
    }

    /// The value of a key, if it has one.
    ///
    /// # Errors
    /// [`Error`]; one with the code `WRONGTYPE` if the key holds a collection.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<Found>, Error> {
        Ok(self.read(key.into(), false).await?.map(|(found, _)| found))
    }

    /// What is known of a key's value without the value: version, length, expiry.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn header(&self, key: impl Into<Bytes>) -> Result<Option<Found>, Error> {
        Ok(self.header_with_type(key).await?.map(|(found, _)| found))
    }

    /// [`Client::header`] and the type of the key.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn header_with_type(
        &self,
        key: impl Into<Bytes>,
    ) -> Result<Option<(Found, ValueType)>, Error> {
        self.read(key.into(), true).await
    }

    async fn read(
        &self,
        key: Bytes,
        header_only: bool,
    ) -> Result<Option<(Found, ValueType)>, Error> {
        let answer = self
            .run_routed(self.route(&key, Effect::Reads), Effect::Reads, |attempt| {
                let mut request = self.get_request(key.clone(), attempt.timeout_ms());
                request.header_only = header_only;
                async move { attempt.kv().get(request).await }
            })
            .await?;
        let value_type = value_type(&answer.r#type);
        Ok(found(key, answer)?.map(|found| (found, value_type)))
    }

    /// Stores a value that never expires.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn put(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<Written, Error> {
        self.put_with(key, value, PutOptions::default()).await
    }

    /// Stores a value.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn put_with(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        options: PutOptions,
    ) -> Result<Written, Error> {
        let key = key.into();
        let value = value.into();
        let answer = self
            .run_routed(self.route(&key, Effect::Writes), Effect::Writes, |attempt| {
                let timeout = attempt.timeout_ms();
                let request = self.put_request(key.clone(), value.clone(), options, timeout);
                async move { attempt.kv().put(attempt.request(request)).await }
            })
            .await?;
        put_written(&answer)
    }

    /// Deletes a key. Deleting a key that has no value is no error.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<Written, Error> {
        let key = key.into();
        let answer = self
            .run_routed(self.route(&key, Effect::Writes), Effect::Writes, |attempt| {
                let request = self.delete_request(key.clone(), attempt.timeout_ms());
                async move { attempt.kv().delete(attempt.request(request)).await }
            })
            .await?;
        delete_written(&answer)
    }

    /// Every live item whose key begins with `prefix`, in pages; the order is that of the slots.
    #[must_use]
    pub fn scan(&self, prefix: impl Into<Bytes>) -> Scan {
        Scan::new(self.clone(), prefix.into())
    }

    /// What the node that happens to be asked says of itself.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn status(&self) -> Result<NodeStatus, Error> {
        let answer = self
            .run(Effect::Reads, async |attempt| attempt.admin().status(v1::StatusRequest {}).await);
        answer.await.map(node_status)
    }

    /// All nodes of the cluster, as the node that happens to be asked sees them.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn nodes(&self) -> Result<Vec<NodeInfo>, Error> {
        let answer = self.run(Effect::Reads, |attempt| async move {
            attempt.admin().list_nodes(v1::ListNodesRequest {}).await
        });
        Ok(answer.await?.nodes.into_iter().map(node_info).collect())
    }

    /// The gateways that are connected to the node that happens to be asked; a gateway tells of itself.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn gateways(&self) -> Result<Vec<NodeInfo>, Error> {
        let answer = self.run(Effect::Reads, |attempt| async move {
            attempt.admin().list_nodes(v1::ListNodesRequest {}).await
        });
        Ok(answer.await?.gateways.into_iter().map(node_info).collect())
    }

    /// How the node that happens to be asked keeps its copies equal to those of other nodes: of an
    /// eventual keyspace, or of all. What has been compared is counted since `since`, the clock of an
    /// earlier answer of the same node, or zero.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn repair_status(
        &self,
        keyspace: Option<&str>,
        since: u64,
    ) -> Result<RepairStatus, Error> {
        let keyspace = keyspace.unwrap_or_default().to_owned();
        let request = v1::RepairStatusRequest { since, keyspace };
        let answer = self.run(Effect::Reads, |attempt| {
            let request = request.clone();
            async move { attempt.admin().repair_status(request).await }
        });
        answer.await.map(repair_status)
    }

    /// Has the node that happens to be asked compare its copies with those of other nodes now, and
    /// repair what differs: with one node, or with all. Returns its clock, for
    /// [`Client::repair_status`].
    ///
    /// # Errors
    /// [`Error`].
    pub async fn repair(&self, peer: Option<u32>) -> Result<u64, Error> {
        let request = v1::RepairRequest { peer: peer.unwrap_or_default() };
        // It does the same twice, and is worth repeating as a read is.
        let answer =
            self.run(Effect::Reads, |attempt| async move { attempt.admin().repair(request).await });
        Ok(answer.await?.clock)
    }

    /// Runs a request until it succeeds, the deadline passes, the budget is spent, or repeating
    /// it would be wrong or useless. A write has the same id in all its attempts; where the
    /// keyspace rejects request ids, a write whose outcome is unknown is not repeated.
    pub(crate) async fn run<T, F>(
        &self,
        effect: Effect,
        call: impl Fn(Attempt) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.run_within(self.shared.options.timeout, None, effect, call).await
    }

    /// [`Client::run`], with the first attempt at the leader of the route if that is known.
    pub(crate) async fn run_routed<T, F>(
        &self,
        route: Option<Route>,
        effect: Effect,
        call: impl Fn(Attempt) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.run_within(self.shared.options.timeout, route, effect, call).await
    }

    /// [`Client::run_routed`] with a timeout of its own.
    pub(crate) async fn run_within<T, F>(
        &self,
        timeout: Duration,
        route: Option<Route>,
        effect: Effect,
        call: impl Fn(Attempt) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let Shared { options, endpoints, router, budget, request_ids, .. } = &*self.shared;
        let deadline = Instant::now() + timeout;
        budget.earn();
        // A write that is never retried needs no id.
        let wants_request_id = effect == Effect::Writes && options.retries_per_ten > 0;
        let mut request_id = if wants_request_id { request_ids.take() } else { None };
        let mut doubt = None;
        let leader = route.and_then(|route| router.leader(route));
        for repetition in 0.. {
            let now = Instant::now();
            let routed = leader.filter(|_| repetition == 0).and_then(|at| endpoints.get(at, now));
            let avoid = leader.filter(|_| repetition == 1);
            let Some(choice) = routed.or_else(|| endpoints.choose_other(avoid, now)) else { break };
            let remaining = deadline.saturating_duration_since(now);
            let metadata = request_id.as_ref().and_then(RequestId::metadata);
            let named = metadata.is_some();
            let error = match self.attempt(effect, &choice, remaining, metadata, &call).await {
                Ok(answer) => {
                    if route.is_some() {
                        router.refresh(&choice, endpoints, Instant::now());
                    }
                    return Ok(answer);
                }
                Err(error) => error,
            };
            if is_transient(error.code()) {
                router.note_failure(choice.index);
            }
            if named && error.code() == NOT_STRONG {
                request_ids.note_refusal();
                request_id = None;
                continue;
            }
            let wait = pause(repetition, random());
            let in_time = Instant::now() + wait < deadline;
            if !(error.is_worth_repeating(named) && in_time && budget.spend()) {
                return Err(error.after(doubt));
            }
            if error.executed() == Executed::Unknown {
                doubt = Some(error);
            }
            tokio::time::sleep(wait).await;
        }
        Err(Error::timeout(Effect::Reads).after(doubt))
    }

    /// One attempt at one endpoint, which is avoided for a while if it is at fault.
    pub(crate) async fn attempt<T, F>(
        &self,
        effect: Effect,
        choice: &Choice,
        remaining: Duration,
        request_id: Option<MetadataValue<Ascii>>,
        call: &impl Fn(Attempt) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let endpoints = &self.shared.endpoints;
        // What may be asked again elsewhere does not leave all the time to a node that hangs.
        let repeatable = effect == Effect::Reads || request_id.is_some();
        let elsewhere = repeatable && endpoints.has_alternatives();
        let limit = if elsewhere { remaining / 2 } else { remaining };
        let channel = choice.channel.clone();
        let authorization = self.shared.authorization.clone();
        let attempt = Attempt { channel, authorization, remaining: limit, request_id };
        let (result, failed) =
            match tokio::time::timeout(limit + self.patience, call(attempt)).await {
                Ok(Ok(answer)) => (Ok(answer.into_inner()), false),
                Ok(Err(status)) => {
                    let error = Error::from_status(&status, effect).at(&choice.address);
                    let failed = error.blames_endpoint();
                    (Err(error), failed)
                }
                Err(_) => (Err(Error::timeout(effect)), true),
            };
        endpoints.note(choice, failed, Instant::now());
        result
    }

    /// The route of a request for a key, other than a transaction.
    pub(crate) fn route(&self, key: &[u8], effect: Effect) -> Option<Route> {
        match effect {
            Effect::Reads => Route::of_read(key, self.level()),
            Effect::Writes | Effect::WritesOnce => Some(Route::to_leader(key)),
        }
    }

    /// Routes around the leader if operations of a batch failed, which its call does not show.
    pub(crate) fn note_batch(&self, route: Option<Route>, response: &v1::BatchResponse) {
        let has_failed = response.results.iter().any(|result| match &result.kind {
            Some(v1::operation_result::Kind::Failure(failure)) => is_transient(&failure.code),
            _ => false,
        });
        let router = &self.shared.router;
        if has_failed && let Some(leader) = route.and_then(|route| router.leader(route)) {
            router.note_failure(leader);
        }
    }

    /// The consistency of a write: what only says how to read says nothing of it.
    fn write_consistency(&self) -> i32 {
        let level = self.level().filter(|level| !level.is_of_reads());
        convert::wire_consistency(level).0.into()
    }

    pub(crate) fn get_request(&self, key: Bytes, timeout_ms: u32) -> v1::GetRequest {
        let (level, max_stale_ms) = convert::wire_consistency(self.level());
        v1::GetRequest {
            keyspace: self.shared.options.keyspace.clone(),
            key,
            consistency: level.into(),
            max_stale_ms,
            timeout_ms,
            ..v1::GetRequest::default()
        }
    }

    pub(crate) fn put_request(
        &self,
        key: Bytes,
        value: Bytes,
        options: PutOptions,
        timeout_ms: u32,
    ) -> v1::PutRequest {
        let ttl_ms = |ttl: Duration| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        v1::PutRequest {
            keyspace: self.shared.options.keyspace.clone(),
            key,
            value,
            consistency: self.write_consistency(),
            timeout_ms,
            expiry: options.ttl.map(|ttl| v1::put_request::Expiry::TtlMs(ttl_ms(ttl))),
            tag: 0,
        }
    }

    pub(crate) fn delete_request(&self, key: Bytes, timeout_ms: u32) -> v1::DeleteRequest {
        v1::DeleteRequest {
            keyspace: self.shared.options.keyspace.clone(),
            key,
            consistency: self.write_consistency(),
            timeout_ms,
        }
    }
}

/// A random number for jitter; without a source of randomness there is simply less of it.
pub(crate) fn random() -> u64 {
    getrandom::u64().unwrap_or_default()
}
