//! Tests against the real SoftHSM 2, partly through a proxy that injects faults.
//!
//! Every test runs in a separate process, because SoftHSM reads its configuration from the
//! environment, and PKCS#11 state is global to the process.

#![allow(clippy::unwrap_used, reason = "a panic in a helper fails the test")]
#![expect(clippy::disallowed_methods, reason = "tests look at secrets")]

mod check;
mod faults;
mod keys;
mod pin;
mod rsa;
mod sandbox;
mod store;
mod worker;
