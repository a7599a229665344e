//! The promises of `docs/security-model.md`, each shown with real processes.
//!
//! These tests need neither root nor another program, so `scripts/test` runs them on any machine. The
//! tests in `../it` have the further cases.

#![expect(clippy::disallowed_methods, reason = "tests look at secrets")]
#![allow(
    unreachable_pub,
    clippy::unwrap_used,
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a failed helper fails its test, and long tests print their measurements"
)]

#[expect(dead_code, unused_imports, reason = "the other cluster tests use the rest")]
#[path = "../it/harness/mod.rs"]
mod harness;
mod p01_durable;
mod p02_linearizable;
mod p03_p04_audited;
mod p05_theft_safe;
mod p06_sealed_means_silent;
mod p07_resident;
mod p08_not_exportable;
mod p09_nobody_uninvited;
mod p10_recoverable;
mod p11_never_silent;
mod p12_compatible;
mod p13_two_people;
#[cfg(feature = "s3")]
mod p14_unattended;
