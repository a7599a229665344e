//! Outgoing connections: `resolver` finds the addresses of a name, `race` connects to one of them,
//! and `peer` adds TLS and gRPC for other nodes.

mod name_state;
pub(crate) mod peer;
pub(crate) mod race;
pub(crate) mod resolver;
pub(crate) mod status;
#[cfg(test)]
mod tests;

pub use self::name_state::{FailingName, LookupError};
