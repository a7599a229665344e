//! The fence of a domain with the goal `standby`. See docs/design/recovery.md.
//!
//! The replica keeps the fence, and polls the members. This module tells the replica whether the
//! records ask for a fence, and verifies the operators' statements that lift a fence.
//! After a promotion, it looks for a second one.

pub(crate) mod fence;
pub(crate) mod resume;
pub(crate) mod second_promotion;
