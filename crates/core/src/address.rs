//! Network addresses: grouping of clients for connection and rate limits, and default ports.

use core::net::{IpAddr, Ipv6Addr};

/// The key under which a client is counted: its IPv4 address, or its IPv6 /64, within which a
/// client has any number of addresses.
#[must_use]
pub fn network_of(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V6(address) => {
            Ipv6Addr::from_bits(address.to_bits() & !u128::from(u64::MAX)).into()
        }
        address => address,
    }
}

/// Appends `port` to a bare host name or IP address. Anything else, such as a URL, is unchanged.
#[must_use]
pub fn with_default_port(address: &str, port: u16) -> String {
    let host = address.trim_start_matches('[').trim_end_matches(']');
    if host.parse::<Ipv6Addr>().is_ok() {
        format!("[{host}]:{port}")
    } else if address.contains([':', '/']) || address.bytes().all(|byte| byte.is_ascii_digit()) {
        address.to_owned()
    } else {
        format!("{address}:{port}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bare_hosts_get_the_port() {
        let bare = ["db", "10.0.0.1", "::1", "[::1]"].map(|host| with_default_port(host, 7));
        assert_eq!(bare, ["db:7", "10.0.0.1:7", "[::1]:7", "[::1]:7"]);
        for other in ["db:1", "[::1]:1", "https://db", "50051", ""] {
            assert_eq!(with_default_port(other, 7), other);
        }
    }
}
