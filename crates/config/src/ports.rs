//! Lets nodes that share a machine start without each being given a RESP and a peer port.

use std::io::ErrorKind;
use std::net::{IpAddr, TcpListener, UdpSocket};

use crate::Config;

/// How many fallback ports are tried.
const ATTEMPTS: usize = 100;

impl Config {
    /// Replaces a default RESP or peer port that is busy, if a peer runs on this machine. Peers learn
    /// both ports from the introduction, so neither has to be known in advance.
    ///
    /// The node binds these ports only after it has opened its data. Until then the returned sockets
    /// hold the UDP ports of the same numbers, as locks against nodes that start at the same time.
    pub fn choose_ports(&mut self) -> Vec<UdpSocket> {
        let mut locks = Vec::new();
        if self.has_local_peer() {
            self.resp_port = self.choose("resp_port", self.resp_port, &mut locks);
            self.peer_port = self.choose("peer_port", self.peer_port, &mut locks);
        }
        locks
    }

    fn choose(&self, name: &str, port: u16, locks: &mut Vec<UdpSocket>) -> u16 {
        if !self.is_default(name) || port == self.gossip_address().port() {
            return port;
        }
        // Node N tries the port that it has under `kvorum dev` first.
        let offset = (self.node_num.get() as usize - 1) % ATTEMPTS;
        let reserved = self.ports();
        let fallbacks = (port..=u16::MAX).skip(offset).take(ATTEMPTS);
        for candidate in [port].into_iter().chain(fallbacks.filter(|port| !reserved.contains(port)))
        {
            let address = (self.bind, candidate);
            match UdpSocket::bind(address).and_then(|lock| TcpListener::bind(address).map(|_| lock))
            {
                Ok(lock) => {
                    if candidate != port {
                        tracing::warn!(
                            "port {port} is in use, so {name} is {candidate}; set it to pin it"
                        );
                    }
                    locks.push(lock);
                    return candidate;
                }
                Err(error) if error.kind() == ErrorKind::AddrInUse => {}
                // Binding the default port reports it.
                Err(_) => break,
            }
        }
        port
    }

    fn has_local_peer(&self) -> bool {
        let names =
            [Some("localhost".to_owned()), Some(self.advertise_host()), self.host_name.clone()];
        let is_local = |host: &str| {
            names.iter().flatten().any(|name| name.eq_ignore_ascii_case(host))
                || host.parse().is_ok_and(|ip: IpAddr| {
                    ip.is_loopback() || ip.is_unspecified() || ip == self.bind
                })
        };
        let own = [self.grpc_port, self.http_port];
        self.listed()
            .iter()
            .chain(&self.join)
            .any(|peer| is_local(&peer.host) && !own.contains(&peer.port))
    }
}
