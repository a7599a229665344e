//! The reasons for a denial, and the changes that would allow the request and as little else as
//! possible.

mod analysis;
mod excess;
mod remedy;
mod report;
mod request_change;

pub use excess::Excess;
pub use remedy::Remedy;
pub use report::{Explanation, Obstacle, StatementLocation};
