//! Newtypes for ids and counters, so the compiler catches a mix-up.
//!
//! A *Raft id* is a node's number in a domain. Each empty data directory gets a new one, and none
//! is reused.

use std::fmt;

/// The hash of a domain's first identity key. Data directories, associated data and peer calls are
/// bound to the id.
pub use conclave_pki::domain::DomainId;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl $name {
            /// The big-endian encoding for key derivations and associated data.
            pub(crate) fn bytes(self) -> [u8; 8] {
                self.0.to_be_bytes()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number! {
    /// A node's Raft id, generated for every empty data directory. 0 means "no node" and is never a
    /// member's id.
    RaftId
}
number! {
    /// The number of a share epoch: of one root key and its split into shares. Starts at 1, and is
    /// never reused.
    EpochNumber
}
number! {
    /// The version of the operator key, whose shares people hold. Starts at 1.
    OperatorGeneration
}
