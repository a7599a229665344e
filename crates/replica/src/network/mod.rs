//! Connections and outgoing calls to the other members, and the identity of a peer.
//! [`crate::service`] handles the incoming calls.

mod caller;
mod client;
mod pace;
mod peers;
mod raft_network;
mod replication_stream;
mod round_trips;

pub use self::caller::PeerCaller;
pub use self::peers::{DomainIdentity, MESSAGE_BYTES_MAX, PeerDialer, TargetInterceptor};

pub(crate) use self::caller::{check, is_possible};
pub(crate) use self::pace::{HOLD_MAX, Hold};
pub(crate) use self::peers::{PeerClient, Peers, is_connection_refused};
pub(crate) use self::raft_network::NetworkFactory;
