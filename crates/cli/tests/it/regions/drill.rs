//! Regions: drill.
