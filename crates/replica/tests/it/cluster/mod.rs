//! Clusters of real replicas in one process.

mod archive;
mod commit;
mod disk;
mod disk_key;
mod distance;
mod early_commit;
mod elections;
mod erasure;
mod fence;
mod history;
mod membership;
mod replication_stream;
mod restart;
mod snapshot;
mod startup_check;
