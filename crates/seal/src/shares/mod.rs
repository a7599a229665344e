//! The nodes' shares of the root key: the public records, the delivery, and the files on disk.
//!
//! A *dealing* splits a new root key into a Shamir share per member. A node's *seal* is the HSM key,
//! KMS key, key file or operator key that protects its share on disk.
//!
//! - [`members`] validates the recipients of a dealing.
//! - [`epoch`] describes a dealing, and [`epochs`] lists the active dealings.
//! - [`delivery`] carries a new root key to a member.
//! - [`wrapped`] encrypts a share with the node's seal, and [`stored`] defines the share file.

pub mod delivery;
pub mod epoch;
pub mod epochs;
pub mod file_key;
pub mod kms;
pub mod members;
pub mod pending_wraps;
pub mod seal_kind;
pub mod stored;
pub mod wrapped;
