//! The calls to the system that differ between Linux, macOS and Windows.
//!
//! A node runs only on Linux, but the *client* (the public crates, the agent, the console and the
//! remote commands) runs on all three. Its crates reach the system only through the standard
//! library, tokio, this crate and `conclave-memory`; `scripts/checks/portability` enforces that.
//!
//! A *private* file is one that only its owner and the machine's administrators can open. On Unix it
//! has mode 600, and on Windows an access control list (ACL) that inherits nothing.
//!
//! The directories `unix` and `windows` have the same modules with the same public items, and this
//! crate exports those of the target.

mod access;
mod paths;
mod shell;
#[cfg(feature = "tokio")]
mod stop_signals;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

pub use access::{Exposure, FileAccess, Visibility};
pub use paths::parent_dir;
pub use shell::Shell;
#[cfg(feature = "tokio")]
pub use stop_signals::StopSignal;
#[cfg(unix)]
pub use unix::*;
#[cfg(windows)]
pub use windows::*;
