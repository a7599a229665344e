//! The handles, sockets and environment of this process.

use std::fs::File;
use std::io;
use std::os::windows::io::AsHandle;

/// The environment variables without which a child process does not work. Winsock finds its
/// providers through this one.
pub const ESSENTIAL_VARIABLES: &[&str] = &["SystemRoot"];

/// Standard error as a file, whose writes do not hold the lock of [`io::stderr`].
pub fn duplicate_stderr() -> io::Result<File> {
    io::stderr().as_handle().try_clone_to_owned().map(File::from)
}

/// Always `None`, which means no limit.
pub fn raise_descriptor_limit() -> Option<u64> {
    None
}

/// Does nothing, because Windows always allows them. Its `SO_REUSEADDR` would let another program
/// take over a port that is in use.
#[cfg(feature = "tokio")]
pub fn allow_lingering_connections(_: &tokio::net::TcpSocket) -> io::Result<()> {
    Ok(())
}
