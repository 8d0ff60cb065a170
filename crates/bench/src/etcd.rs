//! etcd transport of the load generator, for comparisons under the same load.
//!
//! The messages are the subset of etcd's `rpc.proto` that puts, gets and watches need.
//! A range request without `serializable` is linearizable.

use bytes::Bytes;
use futures::{StreamExt, stream};
use tokio::task::JoinSet;
use tonic::Status;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

use crate::Error::Unreachable;
use crate::request::{Command, ConnectOptions, Outcome, Watched};
use crate::watchers::Values;

#[derive(Clone, PartialEq, prost::Message)]
struct PutRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct PutResponse {}

#[derive(Clone, PartialEq, prost::Message)]
struct RangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RangeResponse {
    /// How many keys were found.
    #[prost(int64, tag = "4")]
    count: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WatchRequest {
    #[prost(message, optional, tag = "1")]
    create_request: Option<WatchCreateRequest>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WatchCreateRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "vec", tag = "2")]
    range_end: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WatchResponse {
    #[prost(bool, tag = "4")]
    canceled: bool,
    #[prost(message, repeated, tag = "11")]
    events: Vec<Event>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Event {
    #[prost(message, optional, tag = "2")]
    kv: Option<KeyValue>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct KeyValue {
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
}

/// A plain-text connection to one etcd member.
#[derive(Clone, Debug)]
pub struct EtcdConnection {
    grpc: Grpc<Channel>,
}

impl EtcdConnection {
    /// Connects.
    ///
    /// # Errors
    /// If the address is invalid or unreachable.
    pub async fn connect(connect: &ConnectOptions) -> anyhow::Result<EtcdConnection> {
        let ConnectOptions { address, timeout, .. } = connect;
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
        let channel = endpoint.timeout(*timeout).connect_timeout(*timeout).connect().await;
        let channel = channel
            .map_err(|error| Unreachable(format!("cannot connect to {address}: {error}")))?;
        Ok(EtcdConnection { grpc: Grpc::new(channel) })
    }

    /// Runs the commands as concurrent calls and reports each outcome as it arrives.
    ///
    /// # Errors
    /// If the task of a call panics.
    pub async fn run(
        &mut self,
        commands: &[Command],
        mut report: impl FnMut(usize, Outcome),
    ) -> anyhow::Result<()> {
        if let [command] = commands {
            report(0, self.execute(command.clone()).await);
            return Ok(());
        }
        let mut calls = JoinSet::new();
        for (index, command) in commands.iter().cloned().enumerate() {
            let mut connection = self.clone();
            calls.spawn(async move { (index, connection.execute(command).await) });
        }
        while let Some((index, outcome)) = calls.join_next().await.transpose()? {
            report(index, outcome);
        }
        Ok(())
    }

    /// Opens a watch on a stream of its own.
    ///
    /// # Errors
    /// If it is refused.
    pub async fn watch(&mut self, watched: Watched) -> anyhow::Result<Values> {
        let create = match watched {
            Watched::Key(key) => WatchCreateRequest { key, range_end: Vec::new() },
            Watched::Prefix(key) => {
                let mut range_end = key.to_vec();
                if let Some(last) = range_end.last_mut() {
                    *last += 1;
                }
                WatchCreateRequest { key, range_end }
            }
        };
        let requests = stream::iter([WatchRequest { create_request: Some(create) }]);
        let requests = tonic::Request::new(requests.chain(stream::pending()));
        let path = PathAndQuery::from_static("/etcdserverpb.Watch/Watch");
        self.grpc.ready().await?;
        let responses = self.grpc.streaming(requests, path, ProstCodec::default()).await?;
        let mut values = responses.into_inner().map(|response: Result<WatchResponse, Status>| {
            let WatchResponse { canceled, events } = response?;
            anyhow::ensure!(!canceled, "etcd cancelled a watch");
            Ok(events.into_iter().filter_map(|event| Some(event.kv?.value)).collect())
        });
        // The first response confirms the watch.
        values.next().await.transpose()?;
        Ok(values.boxed())
    }

    async fn execute(&mut self, command: Command) -> Outcome {
        let result = match command {
            Command::Put { key, value } => {
                let response = self.call("/etcdserverpb.KV/Put", PutRequest { key, value }).await;
                response.map(|PutResponse {}| Outcome::Done)
            }
            Command::Get { key } => {
                let response = self.call("/etcdserverpb.KV/Range", RangeRequest { key }).await;
                response.map(|RangeResponse { count }| match count {
                    0 => Outcome::Missing,
                    _ => Outcome::Done,
                })
            }
            Command::Scan { .. } => Err(Status::unimplemented("scans need --protocol grpc")),
        };
        result.unwrap_or_else(|status| {
            Outcome::Failed(format!("{:?} {}", status.code(), status.message()))
        })
    }

    async fn call<Q, A>(&mut self, path: &'static str, request: Q) -> Result<A, Status>
    where
        Q: prost::Message + 'static,
        A: prost::Message + Default + 'static,
    {
        self.grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let request = tonic::Request::new(request);
        let path = PathAndQuery::from_static(path);
        Ok(self.grpc.unary(request, path, ProstCodec::default()).await?.into_inner())
    }
}
