//! Accepts the connections of the registered protocols.

use std::rc::Rc;

use tonic::transport::server::Connected;

use crate::client_tls::ClientTls;
use crate::connections::Connections;
use crate::incoming::Incoming;
use crate::protocol::Protocol;

/// Accepts connections for ever.
pub(crate) async fn accept(
    mut incoming: Incoming,
    mut protocol: Box<dyn Protocol>,
    connections: Rc<Connections>,
) {
    loop {
        let (connection, client) = incoming.accept().await;
        let session = protocol.open(client, connection.connect_info().user());
        let connections = Rc::clone(&connections);
        tokio::task::spawn_local(async move {
            let (stream, tls, _place) = connection.into_parts();
            connections.serve(stream, tls.map(ClientTls::new), session).await;
        });
    }
}
