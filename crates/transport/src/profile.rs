//! The limits of the two kinds of listener.

use std::sync::Arc;
use std::time::Duration;

use tokio_rustls::rustls::ServerConfig;

use crate::certificates::ActiveTls;
use crate::timeouts::Timeouts;

/// The time limit for a request head and for the HTTP/2 preface.
pub(crate) const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The time limit for the body of a client's request, at most 64 KiB.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// A connection ends when the peer reads nothing for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The limits of a listener.
#[derive(Clone, Copy)]
pub struct Profile {
    pub(crate) tls: fn(&ActiveTls) -> &Arc<ServerConfig>,
    /// Concurrent requests per HTTP/2 connection.
    pub(crate) streams_max: u32,
    /// The HTTP/2 receive windows, in bytes.
    pub(crate) stream_window: u32,
    pub(crate) connection_window: u32,
    /// Bytes of a stream that may wait until the peer reads them.
    pub(crate) send_buffer: usize,
    /// Like `streams_max`, for a connection with a node's certificate.
    pub(crate) node_streams_max: u32,
    pub(crate) timeouts: Timeouts,
}

/// A thief with the key of one node and many addresses must leave room for the other nodes.
pub(crate) const CONNECTIONS_PER_NODE_MAX: usize = 64;

/// For clients: many connections, small messages.
pub const API_PROFILE: Profile = Profile {
    tls: |active| &active.api,
    streams_max: 256,
    stream_window: 128 * 1024,
    connection_window: 512 * 1024,
    send_buffer: 128 * 1024,
    // Nodes only read the status here, and a thief of their key must not fill the memory.
    node_streams_max: 4,
    timeouts: Timeouts { preface: HEAD_TIMEOUT, body: Some(BODY_TIMEOUT), stall: STALL_TIMEOUT },
};

/// For nodes: few connections, messages of megabytes, streaming requests.
pub const PEER_PROFILE: Profile = Profile {
    tls: |active| &active.peer,
    streams_max: 1_024,
    stream_window: 1024 * 1024,
    connection_window: 4 * 1024 * 1024,
    send_buffer: 1024 * 1024,
    node_streams_max: 1_024,
    timeouts: Timeouts { preface: HEAD_TIMEOUT, body: None, stall: STALL_TIMEOUT },
};
