//! The `conclave` command and whole clusters, as processes. `harness` starts clusters, `common` starts a
//! scripted node. Every other module is one topic.
//!
//! `cargo test -p conclave-cli --test it -- failover::` runs one topic.

#![allow(
    unreachable_pub,
    clippy::unwrap_used,
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a failed helper fails its test, and long tests print their measurements"
)]

mod approvals;
mod audit;
mod audit_log;
mod aws_clients;
mod bad_disk;
mod catch_up;
mod cli;
mod clocks;
mod common;
mod compromised;
mod dealing_crashes;
mod dev;
mod disable;
mod domain_id;
mod domain_key_rotation;
mod drain;
mod false_leader;
mod false_voter;
mod founding;
mod growing;
mod hanging;
mod harness;
mod held_back;
mod hsm;
mod imported;
mod impostor;
mod join_token;
mod limits;
mod members;
mod memory;
mod operators;
mod quickstart;
mod recovery;
mod rolling;
mod rotten_disk;
mod schedules;
mod sealing;
mod secrets;
mod self_tests;
mod share_epochs;
mod takeover;
mod theft;
mod throttling;
mod tls;
mod tls_crowd;
mod tls_resets;
mod tls_rotation;
mod usability;
