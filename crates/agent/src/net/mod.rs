//! Ports, sockets and HTTP connections, for all protocols.

mod connections;
mod listener;
mod port;

pub(crate) use conclave_transport::HttpHandler;

pub(crate) use self::connections::serve_http;
pub(crate) use self::listener::Listener;
pub use self::port::ReservedPort;
