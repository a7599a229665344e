//! Outgoing connections.

pub(crate) mod peer;
