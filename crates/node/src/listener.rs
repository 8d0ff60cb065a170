//! Accepts the connections of the registered protocols.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::net::TcpStream;
use tokio::task::spawn_local;
use tonic::transport::server::Connected;

use crate::client_tls::ClientTls;
use crate::incoming::{Connection, Incoming};
use crate::io_threads::IoHandle;
use crate::protocol::Protocol;

type SharedProtocol = Arc<Mutex<Box<dyn Protocol>>>;

/// Has the first thread accept connections, and hand each to the one that has the fewest.
pub(crate) fn start(mut incoming: Incoming, protocol: Box<dyn Protocol>, threads: &[IoHandle]) {
    let Some(first) = threads.first() else { return };
    let threads = threads.to_vec();
    let protocol = Arc::new(Mutex::new(protocol));
    first.run(move |_| {
        spawn_local(async move {
            loop {
                let (connection, client) = incoming.accept().await;
                if let Some(thread) = threads.iter().min_by_key(|thread| thread.connections()) {
                    hand_over(connection, client, Arc::clone(&protocol), thread);
                }
            }
        });
    });
}

fn hand_over(
    connection: Connection,
    client: SocketAddr,
    protocol: SharedProtocol,
    thread: &IoHandle,
) {
    let user = connection.connect_info().user();
    let (stream, tls, permit) = connection.into_parts();
    // A socket belongs to the runtime that polls it.
    let stream = stream.into_std();
    let assignment = thread.assign();
    thread.run(move |connections| {
        let stream = match stream.and_then(TcpStream::from_std) {
            Ok(stream) => stream,
            Err(error) => return tracing::warn!(%error, "cannot register a client connection"),
        };
        let session = protocol.lock().unwrap_or_else(PoisonError::into_inner).open(client, user);
        spawn_local(async move {
            connections.serve(stream, tls.map(ClientTls::new), session).await;
            drop((permit, assignment));
        });
    });
}
