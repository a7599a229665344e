//! P11: Conclave does what a setting, a rule or a file asks, or names the cause.

mod doctor;
mod outcomes;
mod policy;
mod raft;
mod settings;
mod shipping;
