//! The report for an auditor: `log` folds the verified audit log with `attention`, `changes` and
//! `outside`, `sections`, `rights` and `findings` word the answers, and `html` renders the page.

mod attention;
mod changes;
mod findings;
mod html;
mod key_selection;
mod log;
mod outside;
mod rights;
mod sections;

pub use attention::{Concern, Finding};
pub use html::{Chapter, describe_cuts, is_report, render, title};
pub use key_selection::KeySelection;
pub use log::LogEvidence;
pub use sections::Evidence;
