//! Tests of real store processes with real tokens, and of a loopback server in the place of a KMS.

#![allow(clippy::unwrap_used, reason = "a panic in a helper fails the test")]
#![expect(clippy::disallowed_methods, reason = "tests look at secrets")]

mod failures;
mod fixture;
mod kms;
mod pins;
mod serving;
