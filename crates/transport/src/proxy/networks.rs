//! The addresses of load balancers.

use std::net::IpAddr;
use std::str::FromStr;

use thiserror::Error;

/// The shortest prefixes. Each host in a listed network can claim any client address, so a list
/// must not cover the internet by mistake.
const IPV4_PREFIX_MIN: u32 = 8;
const IPV6_PREFIX_MIN: u32 = 32;

/// A single address such as `10.0.0.5`, or a CIDR block such as `10.0.1.0/24`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network {
    first: IpAddr,
    /// In bits.
    prefix: u32,
}

/// Why a text is not a [`Network`]. The value completes a sentence about the setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct NetworkError(pub &'static str);

impl Network {
    /// Whether `address` lies in the network. A dual-stack socket shows IPv4 peers as mapped IPv6
    /// addresses, which count as IPv4.
    pub fn contains(self, address: IpAddr) -> bool {
        let equal_bits = match (self.first, address.to_canonical()) {
            (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            _ => return false,
        };
        equal_bits >= self.prefix
    }
}

impl FromStr for Network {
    type Err = NetworkError;

    fn from_str(text: &str) -> Result<Self, NetworkError> {
        let invalid = NetworkError(
            "takes IP addresses and networks, such as 10.0.0.5 or 10.0.1.0/24, but no names or ports",
        );
        let (address, digits) = text.split_once('/').map_or((text, None), |(a, b)| (a, Some(b)));
        let first: IpAddr = address.parse().map_err(|_| invalid)?;
        let (bits, prefix_min, zeros) = match first {
            IpAddr::V4(first) => (32, IPV4_PREFIX_MIN, first.to_bits().trailing_zeros()),
            IpAddr::V6(first) => (128, IPV6_PREFIX_MIN, first.to_bits().trailing_zeros()),
        };
        let prefix = match digits {
            None => bits,
            Some(digits) if digits.starts_with('+') => return Err(invalid),
            Some(digits) => digits.parse().ok().filter(|it| *it <= bits).ok_or(invalid)?,
        };
        let flaw = if prefix < prefix_min {
            "is too wide, because each listed host can claim any client address: list only the load balancers, with at least /8, or /32 for IPv6"
        } else if first.is_unspecified() {
            "is not the address of a host: list the addresses from which the load balancers connect"
        } else if first.to_canonical() != first {
            "is a mapped address: write the plain IPv4 address"
        } else if zeros < bits - prefix {
            "has bits set after the prefix: write the first address of the network, or the address without a prefix"
        } else {
            return Ok(Self { first, prefix });
        };
        Err(NetworkError(flaw))
    }
}
