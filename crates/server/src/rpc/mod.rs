//! The edge of the node: the listeners, and the gRPC services that are not about keys. No other
//! module uses the gRPC `Status`.
//!
//! `api_listener` routes clients to the protocols of `conclave_api`, to `cluster` and to `audit`,
//! and other domains to `links`. `peer_listener` routes nodes to `members` and to the replica.
//! `key_service` connects the protocols to the executor, and `route_scope` keeps further accounts
//! from the routes of the domain.

pub(crate) mod api_listener;
pub(crate) mod audit;
mod backup;
mod cluster;
mod drill;
pub(crate) mod key_service;
mod links;
mod members;
pub(crate) mod peer_listener;
mod procedure_call;
mod route_scope;
pub(crate) mod session_routes;
pub(crate) mod signed_listener;
mod standby;
pub(crate) mod xks_certificate;
