//! Parsing and evaluation of policies.

#![allow(clippy::unwrap_used, reason = "a failed helper fails its test")]

mod accounts;
mod case;
mod condition_keys;
mod decisions;
mod dependencies;
mod documents;
mod explanations;
mod generator;
mod grants;
mod meaning;
mod operators;
mod properties;
mod schedules;
mod simulator;
mod step_budget;
mod use_limits;
mod warnings;
