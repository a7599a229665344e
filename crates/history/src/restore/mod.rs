//! The plan of a restore, a recovery, a promotion or an import. `plan` has the order of the steps.

pub(crate) mod found;
pub(crate) mod import;
mod keyrings;
pub(crate) mod plan;
mod preview;
mod replay;
mod salvage;
pub(crate) mod source;
pub(crate) mod summary;
mod time_limit;
mod unreplayed;
mod waiting_keys;
