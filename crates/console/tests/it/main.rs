//! The console's own refusals. No test calls a cluster.

#![expect(clippy::unwrap_used, reason = "helpers of tests")]
#![expect(clippy::disallowed_methods, reason = "tests look at secrets")]

mod actions;
mod browser;
mod keys;
mod oidc;
mod page;
mod refusals;
mod team;
