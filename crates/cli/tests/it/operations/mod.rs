//! Backups, monitoring, audit, drills and upgrades.

mod audit;
