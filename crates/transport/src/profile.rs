//! The limits of the three kinds of listener: the API listener for clients with certificates, the
//! SigV4 listener for clients with access keys, and the peer listener for the other nodes.

use std::sync::Arc;
use std::time::Duration;

use tokio_rustls::rustls::ServerConfig;

use crate::certificates::ActiveTls;
use crate::timeouts::Timeouts;

/// The time limit for an HTTP/1.1 request head and for the HTTP/2 preface.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an HTTP/1.1 connection may be idle between requests. The pools of the AWS SDKs drop idle
/// connections after at most 90 s, so the client closes first and no request meets a closing socket.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The time limit for the body of a client's request, at most 64 KiB.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// A connection ends when the peer reads nothing for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The limits of a listener.
#[derive(Clone, Copy)]
pub struct Profile {
    /// Selects the listener's TLS configuration.
    pub(crate) tls: fn(&ActiveTls) -> &Arc<ServerConfig>,
    /// Whether the TLS configuration asks for no client certificate.
    pub(crate) is_anonymous: bool,
    /// Whether each peer gets only a `FairShare` of the processors and the memory.
    pub(crate) has_fair_shares: bool,
    /// Concurrent requests per HTTP/2 connection.
    pub(crate) streams_max: u32,
    /// The HTTP/2 receive windows, in bytes.
    pub(crate) stream_window: u32,
    pub(crate) connection_window: u32,
    /// Bytes of a stream that may wait until the peer reads them.
    pub(crate) send_buffer: usize,
    /// Like `streams_max`, for a connection with a node's certificate and no valid proof.
    pub(crate) node_streams_max: u32,
    pub(crate) timeouts: Timeouts,
}

/// Connections per node name. Without the limit, an attacker with one node's TLS key and many addresses
/// could fill the listener and lock out the other nodes.
pub(crate) const CONNECTIONS_PER_NODE_MAX: usize = 64;

/// For clients: many connections, small messages.
pub const API_PROFILE: Profile = Profile {
    tls: |active| &active.api,
    is_anonymous: false,
    has_fair_shares: true,
    streams_max: 256,
    stream_window: 128 * 1024,
    connection_window: 512 * 1024,
    send_buffer: 128 * 1024,
    // Without a proof, a node may only read the status. The low limit keeps an attacker with a node's
    // TLS key from filling the memory with requests.
    node_streams_max: 4,
    timeouts: Timeouts { head: HEAD_TIMEOUT, body: Some(BODY_TIMEOUT), stall: STALL_TIMEOUT },
};

/// For clients without certificates. The application must authenticate each request.
pub const SIGV4_PROFILE: Profile = Profile {
    tls: |active| &active.sigv4,
    is_anonymous: true,
    // Bounds the memory of a stranger's HTTP/2 connection.
    streams_max: 32,
    stream_window: 64 * 1024,
    connection_window: 64 * 1024,
    ..API_PROFILE
};

/// For nodes: few connections, messages of megabytes, streaming requests.
pub const PEER_PROFILE: Profile = Profile {
    tls: |active| &active.peer,
    is_anonymous: false,
    has_fair_shares: false,
    streams_max: 1_024,
    stream_window: 1024 * 1024,
    connection_window: 4 * 1024 * 1024,
    send_buffer: 1024 * 1024,
    node_streams_max: 1_024,
    timeouts: Timeouts { head: HEAD_TIMEOUT, body: None, stall: STALL_TIMEOUT },
};
