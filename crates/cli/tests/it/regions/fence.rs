//! Regions: fence.
