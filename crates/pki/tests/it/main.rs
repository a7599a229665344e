//! Certificates: issued, replaced, and used in handshakes.

#![allow(clippy::unwrap_used, reason = "a failed helper fails its test")]
#![expect(clippy::disallowed_methods, reason = "tests look at secrets")]

mod common;
mod company_ca;
mod expiry;
mod first_certificate;
mod foreign_server;
mod handshake;
mod issue;
mod mixed_up;
mod replace;
mod sign;
