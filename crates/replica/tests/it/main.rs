//! Integration tests of the Raft log and of whole replicas.

#![allow(unreachable_pub, clippy::unwrap_used, reason = "a failed helper fails its test")]

mod cluster;
mod common;
mod log;
mod log_support;
mod recovery;
mod search;
