//! Binds ports, with errors that name the setting, and serves the HTTP port.

mod backlog;
mod body;
mod http_port;
mod idle;
mod linger;
mod long_response;

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener as Probe};

use kvorum_config::Config;
use kvorum_node::{Refusal, Remedy};
use tokio::net::{TcpListener, UdpSocket};

pub use backlog::Backlog;
pub use http_port::serve_http;
pub use long_response::{Retained, count_if_long};

/// A listener could not be bound. Starting again will not help before the setting or the machine
/// changes.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// Another process has the port.
    #[error("port {} on {} ({setting}) is in use by another process", address.port(), address.ip())]
    Busy {
        /// Where.
        address: SocketAddr,
        /// The setting that says so.
        setting: &'static str,
    },
    /// The system does not allow it.
    #[error("port {} on {} ({setting}) cannot be bound: {why}", address.port(), address.ip())]
    Refused {
        /// Where.
        address: SocketAddr,
        /// The setting that says so.
        setting: &'static str,
        /// What the system says.
        why: io::Error,
    },
}

/// How many ports behind a busy one are tried for one that is free.
const TRIED: usize = 100;

impl ListenError {
    /// The same as a refusal to start, with another port that nobody has and nobody else is to have.
    #[must_use]
    pub fn refusal(self, config: &Config) -> Refusal {
        let refusal = Refusal::from(self.to_string());
        let ListenError::Busy { address, setting } = self else { return refusal };
        if setting == "grpc_port" && config.is_found_by_port() {
            return refusal;
        }
        let reserved = config.ports();
        let mut behind = (address.port()..=u16::MAX).skip(1).take(TRIED);
        let is_free =
            |port: &u16| !reserved.contains(port) && Probe::bind((address.ip(), *port)).is_ok();
        match behind.find(is_free) {
            Some(port) => refusal.with(Remedy::set("give it another port", setting, &port)),
            None => refusal,
        }
    }
}

/// Binds a listener.
///
/// # Errors
/// [`ListenError`] names the port and its setting.
pub async fn bind(address: SocketAddr, setting: &'static str) -> Result<TcpListener, ListenError> {
    TcpListener::bind(address).await.map_err(|why| failed(address, setting, why))
}

/// Binds a socket for datagrams.
///
/// # Errors
/// [`ListenError`] names the port and its setting.
pub async fn bind_udp(
    address: SocketAddr,
    setting: &'static str,
) -> Result<UdpSocket, ListenError> {
    UdpSocket::bind(address).await.map_err(|why| failed(address, setting, why))
}

fn failed(address: SocketAddr, setting: &'static str, why: io::Error) -> ListenError {
    match why.kind() {
        ErrorKind::AddrInUse => ListenError::Busy { address, setting },
        _ => ListenError::Refused { address, setting, why },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_busy_port_is_named_with_its_setting() {
        let first = bind("127.0.0.1:0".parse().unwrap(), "http_port").await.unwrap();
        let address = first.local_addr().unwrap();
        let error = bind(address, "http_port").await.unwrap_err().to_string();
        let port = address.port();
        let expected = format!("port {port} on 127.0.0.1 (http_port) is in use by another process");
        assert_eq!(error, expected);
    }

    #[tokio::test]
    async fn an_address_of_another_machine_is_refused() {
        let address = "192.0.2.1:1".parse().unwrap();
        let error = bind(address, "grpc_port").await.unwrap_err().to_string();
        assert!(error.starts_with("port 1 on 192.0.2.1 (grpc_port) cannot be bound: "), "{error}");
    }
}
