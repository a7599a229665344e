//! Keeps the keys of followed issuers current.
//!
//! Every open node runs a loop for each followed issuer. On the leader, the loop fetches the key
//! set and commits it. On a follower, it asks the leader for a fetch while logins are waiting. So
//! any number of tokens causes one call for each node, and one fetch, every few seconds.

mod fetcher;
pub(crate) mod logins;
mod problems;
mod schedule;
pub(crate) mod supervisor;
