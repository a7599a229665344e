//! The calls about keys. The nodes allow all of them to sessions.

pub(super) mod create;
pub(super) mod life_cycle;
pub(super) mod list;
pub(super) mod names;
pub(super) mod show;
