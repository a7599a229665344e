//! The plan of a restore, a recovery, a promotion or an import. `plan` has the order of the steps.

pub(crate) mod files;
pub(crate) mod import;
pub(crate) mod keyrings;
pub(crate) mod plan;
pub(crate) mod preview;
mod replay;
mod salvage;
pub(crate) mod source;
pub(crate) mod summary;
mod time_limit;
pub(crate) mod unreplayed;
mod waiting_keys;
