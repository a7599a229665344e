//! The protocols against a domain in memory.

#![allow(clippy::unwrap_used, reason = "a failed helper fails its test")]

mod batch;
mod joined;
mod xks;
