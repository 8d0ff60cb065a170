//! Outgoing TCP and TLS connections, to a JWKS server or an OTLP collector.

use std::io;
use std::time::Duration;

use http::Uri;
use kvorum_tls::ClientTls;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// How long a server may take to accept a connection.
const TIMEOUT: Duration = Duration::from_secs(5);

/// An open connection, encrypted or not.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Connects to the server of an address; by TLS if there is a configuration for it.
///
/// # Errors
/// Those of the connection, and a certificate that is not trusted.
pub async fn connect(uri: &Uri, tls: Option<&ClientTls>) -> io::Result<Box<dyn Stream>> {
    let host = uri.host().unwrap_or_default();
    let port = uri.port_u16().unwrap_or(if tls.is_some() { 443 } else { 80 });
    let address = format!("{host}:{port}");
    if let Some(tls) = tls {
        return Ok(Box::new(tls.connect(&address, TIMEOUT).await?));
    }
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, "connection timed out");
    let stream = tokio::time::timeout(TIMEOUT, TcpStream::connect(&address)).await;
    Ok(Box::new(stream.map_err(late)??))
}

/// An error with what caused it: the outer ones often only say that something failed.
pub fn reasons(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}
