//! Integration tests of the Raft log and of whole replicas.

#![allow(unreachable_pub, clippy::unwrap_used, reason = "a failed helper fails its test")]

mod append_stream;
mod cluster_commit;
mod cluster_disk;
mod cluster_distance;
mod cluster_members;
mod cluster_restart;
mod cluster_returning;
mod cluster_snapshot;
mod common;
mod log_codec;
mod log_damage;
mod log_durable;
mod log_format;
mod log_kill;
mod log_model;
mod log_power;
mod log_room;
mod log_suite;
mod log_support;
mod recovery;
