//! Accepts the connections of the registered protocols.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use tonic::transport::server::Connected;

use crate::client_tls::ClientTls;
use crate::connections::Connections;
use crate::incoming::Incoming;
use crate::protocol::Protocol;

/// The interval of [`Protocol::tick`].
const TICK: Duration = Duration::from_secs(1);

/// Accepts connections for ever.
pub(crate) async fn accept(
    mut incoming: Incoming,
    protocol: Box<dyn Protocol>,
    connections: Rc<Connections>,
) {
    let protocol = Rc::new(RefCell::new(protocol));
    let ticking = Rc::clone(&protocol);
    tokio::task::spawn_local(async move {
        loop {
            tokio::time::sleep(TICK).await;
            ticking.borrow_mut().tick();
        }
    });
    loop {
        let (connection, client) = incoming.accept().await;
        let session = protocol.borrow_mut().open(client, connection.connect_info().user());
        let connections = Rc::clone(&connections);
        tokio::task::spawn_local(async move {
            let (stream, tls, _place) = connection.into_parts();
            connections.serve(stream, tls.map(ClientTls::new), session).await;
        });
    }
}
