//! The handles, sockets and environment of this process.

#![expect(unsafe_code, reason = "the standard library does not tell a console from a terminal")]

use std::fs::File;
use std::io;
use std::os::windows::io::{AsHandle, AsRawHandle};

use windows_sys::Win32::System::Console::GetConsoleMode;

/// The environment variables without which a child process does not work. Winsock finds its
/// providers through this one.
pub const ESSENTIAL_VARIABLES: &[&str] = &["SystemRoot"];

/// Standard error as a file, whose writes do not hold the lock of [`io::stderr`].
pub fn duplicate_stderr() -> io::Result<File> {
    io::stderr().as_handle().try_clone_to_owned().map(File::from)
}

/// Whether `input` is a terminal whose echo a prompt can turn off. That takes a console. Git Bash
/// without a pseudo console passes a pipe, which [`io::IsTerminal`] also counts as a terminal.
pub fn can_hide_typing(input: &impl AsHandle) -> bool {
    let mut mode = 0;
    // SAFETY: the handle is borrowed for the call, and `mode` is writable.
    unsafe { GetConsoleMode(input.as_handle().as_raw_handle(), &mut mode) != 0 }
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
