//! The operator key, and the shares that people hold.
//!
//! Any k of the m operator [`share`]s reconstruct the [`OperatorKey`]. A node collects the shares in
//! a [`pool`]. An operator can also sign an [`approval`] without revealing the share.
//!
//! The operator key unseals nodes without an HSM, and recovers the root key if the nodes' shares
//! are lost.

pub mod approval;
mod key;
pub mod pool;
mod recovery_key;
pub mod resume;
pub mod share;
pub mod share_proof;
mod split;

pub use key::{OperatorKey, OperatorKeyRecord, OperatorKeyRecordError, RecoveryError};
pub use recovery_key::{RecoveryKind, RecoveryPublicKey};
