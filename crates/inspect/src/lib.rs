//! Fetches the inputs of `conclave-analysis` with the caller's own rights, and prints nothing.
//! The command line and the console share these calls.

pub mod access;
pub mod approvals;
pub mod audit;
pub mod calls;
pub mod enrolments;
mod error;
pub mod health;
mod inventory;
mod key_pages;
mod pages;

pub use error::{InspectError, NamedError};
pub use inventory::read_inventory;
pub use key_pages::KeyPages;
pub use pages::{Listing, Page, PagedRequest, all_pages, first_items};
