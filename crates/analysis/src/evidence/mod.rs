//! The report for an auditor: `log` folds the verified audit log with `attention`, `changes` and
//! `outside`, `sections` and `findings` word the answers, and `html` renders the page.

mod attention;
mod changes;
mod findings;
mod html;
mod log;
mod outside;
mod sections;

pub use attention::{Concern, Finding};
pub use html::{Chapter, describe_cuts, is_report, render, title};
pub use log::LogEvidence;
pub use sections::Evidence;
