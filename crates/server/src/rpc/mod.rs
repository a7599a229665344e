//! The edge of the node. Handlers parse a message, call the lower layers, and map errors to gRPC or
//! AWS. No other module uses the gRPC `Status`.
//!
//! `api_listener` routes clients to `kms`, `aws`, `cluster` and `audit`, and other domains to
//! `links`. `peer_listener` routes nodes to `members` and to the replica. `sigv4_listener` verifies
//! signatures in front of `aws`.

pub(crate) mod api_listener;
pub(crate) mod audit;
mod aws;
mod backup;
mod cluster;
mod codec;
mod drill;
mod error;
mod kms;
mod links;
mod members;
pub(crate) mod metadata;
pub(crate) mod peer_listener;
pub(crate) mod sigv4_listener;
mod standby;
