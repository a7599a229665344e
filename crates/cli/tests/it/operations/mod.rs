//! The daily work of operators: backups, monitoring, audit shipping, drills and upgrades.

mod backup;
mod drill;
mod restore;
