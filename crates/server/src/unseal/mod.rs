//! The way from a sealed node to an open node. The rules are in `conclave-seal`, and these modules
//! do the I/O.
//!
//! 1. Operators (`operator`) or the HSM (`own_share`) unwrap the node's share.
//! 2. The node collects the shares of other members, and reconstructs the root key (`exchange`).
//! 3. The root key decrypts the keyring (`open`).

pub(crate) mod effects;
pub(crate) mod exchange;
pub(crate) mod open;
pub(crate) mod operator;
pub(crate) mod own_share;
