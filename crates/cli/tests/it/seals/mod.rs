//! Unsealing, shares and HSMs, and the protection of secrets on disk and in memory.

mod hardening;
mod hsm;
mod key_file;
pub mod kms;
mod lockouts;
mod memory;
mod operators;
mod self_tests;
mod share_epochs;
