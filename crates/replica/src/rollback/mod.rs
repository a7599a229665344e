//! Detects a disk that was rolled back to an older state, before its node can vote or acknowledge.

mod detector;
mod position;

pub use self::position::{Durable, Held};

pub(crate) use self::detector::Witness;
