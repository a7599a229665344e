//! The protocols over a domain in memory. `scripts/integrations` has the tests with real clients.
#![allow(clippy::unwrap_used, reason = "tests")]
#![expect(clippy::disallowed_methods, reason = "tests look at secrets")]

mod common;
mod encryption;
mod import;
mod key_stores;
mod keys;
mod kmip;
mod kubernetes;
mod pkcs11;
mod signing;
