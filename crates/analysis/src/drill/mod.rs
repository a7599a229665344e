//! The verdict and the report of a drill. `conclave drill` takes the measurements.

mod aftermath;
mod html;
mod report;
mod verdict;

pub use aftermath::find_new_problems;
pub use html::render;
pub use report::{
    Check, Event, Latency, Origin, Report, Span, Summary, Target, Verdict, format_ms,
};
pub use verdict::{Call, CanaryLog, Interruption, Observations, judge};
