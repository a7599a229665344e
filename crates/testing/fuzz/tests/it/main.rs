//! Smoke tests of the fuzz targets.

#![allow(clippy::unwrap_used, reason = "a failed helper fails its test")]

mod smoke;
