//! Streams one part of a keyspace pair by pair, within the node's scan budget.

use std::future::Future;
use std::time::Duration;

use kvorum_auth::{on_behalf_of, present_client};
use kvorum_node::SpanContext;
use tokio::time::timeout;
use tonic::Status;

use super::super::status::{busy, refuse};
use super::scan_budget::{ScanBudget, ScanPermit};
use crate::data::{Pair, PartReader};
use crate::grpc::rendezvous;

/// How long a call may read.
const LONGEST: Duration = Duration::from_secs(60);

/// Begins to read, if the node has time for it.
pub fn begin(scan_budget: &ScanBudget) -> Result<ScanPermit, Status> {
    scan_budget.begin().map_err(|wait| busy(&wait.to_string()))
}

/// Reads, but not for too long.
pub async fn in_time<T>(read: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    timeout(LONGEST, read).await.map_err(|_| too_long())?
}

/// Sends each pair that is read as a message.
pub fn stream<T: Send + 'static>(
    reader: PartReader,
    permit: ScanPermit,
    message: fn(Pair) -> T,
) -> rendezvous::Receiver<Result<T, Status>> {
    // One pair waits while the client reads the one before.
    let (messages, stream) = rendezvous::channel();
    let sending = async move {
        let sent = timeout(LONGEST, send(reader, message, &messages)).await;
        drop(permit);
        if sent.is_err() {
            // Whoever reads on learns that this is not all; a client that has gone need not.
            messages.send(Err(too_long())).await;
        }
    };
    tokio::spawn(on_behalf_of(present_client(), SpanContext::carry(sending)));
    stream
}

/// Sends pair after pair, until the end, an error, or the client's leaving.
async fn send<T>(
    mut reader: PartReader,
    message: fn(Pair) -> T,
    stream: &rendezvous::Sender<Result<T, Status>>,
) {
    loop {
        let pairs = match reader.next().await {
            Ok(Some(pairs)) => pairs,
            Ok(None) => return,
            Err(error) => {
                // A client that has gone needs no reason.
                stream.send(Err(refuse(error))).await;
                return;
            }
        };
        for pair in pairs {
            if !stream.send(Ok(message(pair))).await {
                return;
            }
        }
    }
}

/// What is read is too large for these calls, or its reader too slow.
fn too_long() -> Status {
    busy("this took longer than 60 s; read the keyspace with kvorum.v1.Kv/Scan")
}
