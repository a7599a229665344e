//! Detects a disk that was rolled back to an older state, before its node can vote or acknowledge.

mod detector;
mod position;

pub use self::position::{DiskPosition, DurablePosition};

pub(crate) use self::detector::RollbackDetector;
