//! The operator key, and the shares that people hold.
//!
//! Any k of the m operator [`share`]s reconstruct the [`OperatorKey`]. A node collects the shares in
//! a [`pool`]. An operator can also sign an [`approval`] without revealing the share.

pub mod approval;
mod key;
pub mod pool;
pub mod share;
mod split;

pub use key::{OperatorKey, OperatorKeyRecord, OperatorKeyRecordError, RecoveryError};
