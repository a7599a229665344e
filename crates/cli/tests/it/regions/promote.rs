//! Regions: promote.
