//! Crashes, pauses, wrong clocks and failing disks, and the recovery afterwards.

mod acknowledged_writes;
mod bad_disk;
mod catch_up;
mod clocks;
mod dealing_crashes;
pub mod full_disks;
mod hanging;
mod name_server;
mod recovery;
mod rotten_disk;
