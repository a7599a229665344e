//! The way from a sealed node to an open node. The rules are in `conclave-seal`, and these modules
//! do the I/O.
//!
//! Each member stores an encrypted Shamir share of the root key, and starts *sealed*, without keys.
//!
//! 1. Operators (`operator`), or the HSM or KMS (`own_share`) unwrap the node's share.
//! 2. The node collects the shares of other members, and reconstructs the root key (`exchange`).
//! 3. The root key decrypts the keyring, the other keys of the domain (`open`). The node is now
//!    *open*, and serves.

pub(crate) mod effects;
pub(crate) mod exchange;
pub(crate) mod open;
pub(crate) mod operator;
pub(crate) mod own_share;
