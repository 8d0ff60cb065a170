//! Outgoing TCP connections.

use std::io;

use tokio::net::{TcpSocket, TcpStream, lookup_host};

/// Connects to `host:port`, without keeping a server from listening on the source port. The default gRPC
/// and peer ports are among those from which the kernel picks it.
///
/// # Errors
/// That of the lookup, or of the last address.
pub async fn connect_tcp(address: &str) -> io::Result<TcpStream> {
    let mut failure = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for address in lookup_host(address).await? {
        let connect = async {
            let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            socket.set_reuseaddr(true)?;
            socket.set_nodelay(true)?;
            socket.connect(address).await
        };
        match connect.await {
            Ok(stream) => return Ok(stream),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn source_port_stays_free_for_a_listener() {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = server.local_addr().unwrap();
        let plain = TcpStream::connect(address).await.unwrap();
        assert!(TcpListener::bind(plain.local_addr().unwrap()).await.is_err());
        // The kernel may have given the same source port to a connection of another test.
        for _ in 0..5 {
            let stream = connect_tcp(&address.to_string()).await.unwrap();
            if TcpListener::bind(stream.local_addr().unwrap()).await.is_ok() {
                return;
            }
        }
        panic!("no source port could be listened on");
    }
}
