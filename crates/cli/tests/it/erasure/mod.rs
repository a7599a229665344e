//! The erasure of destroyed keys, on nodes whose clocks move on by days.
//!
//! `scene` runs the cluster, `repository` has its backups, and `search` looks for a key without
//! asking the nodes. Under `scripts/with-bucket`, most repositories are in SeaweedFS.

mod crashes;
mod delays;
mod files;
mod main_path;
mod outside;
mod repository;
mod scene;
mod search;
