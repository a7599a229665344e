//! The daily work of operators: backups, monitoring, audit shipping, drills and upgrades.

pub mod audit;
mod backup;
mod backup_histories;
mod drill;
mod hybrid_move;
pub mod monitoring;
pub mod restore;
mod rolling_upgrade;
#[cfg(feature = "s3")]
mod s3;
mod upgrade;
mod without_shell;
