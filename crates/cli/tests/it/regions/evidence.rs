//! Regions: evidence.
