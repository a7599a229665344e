//! Linux and macOS.

pub mod files;
pub mod locks;
pub mod permissions;
pub mod process;
#[cfg(feature = "tokio")]
pub mod signals;
