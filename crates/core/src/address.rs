//! Grouping of client addresses for connection and rate limits.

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
