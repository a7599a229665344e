//! The report for an auditor: `log` folds the verified audit log, `sections` words the answers, and
//! `html` renders the page.

mod html;
mod log;
mod sections;

pub use html::{Chapter, is_report, render};
pub use log::LogEvidence;
pub use sections::Evidence;
