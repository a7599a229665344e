//! Answers about a domain, for the command line and the console.
//!
//! The crate is pure: `conclave-inspect` makes the calls, and the caller passes the time.

pub mod access;
pub mod account;
pub mod activity;
pub mod audit;
pub mod change_list;
mod copies;
pub mod drill;
pub mod enrolments;
pub mod erasure;
pub mod evidence;
pub mod health;
mod html;
pub mod inventory;
pub mod key_query;
pub mod key_scope;
pub mod key_stores;
pub mod locked_out;
mod pair;
pub mod residency;
pub mod table;
pub mod text;
pub mod unused;
pub mod usage;

pub use copies::{Copies, is_multi_region};
pub use pair::Pair;
