//! The reasons for a denial, and the smallest changes that would allow the request.

mod analysis;
mod remedy;
mod report;
mod request_change;

pub use remedy::Remedy;
pub use report::{Explanation, Obstacle, StatementLocation};
