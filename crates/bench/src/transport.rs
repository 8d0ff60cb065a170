//! Dispatch of the load generator's requests to the chosen protocol.

use crate::etcd::EtcdConnection;
use crate::grpc::GrpcConnection;
use crate::request::{Command, ConnectOptions, Outcome, Protocol, Watched};
use crate::resp::RespConnection;
use crate::watchers::Values;

/// The connection of one client.
#[derive(Debug)]
pub enum Transport {
    /// Over the Redis protocol.
    Resp(RespConnection),
    /// Over gRPC.
    Grpc(GrpcConnection),
    /// Over etcd's v3 API.
    Etcd(EtcdConnection),
}

impl Transport {
    /// Connects.
    ///
    /// # Errors
    /// Why it could not.
    pub async fn connect(connect: &ConnectOptions) -> anyhow::Result<Transport> {
        Ok(match connect.protocol {
            Protocol::Resp => Transport::Resp(RespConnection::connect(connect).await?),
            Protocol::Etcd => Transport::Etcd(EtcdConnection::connect(connect).await?),
            Protocol::Grpc => Transport::Grpc(GrpcConnection::connect(connect).await?),
        })
    }

    /// Opens a watch, which is established when this returns.
    ///
    /// # Errors
    /// If it is refused, or the protocol has none.
    pub async fn watch(&mut self, watched: Watched) -> anyhow::Result<Values> {
        match self {
            Transport::Resp(_) => anyhow::bail!("the Redis protocol has no watches"),
            Transport::Etcd(connection) => connection.watch(watched).await,
            Transport::Grpc(connection) => connection.watch(watched).await,
        }
    }

    /// Runs requests together and reports each answer, with the index of its request, when it
    /// arrives.
    ///
    /// # Errors
    /// If the connection is lost. Requests not reported by then have no known outcome.
    pub async fn run(
        &mut self,
        commands: &[Command],
        report: impl FnMut(usize, Outcome) + Send,
    ) -> anyhow::Result<()> {
        match self {
            Transport::Resp(connection) => connection.run(commands, report).await,
            Transport::Etcd(connection) => connection.run(commands, report).await,
            Transport::Grpc(connection) => connection.run(commands, report).await,
        }
    }
}
