//! Parsing and evaluation of key policies.

#![allow(clippy::unwrap_used, reason = "a failed helper fails its test")]

mod documents;
