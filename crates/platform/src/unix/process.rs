//! The descriptors, sockets and environment of this process.

use std::fs::File;
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The environment variables without which a child process does not work.
pub const ESSENTIAL_VARIABLES: &[&str] = &[];

/// Standard error as a file, whose writes do not hold the lock of [`io::stderr`].
pub fn duplicate_stderr() -> io::Result<File> {
    io::stderr().as_fd().try_clone_to_owned().map(File::from)
}

/// Whether `input` is a terminal whose echo a prompt can turn off.
pub fn can_hide_typing(input: &impl AsFd) -> bool {
    input.as_fd().is_terminal()
}

/// Raises the limit on open files as far as allowed, and returns it. `None` means no limit.
pub fn raise_descriptor_limit() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    match setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        Ok(()) => limit.maximum,
        Err(_) => limit.current,
    }
}

/// Lets `socket` share its port with the remains of closed connections, but not with a listener.
#[cfg(feature = "tokio")]
pub fn allow_lingering_connections(socket: &tokio::net::TcpSocket) -> io::Result<()> {
    socket.set_reuseaddr(true)
}
