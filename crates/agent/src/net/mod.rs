//! Ports, sockets and HTTP connections, for all protocols.

mod certificate;
mod connections;
mod listener;
mod listening;
#[cfg(windows)]
mod no_socket_file;
mod port;
mod proxy_variables;
#[cfg(unix)]
mod socket_file;

pub(crate) use conclave_transport::HttpHandler;

pub(crate) use self::certificate::{open_certificate, refusing_config};
pub(crate) use self::connections::serve_http;
pub(crate) use self::listener::Listener;
pub use self::listener::check_socket;
pub(crate) use self::listening::SocketReport;
pub use self::port::{ReservedPort, check_port};
pub use self::proxy_variables::ProxyVariables;
