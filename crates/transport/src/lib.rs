//! The network transport of Conclave: HTTP over mutual TLS, with limits against hostile peers. The
//! crate knows certificates and connections, but no keyring, no KMS key and no Raft.
//!
//! - [`serve`] runs a [`Listener`] for an [`App`], and adds the caller's [`Connection`] to each
//!   request. The SigV4 listener asks for no certificate, and adds an [`AnonymousConnection`].
//! - Behind a listed load balancer, a [`ProxyHeader`] gives the client's address.
//! - [`Certificates`] holds the TLS files and reloads them at run time.
//! - [`lazy_channel`], [`connect_tls`] and [`call`] are the outgoing side between nodes.
//! - `Outbound` is the HTTP client for other servers. It needs the feature `reqwest`.
//! - [`serve_plain`] is the small server of the agent and the console.
//! - Every outgoing connection of the program gets its addresses from a [`Resolver`].
//! - [`Isolation`] cuts the process off from the network during a drill.

mod app;
mod certificates;
mod connection;
mod connection_task;
mod counters;
mod descriptors;
mod dial;
mod fair_share;
mod isolation;
mod listener;
#[cfg(feature = "reqwest")]
mod outbound;
mod permits;
mod plain;
mod profile;
mod proxy;
mod shutdown;
mod timeouts;
mod write_coalescer;

pub use app::App;
pub use certificates::{ActiveTls, Certificates, NodeTlsError, TlsLoadError};
pub use connection::{
    AnonymousConnection, Connection, QuotaGroup, REFUSED_PREFIX, RemoteAddress, refused_quota_name,
};
pub use counters::ListenerCounters;
pub use descriptors::reserve_descriptors;
pub use dial::peer::{
    CONNECT_TIMEOUT, CallError, OptionalInterceptor, call, connect_tls, lazy_channel, split_address,
};
pub use dial::race::{DialError, TcpConnection};
pub use dial::resolver::Resolver;
pub use dial::status::explain_foreign_status;
pub use dial::{FailingName, LookupError};
pub use isolation::{IsolatableStream, Isolation, wait_while_isolated};
pub use listener::{Listener, bind, serve};
#[cfg(feature = "reqwest")]
pub use outbound::{
    Outbound, OutboundError, OutboundLimits, OutboundResponse, OutboundSetupError, is_loopback,
};
pub use permits::Quota;
pub use plain::{
    ACCEPT_PAUSE, Accept, ByteStream, DRAIN_TIMEOUT, HttpHandler, PlainLimits, accept_until, drain,
    serve_plain,
};
pub use profile::{API_PROFILE, PEER_PROFILE, Profile, SIGV4_PROFILE};
pub use proxy::{
    HEADER_BYTES_MAX, Network, NetworkError, ProxyHeader, ProxyHeaderError, ProxyReader,
};
pub use shutdown::shutdown_requested;
