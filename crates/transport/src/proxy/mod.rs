//! The PROXY protocol, with which a TCP load balancer tells the address of its client.
//!
//! The header precedes the TLS handshake, and has no authentication. So the source address alone
//! decides: a listed address must send a header, and any other address must not. The listener never
//! guesses, because a client behind a balancer without headers could then send a header of its own.
//! Only on the probe port, where no address counts, is the header optional.

mod header;
mod networks;
mod reader;

pub use header::{HEADER_BYTES_MAX, ProxyHeader, ProxyHeaderError};
pub use networks::{Network, NetworkError};
pub use reader::ProxyReader;
