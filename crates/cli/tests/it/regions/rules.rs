//! Regions: rules.
