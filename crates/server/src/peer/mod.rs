//! Calls to other nodes, and the mutual proofs of being *open*: of holding the domain's root key.
//! The handlers for incoming calls are in `rpc`.

mod certificate_statuses;
pub(crate) mod client;
pub(crate) mod credentials;
pub(crate) mod dialer;
mod proven_stream;
mod regions;
