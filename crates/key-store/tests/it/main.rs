//! Tests of real store processes with real tokens, and of a loopback server in the place of a KMS.

#![allow(clippy::unwrap_used, reason = "a panic in a helper fails the test")]

mod failures;
mod fixture;
mod kms;
mod pins;
mod serving;
