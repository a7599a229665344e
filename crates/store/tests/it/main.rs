//! Tests of the state machine: commands, child sets, snapshots, golden bytes and a reference model.

#![allow(unreachable_pub, clippy::unwrap_used, reason = "a failed helper fails its test")]

mod apply;
mod child_sets;
mod common;
mod counters;
mod feature_level;
mod golden;
mod model;
mod public;
mod reference;
mod replay;
mod snapshot;
